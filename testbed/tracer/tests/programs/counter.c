// Reads the processor's counter under each action and mask of SIGSEGV, and prints what is left of
// them.
#define _GNU_SOURCE
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>
#include <x86intrin.h>

static sigjmp_buf before_fault;

static void *read_counter(void *name) {
    unsigned processor;
    volatile unsigned long long sum = __rdtsc() + __rdtscp(&processor);

    struct sigaction action;
    sigset_t mask;
    sigaction(SIGSEGV, NULL, &action);
    pthread_sigmask(SIG_BLOCK, NULL, &mask);
    printf("%s: default %d, ignored %d, on its stack %d, blocked %d, SIGINT blocked %d\n",
           (char *)name, action.sa_handler == SIG_DFL, action.sa_handler == SIG_IGN,
           !!(action.sa_flags & SA_ONSTACK), sigismember(&mask, SIGSEGV),
           sigismember(&mask, SIGINT));
    fflush(stdout);
    return NULL;
}

static void handle(int signal) {
    read_counter("in the handler");
    siglongjmp(before_fault, 1);
}

static void fault(void) {
    if (!sigsetjmp(before_fault, 1)) *(volatile int *)0 = 0;
}

static void set_handler(int flags) {
    sigaction(SIGSEGV, &(struct sigaction){.sa_handler = handle, .sa_flags = flags}, NULL);
}

int main(int count, char **arguments) {
    if (count > 1) return read_counter(arguments[1]) != NULL;

    sigset_t all, none;
    sigfillset(&all);
    set_handler(SA_ONSTACK);
    read_counter("handled");

    sigprocmask(SIG_BLOCK, &all, &none);
    read_counter("blocked");
    pthread_t thread;
    pthread_create(&thread, NULL, read_counter, "in a thread");
    pthread_join(thread, NULL);
    if (fork() == 0) return read_counter("in a child") != NULL;
    wait(NULL);
    sigprocmask(SIG_SETMASK, &none, NULL);
    fault();

    set_handler(SA_RESETHAND | SA_NODEFER);
    fault();
    read_counter("after a handler for once");

    signal(SIGSEGV, SIG_IGN);
    read_counter("ignored");
    raise(SIGSEGV);
    execl(arguments[0], arguments[0], "after exec", NULL);
}
