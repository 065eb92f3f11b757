/* Preloaded into RabbitMQ: sends connections between its nodes through the relay that delays them.
 *
 * An Erlang node always advertises the port that it listens on. REDIRECT_PORTS is a list of " FROM=TO ": a connection
 * to the IPv4 port FROM goes to the port TO instead.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

int connect(int fd, const struct sockaddr *address, socklen_t size) {
    static int (*real)(int, const struct sockaddr *, socklen_t);
    if (!real) *(void **)&real = dlsym(RTLD_NEXT, "connect");
    const char *ports = getenv("REDIRECT_PORTS");
    if (!ports || size < sizeof(struct sockaddr_in) || address->sa_family != AF_INET) return real(fd, address, size);
    struct sockaddr_in target = *(const struct sockaddr_in *)address;
    char from[16];
    int length = snprintf(from, sizeof from, " %d=", ntohs(target.sin_port));
    const char *route = strstr(ports, from);
    if (route) target.sin_port = htons(atoi(route + length));
    return real(fd, (const struct sockaddr *)&target, sizeof target);
}
