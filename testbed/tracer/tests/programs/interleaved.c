// Useful work between yields or polls, as in Erlang. With `flag`, it only looks for one file.

#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

int main(int count, char **arguments) {
    const char *way = arguments[count - 1];
    int ends[2];
    if (pipe(ends)) return 1;
    struct pollfd idle = {.fd = ends[0], .events = POLLIN};
    poll(&idle, 1, 1);

    for (int round = 0; round < 500; round++) {
        if (!strcmp(way, "polls")) {
            poll(&idle, 1, 0);
            continue;
        }

        char path[32];
        struct stat status;
        sprintf(path, "/module-%d", strcmp(way, "flag") ? round : 0);
        stat(path, &status);
        sched_yield();
    }
}
