// Waits for ten seconds in the way that its argument names, and prints the seconds that have passed
// on the monotonic clock and on the wall clock. The test steps the wall clock meanwhile.
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <poll.h>
#include <semaphore.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>
#include <x86intrin.h>

static time_t seconds(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec;
}

static void wait_for(const char *way, clockid_t clock, int flags) {
    struct itimerspec end = {.it_value.tv_sec = 10 + (flags ? seconds(clock) : 0)};
    int file = timerfd_create(clock, 0);
    uint64_t count;

    if (!strcmp(way, "sleep")) {
        clock_nanosleep(clock, flags, &end.it_value, NULL);
    } else if (!strcmp(way, "futex")) {
        sem_t never;
        sem_init(&never, 0, 0);
        sem_clockwait(&never, clock, &end.it_value);
    } else if (!strcmp(way, "signal")) {
        sigset_t all;
        sigfillset(&all);
        sigprocmask(SIG_BLOCK, &all, NULL);
        timer_t timer;
        timer_create(clock, NULL, &timer);
        timer_settime(timer, flags, &end, NULL);
        sigwaitinfo(&all, NULL);
    } else if (!strcmp(way, "ticks")) {
        // The first tick comes before the step, and is read after it.
        end.it_value.tv_sec -= 9;
        end.it_interval.tv_sec = 3;
        timerfd_settime(file, flags, &end, NULL);
        sleep(3);
        for (int ticks = 0; ticks < 4; ticks += count) read(file, &count, sizeof count);
    } else if (!strcmp(way, "cancel")) {
        end.it_value.tv_sec = INT64_MAX;
        timerfd_settime(file, flags | TFD_TIMER_CANCEL_ON_SET, &end, NULL);
        struct pollfd watch = {file, POLLIN};
        if (poll(&watch, 1, 10000))
            assert(read(file, &count, sizeof count) < 0 && errno == ECANCELED);
        assert(poll(&watch, 1, 0) == 0);
    } else {
        timerfd_settime(file, flags, &end, NULL);
        assert(read(file, &count, sizeof count) > 0 && count == 1);
    }
}

static void compare_sources(void) {
    time_t wall = seconds(CLOCK_REALTIME), copy;
    assert(time(&copy) == wall && copy == wall && syscall(SYS_time, NULL) == wall);
    assert(seconds(CLOCK_REALTIME_COARSE) == wall && seconds(CLOCK_TAI) == wall);

    // Some of these reads reach the tracer.
    for (int round = 0; round < 1000; round++) {
        struct timeval now;
        assert(gettimeofday(&now, NULL) == 0 && now.tv_sec == wall && now.tv_usec < 50000);
    }

    struct stat status;
    assert(fstat(fileno(fopen("/tmp/new", "w")), &status) == 0 && status.st_mtime == wall);

    time_t uptime = seconds(CLOCK_MONOTONIC);
    assert(seconds(CLOCK_BOOTTIME) == uptime && __rdtsc() / 1000000000 == uptime);
}

int main(int count, char **arguments) {
    time_t uptime = seconds(CLOCK_MONOTONIC), wall = seconds(CLOCK_REALTIME);
    clockid_t clock = strcmp(arguments[2], "monotonic") ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    wait_for(arguments[1], clock, strcmp(arguments[2], "relative") ? TIMER_ABSTIME : 0);

    compare_sources();
    printf("%ld %ld", seconds(CLOCK_MONOTONIC) - uptime, seconds(CLOCK_REALTIME) - wall);
}
