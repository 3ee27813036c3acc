// Each case waits in another way. It must take three virtual seconds, and pass natively, too.
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <semaphore.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/select.h>
#include <sys/signalfd.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
#include <x86intrin.h>

static volatile int flag;
static void on_signal(int signal) { flag = signal; }
static void *set_flag(void *_) { return sleep(3), flag = 1, NULL; }
static int ends[2];
static void *read_and_set_flag(void *_) { return flag = read(ends[0], &(char){0}, 1), NULL; }
static void *replace_process(void *_) { return execl("/bin/sleep", "sleep", "3", NULL), NULL; }
static void fill_pipe(int _) { assert(write(ends[1], "x", 1) == 1); }
static void post(union sigval value) { sem_post(value.sival_ptr); }

int main(int count, char **arguments) {
    char *name = arguments[1];
    struct timespec three = {3, 0};
    pthread_t thread;
    int status;
    if (!strcmp(name, "timerfd")) {
        int timer = timerfd_create(CLOCK_MONOTONIC, 0), poller = epoll_create1(0);
        struct epoll_event event = {EPOLLIN};
        uint64_t ticks;
        timerfd_settime(timer, 0, &(struct itimerspec){{0, 500000000}, {1, 0}}, NULL);
        epoll_ctl(poller, EPOLL_CTL_ADD, timer, &event);
        assert(epoll_wait(poller, &event, 1, -1) == 1 && read(timer, &ticks, 8) == 8);
        usleep(1600000);
        // A busy machine may be late. In virtual time, a wrong count changes the total time.
        for (uint64_t total = ticks, least = 3; total < 5; total += ticks, least = 1) {
            assert(read(timer, &ticks, 8) == 8 && ticks >= least);
        }
    } else if (!strcmp(name, "alarm")) {
        signal(SIGALRM, on_signal);
        alarm(1);
        assert(sleep(5) >= 3 && flag == SIGALRM);
        alarm(1);
        assert(poll(NULL, 0, -1) == -1 && errno == EINTR);
        alarm(1);
        pause();
    } else if (!strcmp(name, "sigtimedwait")) {
        sigset_t set;
        sigemptyset(&set), sigaddset(&set, SIGALRM), sigprocmask(SIG_BLOCK, &set, NULL);
        assert(sigtimedwait(&set, NULL, &(struct timespec){1, 0}) == -1 && errno == EAGAIN);
        alarm(2);
        assert(sigtimedwait(&set, NULL, &three) == SIGALRM);
    } else if (!strcmp(name, "select")) {
        fd_set set;
        FD_ZERO(&set);
        assert(pipe(ends) == 0);
        FD_SET(ends[0], &set);
        struct timeval left = {3, 0};
        assert(select(ends[0] + 1, &set, NULL, NULL, &left) == 0);
        assert(!FD_ISSET(ends[0], &set) && left.tv_sec == 0 && left.tv_usec == 0);
    } else if (!strcmp(name, "wall-clock")) {
        sem_t never;
        struct timespec until;
        sem_init(&never, 0, 0), clock_gettime(CLOCK_REALTIME, &until), until.tv_sec += 3;
        assert(sem_timedwait(&never, &until) == -1 && errno == ETIMEDOUT);
        struct timeval now;
        gettimeofday(&now, NULL);
        assert(now.tv_sec >= until.tv_sec && labs(time(NULL) - now.tv_sec) <= 1);
    } else if (!strcmp(name, "spin-on-clock")) {
        for (time_t end = time(NULL) + 3; time(NULL) < end;) {}
    } else if (!strcmp(name, "spin-on-counter")) {
        for (uint64_t end = __rdtsc() + 3000000000; __rdtsc() < end;) {}
    } else if (!strcmp(name, "spin-on-yield")) {
        pthread_create(&thread, NULL, set_flag, NULL);
        while (!flag) sched_yield();
        pthread_join(thread, NULL);
    } else if (!strcmp(name, "spin-on-ready-file")) {
        // Regression: the spinning thread kept the reader from its turn.
        assert(pipe(ends) == 0 && write(ends[1], "x", 1) == 1);
        pthread_create(&thread, NULL, read_and_set_flag, NULL);
        while (!flag) poll(&(struct pollfd){ends[1], POLLOUT}, 1, -1);
        sleep(3);
    } else if (!strcmp(name, "kill-child")) {
        pid_t child = fork();
        if (child == 0) pause();
        sleep(3), kill(child, SIGKILL);
        assert(waitpid(child, &status, 0) == child && WTERMSIG(status) == SIGKILL);
    } else if (!strcmp(name, "shared-futex")) {
        sem_t *done = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
        sem_init(done, 1, 0);
        pid_t child = fork();
        if (child == 0) sleep(3), sem_post(done), pause();
        sem_wait(done);
        kill(child, SIGKILL);
    } else if (!strcmp(name, "full-pipe")) {
        static char bytes[1 << 20];
        FILE *reader = popen("sleep 3; test $(wc -c) = 1048576", "w");
        assert(write(fileno(reader), bytes, sizeof bytes) == sizeof bytes && pclose(reader) == 0);
    } else if (!strcmp(name, "exec-in-thread")) {
        pthread_create(&thread, NULL, replace_process, NULL);
        pause();
    } else if (!strcmp(name, "restart")) {
        char byte;
        assert(pipe(ends) == 0);
        sigaction(SIGALRM, &(struct sigaction){.sa_handler = fill_pipe, .sa_flags = SA_RESTART}, NULL);
        alarm(1);
        assert(read(ends[0], &byte, 1) == 1);
        sigaction(SIGALRM, &(struct sigaction){.sa_handler = fill_pipe}, NULL);
        alarm(2);
        assert(read(ends[0], &byte, 1) == -1 && errno == EINTR);
    } else if (!strcmp(name, "mask-of-poll")) {
        sigset_t set, none;
        sigemptyset(&set), sigaddset(&set, SIGALRM), sigprocmask(SIG_BLOCK, &set, &none);
        signal(SIGALRM, on_signal);
        alarm(1);
        assert(ppoll(NULL, 0, &three, &set) == 0 && !flag);
        assert(ppoll(NULL, 0, &three, &none) == -1 && errno == EINTR && flag);
        sigprocmask(SIG_BLOCK, NULL, &set);
        assert(sigismember(&set, SIGALRM));
    } else if (!strcmp(name, "signalfd")) {
        sigset_t set;
        sigemptyset(&set), sigaddset(&set, SIGUSR1), sigprocmask(SIG_BLOCK, &set, NULL);
        int signals = signalfd(-1, &set, SFD_NONBLOCK);
        pid_t child = fork();
        if (child == 0) {
            struct signalfd_siginfo info;
            assert(poll(&(struct pollfd){signals, POLLIN}, 1, -1) == 1);
            assert(read(signals, &info, sizeof info) > 0 && info.ssi_pid == getppid());
            assert(poll(&(struct pollfd){signals, POLLIN}, 1, 0) == 0);
            return 0;
        }
        sleep(3), kill(child, SIGUSR1);
        assert(wait(&status) == child && status == 0);
    } else if (!strcmp(name, "timer-with-thread")) {
        sem_t done;
        timer_t timer;
        sem_init(&done, 0, 0);
        struct sigevent event = {{.sival_ptr = &done}, 0, SIGEV_THREAD, .sigev_notify_function = post};
        assert(timer_create(CLOCK_MONOTONIC, &event, &timer) == 0);
        timer_settime(timer, 0, &(struct itimerspec){.it_value = three}, NULL);
        sem_wait(&done);
    } else if (!strcmp(name, "nested-epoll")) {
        int timer = timerfd_create(CLOCK_MONOTONIC, 0), copy = dup(timer);
        int inner = epoll_create1(0), outer = epoll_create1(0);
        struct epoll_event event = {EPOLLIN | EPOLLET};
        assert(epoll_ctl(inner, EPOLL_CTL_ADD, timer, &event) == 0);
        assert(epoll_ctl(outer, EPOLL_CTL_ADD, inner, &event) == 0);
        assert(epoll_ctl(inner, EPOLL_CTL_ADD, outer, &event) == -1 && errno == ELOOP);
        close(timer);
        timerfd_settime(copy, 0, &(struct itimerspec){.it_value = three}, NULL);
        assert(epoll_wait(outer, &event, 1, -1) == 1 && epoll_wait(inner, &event, 1, 0) == 1);
        assert(epoll_wait(inner, &event, 1, 0) == 0);
    } else {
        return 1;
    }
    return 0;
}
