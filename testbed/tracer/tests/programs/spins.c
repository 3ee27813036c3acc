// Spins without any call, in the way that the argument names, until a helper ends the spin.
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <unistd.h>

static volatile int *is_done;

static void release(int signal) { *is_done = 1; }

static void *help(void *microseconds) {
    usleep((long)microseconds);
    release(0);
    return NULL;
}

static void start_helper(long microseconds) {
    pthread_t thread;
    pthread_create(&thread, NULL, help, (void *)microseconds);
}

// The slot shows where in the loop the thread has lost its turn.
static void spin(void) {
    int slot = 0;
    while (!*is_done) slot = (slot + 1) % 5;
    printf("%d\n", slot);
}

static void count_rounds(void) {
    for (long rounds = 0; !*is_done; rounds++) __builtin_ia32_pause();
}

int main(int count, char **arguments) {
    const char *way = arguments[1];
    is_done = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    prctl(PR_SET_NAME, "spinner");

    if (!strcmp(way, "thread")) {
        start_helper(50000);
        spin();
    } else if (!strcmp(way, "process")) {
        if (fork()) spin();
        else help((void *)50000);
    } else if (!strcmp(way, "signal")) {
        signal(SIGALRM, release);
        ualarm(50000, 0);
        spin();
    } else if (!strcmp(way, "lock")) {
        start_helper(50000);
        while (!__sync_lock_test_and_set(is_done, 0))
            for (int i = 0; i < 30; i++) __builtin_ia32_pause();
    } else if (!strcmp(way, "kernel")) {
        start_helper(50000);
        while (!*is_done) getppid();
    } else if (!strcmp(way, "in-vain")) {
        start_helper(60000000);
        spin();
    } else if (!strcmp(way, "counted")) {
        start_helper(50000);
        count_rounds();
    } else if (!strcmp(way, "calls")) {
        for (;;) close(-1);
    } else if (!strcmp(way, "computes")) {
        for (long rounds = 0;; rounds++) {}
    } else {
        for (;;) {}
    }
    return 0;
}
