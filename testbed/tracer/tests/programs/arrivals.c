// Answers each byte on stdin with the time of its arrival, in nanoseconds. Before the answer, it
// reads the clock as often as the byte says, with no other call in between.
#include <stdio.h>
#include <time.h>

static long long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000LL + time.tv_nsec;
}

int main(void) {
    for (int reads; (reads = getchar()) != EOF;) {
        long long arrival = now();
        while (reads--) now();

        printf("%lld", arrival);
        fflush(stdout);
    }
}
