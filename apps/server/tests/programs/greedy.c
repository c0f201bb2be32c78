// A server for tests/limits.rs. Each line from a client is a command.
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static char block[1 << 20];

// These take at most 100 MiB, so that a missing limit fails the test and not the machine.
static int take_memory(void) {
    int count = 0;
    for (void *volatile last; count < 100 && (last = malloc(sizeof block));) count++;
    return count;
}

static int take_disk(void) {
    int count = 0, file = open("file", O_WRONLY | O_CREAT | O_APPEND, 0600);
    while (count < 100 && write(file, block, sizeof block) > 0) count++;
    return count;
}

int main(int count, char **arguments) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(arguments[1]))};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 8)) return 1;
    for (int client; (client = accept(listener, 0, 0)) >= 0; close(client)) {
        // It reads only the first letter, so a longer command leaves unread input.
        for (char command; read(client, &command, 1) == 1;) {
            if (command == 'm' || command == 'd') {
                errno = 0, count = command == 'm' ? take_memory() : take_disk();
                char reply[64];
                write(client, reply, sprintf(reply, "%d %s\n", count, strerror(errno)));
                continue;
            }
            struct linger linger = {.l_onoff = command == 'r'};
            setsockopt(client, SOL_SOCKET, SO_LINGER, &linger, sizeof linger);
            write(client, "half", 4);
            break;
        }
    }
}
