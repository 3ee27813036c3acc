// Doubles a piece of work until it takes some nanoseconds, as .NET does, and prints how often.
// Arguments: the clock, the nanoseconds, and the number of reads of the clock before.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

// The function of MySQL, which the vDSO takes over.
long cycles(void);
__asm__(".text; .p2align 4; .type cycles, @function;"
        "cycles: rdtsc; shl $32, %rdx; or %rdx, %rax; ret; .size cycles, . - cycles; .p2align 4");

static long now(const char *clock) {
    if (!strcmp(clock, "cycles")) return cycles();
    if (!strcmp(clock, "rdtsc")) return __builtin_ia32_rdtsc();
    if (!strcmp(clock, "gettimeofday")) {
        struct timeval time;
        gettimeofday(&time, NULL);
        return time.tv_sec * 1000000000 + time.tv_usec * 1000;
    }

    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000 + time.tv_nsec;
}

int main(int count, char **arguments) {
    const char *clock = arguments[1];
    for (int i = 0; i < atoi(arguments[3]); i++) now(clock);
    usleep(1000);

    for (int doublings = 0;; doublings++) {
        long start = now(clock);
        for (long i = 0; i < 1L << doublings; i++) {}
        if (now(clock) - start > atol(arguments[2])) return printf("%d", doublings) < 0;
    }
}
