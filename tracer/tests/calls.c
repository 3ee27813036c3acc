// Each case waits in another way. It must take the virtual time that `it.rs` states.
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
        assert(epoll_wait(poller, &event, 1, -1) == 1 && read(timer, &ticks, 8) == 8 && ticks == 1);
        usleep(1600000);
        assert(read(timer, &ticks, 8) == 8 && ticks == 3);
        assert(read(timer, &ticks, 8) == 8 && ticks == 1);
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
        FD_SET(0, &set);
        assert(select(1, &set, NULL, NULL, &(struct timeval){3, 0}) == 0 && !FD_ISSET(0, &set));
    } else if (!strcmp(name, "wall-clock")) {
        sem_t never;
        struct timespec until;
        sem_init(&never, 0, 0), clock_gettime(CLOCK_REALTIME, &until), until.tv_sec += 3;
        assert(sem_timedwait(&never, &until) == -1 && errno == ETIMEDOUT && time(NULL) == until.tv_sec);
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
        if (fork() == 0) sleep(3), sem_post(done), pause();
        sem_wait(done);
    } else if (!strcmp(name, "full-pipe")) {
        static char bytes[1 << 20];
        FILE *reader = popen("sleep 3; test $(wc -c) = 1048576", "w");
        assert(write(fileno(reader), bytes, sizeof bytes) == sizeof bytes && pclose(reader) == 0);
    } else if (!strcmp(name, "exec-in-thread")) {
        pthread_create(&thread, NULL, replace_process, NULL);
        pause();
    } else {
        return 1;
    }
    return 0;
}
