// Takes a step for each letter of its argument, and then fails.

#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int main(int count, char **arguments) {
    for (char *step = arguments[count - 1]; *step; step++) {
        if (*step == 'd') syscall(SYS_io_uring_setup, 0, NULL);
        if (*step == 'w') fsync(STDOUT_FILENO);
        if (*step == 'a') abort();
    }
    return 1;
}
