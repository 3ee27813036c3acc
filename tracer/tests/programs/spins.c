// Spins for another thread without any call. With an argument, that thread never answers.
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static volatile int is_done;

static void *work(void *never) {
    usleep(never ? 60000000 : 50000);
    is_done = 1;
    return NULL;
}

int main(int count, char **arguments) {
    pthread_t thread;
    pthread_create(&thread, NULL, work, arguments[1]);

    // The slot shows where in the loop the thread has lost its turn.
    int slot = 0;
    while (!is_done) slot = (slot + 1) % 97;
    printf("%d\n", slot);
    return 0;
}
