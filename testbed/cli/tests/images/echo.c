/* Sends each datagram on port 7 back to its sender. */
#include <netinet/in.h>
#include <sys/socket.h>

int main(void) {
    struct sockaddr_in own = {.sin_family = AF_INET, .sin_port = htons(7)};
    int server = socket(AF_INET, SOCK_DGRAM, 0);
    if (bind(server, (struct sockaddr *)&own, sizeof own) != 0) return 1;

    for (;;) {
        char bytes[512];
        struct sockaddr_in peer;
        socklen_t size = sizeof peer;
        ssize_t length = recvfrom(server, bytes, sizeof bytes, 0, (struct sockaddr *)&peer, &size);
        if (length >= 0) sendto(server, bytes, length, 0, (struct sockaddr *)&peer, size);
    }
}
