/* Increments the key `count` in the Redis on the host that its argument names, and exits. */

#include <netdb.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

int main(int argc, char **argv) {
    struct addrinfo wanted = {.ai_socktype = SOCK_STREAM}, *found;
    if (argc != 2 || getuid() != 65532 || getaddrinfo(argv[1], "6379", &wanted, &found) != 0)
        return 1;

    int redis = socket(found->ai_family, SOCK_STREAM, 0);
    if (connect(redis, found->ai_addr, found->ai_addrlen) != 0)
        return 2;

    const char *request = "INCR count\r\n";
    char reply = 0;
    if (write(redis, request, strlen(request)) < 0 || read(redis, &reply, 1) != 1)
        return 3;
    return reply != ':';
}
