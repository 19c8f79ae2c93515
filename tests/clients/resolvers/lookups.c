// Looks up each name of its arguments again and again with the C library, in a thread for each, and prints "NAME RESULT".
// A * at the start of a name becomes a new label each time, so that no cache has it.
#define _GNU_SOURCE
#include <netdb.h>
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static void *look_up(void *argument) {
    const char *pattern = argument;
    for (long count = 0;; count++) {
        char name[256];
        if (pattern[0] == '*') {
            snprintf(name, sizeof name, "c%d-%ld%s", getpid(), count, pattern + 1);
        } else {
            snprintf(name, sizeof name, "%s", pattern);
        }
        struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
        int error = getaddrinfo(name, nullptr, &hints, &found);
        if (!error) {
            freeaddrinfo(found);
        }
        printf("%s %s\n", pattern, !error ? "found" : error == EAI_AGAIN || error == EAI_FAIL ? "failed" : "denied");
        usleep(50000);
    }
}

int main(int count, char **arguments) {
    setlinebuf(stdout);
    for (int index = 1; index < count; index++) {
        pthread_t thread;
        pthread_create(&thread, nullptr, look_up, arguments[index]);
    }
    pause();
}
