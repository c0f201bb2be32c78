// A server for one client at a time, on port 7000. Each byte is a command, and other bytes are echoed.
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

static volatile unsigned long secret;
static int counter;

// The runtime hides this instruction from `cpuid`, but cannot intercept it.
static unsigned long hardware_random(void) {
    unsigned long value;
    __asm__ volatile("1: rdrand %0; jnc 1b" : "=r"(value) : : "cc");
    return value;
}

static void execute(int client, int file, char command) {
    switch (command) {
    case '+': // Counts in memory and in the file.
        dprintf(file, "+");
        dprintf(client, "%d %ld\n", ++counter, (long)lseek(file, 0, SEEK_END));
        break;
    case 'H': dprintf(client, "%d\n", counter += 10 * !access("../host-file", F_OK)); break;
    case 'W': close(creat("/tmp/saved", 0600)); break;
    case 'O': dprintf(client, "random %016lx\n", hardware_random()); break;
    case 'C': lseek(file, hardware_random() >> 24, SEEK_SET); break;
    case 'M': secret = hardware_random(); break;
    case 'F': dprintf(file, "%016lx", hardware_random()); break;
    case 'U': syscall(SYS_kexec_load, 0, 0, 0, 0); break;
    case 'K': *(volatile int *)8 = 0; break;
    case 'T': usleep(100000); // Spins in a later entry, which a timer causes.
    case 'S': for (;;) secret++;
    case 'P': close(creat("poison", 0600)); _exit(3); // Exits at every later start.
    default: write(client, &command, 1);
    }
}

int main(void) {
    signal(SIGPIPE, SIG_IGN);
    dprintf(2, "started \033[2J\a\n");
    if (access("poison", F_OK) == 0) return 3;
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(7000)};
    int listener = socket(AF_INET, SOCK_STREAM, 0), file = open("count", O_CREAT | O_WRONLY | O_APPEND, 0600);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 8)) return 1;
    for (;;) {
        int client = accept(listener, 0, 0);
        for (char command; read(client, &command, 1) == 1;) execute(client, file, command);
        close(client);
    }
}
