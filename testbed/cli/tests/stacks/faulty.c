// A server whose second thread fails after a second, in the way that its argument names. The tests
// find a line by the comment at its end.
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static sigjmp_buf recovery;
static int *volatile nowhere;
static int *term;

static void raise_again(int number) {
    signal(number, SIG_DFL);
    sigprocmask(SIG_SETMASK, &(sigset_t){0}, NULL);
    kill(getpid(), number);
}

static void give_up(int number) { _exit(number); }

static void recover(int number) { siglongjmp(recovery, number); }

static void apply(const char *way, const char *secret) {
    if (!strcmp(way, "logs")) {
        for (;; ++*term) {
            fputs("leads in ", stderr);
            fprintf(stderr, "term %d\n", *term); // logs
            usleep(*term % 2 * 100000);
        }
    }
    if (!strcmp(way, "aborts")) abort();                      // aborts
    if (!strcmp(way, "deadlocks")) pthread_mutex_lock(&lock); // deadlocks
    if (!strcmp(way, "loops")) while (!nowhere) {}            // loops

    if (!strcmp(way, "raises")) signal(SIGSEGV, raise_again);
    if (!strcmp(way, "exits")) signal(SIGSEGV, give_up);
    if (!strcmp(way, "survives")) signal(SIGSEGV, recover);
    if (!sigsetjmp(recovery, 1)) *nowhere = *secret; // crashes
    pause();
}

static void *work(void *way) {
    sleep(1);
    apply(way, "a secret");
    return NULL;
}

int main(int count, char **arguments) {
    // A core must not grow with memory that is only reserved.
    term = calloc(1, 1 << 30);
    *term = 40;

    pthread_t worker;
    pthread_mutex_lock(&lock);
    pthread_create(&worker, NULL, work, arguments[count - 1]);
    return pthread_join(worker, NULL); // joins
}
