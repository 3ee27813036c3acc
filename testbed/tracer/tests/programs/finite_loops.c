// Loops that end by themselves, though their general registers repeat like those of a spin.
#include <assert.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

#define ROUNDS 20000000

static void count_in_memory(void) {
    int left = ROUNDS;
    __asm__ volatile("1: decl %0; jnz 1b" : "+m"(left));
}

static void count_in_xmm(void) {
    double left = ROUNDS;
    __asm__ volatile("1: subsd %1, %0; comisd %1, %0; ja 1b" : "+x"(left) : "x"(1.0));
}

static void count_in_upper_half_of_ymm(void) {
    long left[4] = {0, 0, 0, 4 * ROUNDS}, step[4] = {0, 0, 0, 1};
    __asm__ volatile("vmovdqu %0, %%ymm0; 1: vpsubq %1, %%ymm0, %%ymm0; vptest %%ymm0, %%ymm0;"
                     "jnz 1b; vzeroupper" : : "m"(left), "m"(step) : "xmm0");
}

// A single step must not leave its trap flag in the copy.
static void copy_flags(void) {
    for (int i = 0; i < ROUNDS / 10; i++) assert(!(__builtin_ia32_readeflags_u64() & 0x100));
}

// Some interrupts arrive together with a call.
static void compute_between_calls(void) {
    for (int i = 0; i < 40; i++) {
        for (int j = 0; j < i * 100000; j++) {}
        assert(write(1, ".", 1) == 1);
    }
}

int main(void) {
    sigset_t blocked;
    sigfillset(&blocked);
    sigprocmask(SIG_SETMASK, &blocked, NULL);

    count_in_memory();
    count_in_xmm();
    if (__builtin_cpu_supports("avx2")) count_in_upper_half_of_ymm();
    copy_flags();
    compute_between_calls();

    sigprocmask(SIG_SETMASK, NULL, &blocked);
    assert(sigismember(&blocked, SIGTRAP));
    return 0;
}
