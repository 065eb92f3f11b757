/* Makes every lookup of a name below .test slow, and gives it the addresses 127.0.0.2 and 127.0.0.1. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    if (!host || !strstr(host, ".test")) return real(host, service, hints, found);
    sleep(2);
    fprintf(stderr, "slow lookup of %s\n", host);
    int error = real("127.0.0.2", service, hints, found);
    while (!error && *found) found = &(*found)->ai_next;
    return error ? error : real("127.0.0.1", service, hints, found);
}
