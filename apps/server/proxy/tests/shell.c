// Gives each client on port 7000 a shell. It ignores SIGTERM, logs SIGHUP, and exits on SIGINT.
// The optional arguments are shell commands: one to run before it listens, and one before it exits.
#include <netinet/in.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

static const char *last_command = ":";

static void stop(int number) { _exit(system(last_command) != 0); }

static void note(int number) { write(2, "hangup\n", 7); }

int main(int count, char **arguments) {
    if (count > 1 && system(arguments[1])) return 1;
    if (count > 2) last_command = arguments[2];
    signal(SIGTERM, SIG_IGN);
    signal(SIGHUP, note);
    signal(SIGINT, stop);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(7000)};
    int listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 8)) return 1;
    for (;;) {
        int client = accept(listener, 0, 0);
        if (client >= 0 && fork() == 0) {
            for (int fd = 0; fd < 3; fd++) dup2(client, fd);
            _exit(execl("/bin/sh", "sh", NULL));
        }
        close(client);
    }
}
