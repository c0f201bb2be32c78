// The server of tests/main.rs. Each line from a client names a function, whose result is the reply.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#define PAGE 4096L
#define WRITABLE (PROT_READ | PROT_WRITE)
#define ANONYMOUS (MAP_PRIVATE | MAP_ANONYMOUS)

static int listener, client, pair[2];
static char buffer[1 << 20];

static long checked(long result) { return result < 0 ? -errno : result; }

static long count(void) {
    static long calls;
    return ++calls;
}

// Appends a byte to a file, and returns its size.
static long append(const char *path) {
    int file = open(path, O_WRONLY | O_CREAT | O_APPEND, 0600);
    return write(file, "x", 1) == 1 ? lseek(file, 0, SEEK_CUR) : -1;
}

static long append_data(void) { return append("file"); }
static long append_temporary(void) { return append("/tmp/file"); }
static long unsupported(void) { return checked(syscall(SYS_swapoff, "")); }

static long quit(void) {
    fputs("last words", stderr);
    exit(3);
}

static char *page_beyond_file(void) {
    return mmap(0, PAGE, WRITABLE, MAP_SHARED, memfd_create("", 0), 0);
}

static long read_beyond_file(void) { return *(volatile char *)page_beyond_file(); }
static long pass_beyond_file(void) { return checked(write(client, page_beyond_file(), 1)); }

static long bad_stack(void) {
    __asm__ volatile("movabs $0x4141414141414141, %rsp; push %rax");
    return 0;
}

static long bad_handler(void) {
    signal(SIGUSR1, (void (*)(int))0x4141414141414141);
    return raise(SIGUSR1);
}

// The address is six spaces.
static long bad_jump(void) { return ((long (*)(void))0x202020202020)(); }

static long long_control(void) {
    struct cmsghdr control = {.cmsg_len = 1UL << 62};
    struct msghdr message = {.msg_control = &control, .msg_controllen = 1UL << 62};
    return checked(sendmsg(client, &message, 0));
}

static long many_holes(void) {
    char *area = mmap(0, 140000 * PAGE, PROT_NONE, ANONYMOUS, -1, 0);
    for (long page = 1; page < 140000; page += 2)
        if (munmap(area + page * PAGE, PAGE) < 0) return -errno;
    return 0;
}

// Linux does not merge a page that was moved with its new neighbor.
static long grow_joined(void) {
    char *area = mmap(0, 8 * PAGE, WRITABLE, ANONYMOUS, -1, 0);
    area[0] = 1, area[5 * PAGE] = 2;
    mremap(area + 5 * PAGE, PAGE, PAGE, MREMAP_MAYMOVE | MREMAP_FIXED, area + PAGE);
    area = mremap(area, 2 * PAGE, 16 * PAGE, MREMAP_MAYMOVE);
    return area[0] + 10 * area[PAGE] + area[15 * PAGE];
}

// Two paths share one `syscall` instruction. The second one's jump is too far away for the runtime to see.
long by_getpid(void), by_getuid(void);
__asm__(".pushsection .text; .fill 16, 1, 0x90\n"
        "by_getpid: mov $39, %eax; 1: syscall; cmp $-4096, %rax; ret; .fill 12000, 1, 0x90\n"
        "by_getuid: mov $102, %eax; jmp 1b; .popsection");

static long shared_call(void) {
    long sum = 0;
    for (int round = 0; round < 2; round++) sum += by_getpid(), sum += by_getuid();
    return sum;
}

// Runs a function in another thread until it blocks.
static pthread_t blocked(void *(*function)(void *)) {
    pthread_t thread;
    pthread_create(&thread, 0, function, 0);
    usleep(1);
    // The first call after a sleep lets other threads run.
    sched_yield();
    return thread;
}

static long joined(pthread_t thread) {
    void *result;
    pthread_join(thread, &result);
    return (long)result;
}

static void *read_pair(void *unused) { return (void *)checked(read(pair[0], buffer, 1)); }

static long reuse_descriptor(void) {
    socketpair(AF_UNIX, SOCK_STREAM, 0, pair);
    pthread_t reader = blocked(read_pair);
    close(pair[0]);
    socketpair(AF_UNIX, SOCK_STREAM, 0, pair);
    return write(pair[1], "x", 1) == 1 ? joined(reader) : 0;
}

static int source;
static void *send_source(void *unused) { return (void *)sendfile(pair[0], source, 0, sizeof buffer); }

// Returns the bytes that have arrived without being reported as sent.
static long shrink_source(void) {
    socketpair(AF_UNIX, SOCK_STREAM, 0, pair);
    if (ftruncate(source = memfd_create("", 0), sizeof buffer) < 0) return -1;
    pthread_t sender = blocked(send_source);
    if (ftruncate(source, 10) < 0) return -1;
    long received = read(pair[1], buffer, sizeof buffer), sent = joined(sender);
    close(pair[0]);
    return received + read(pair[1], buffer, sizeof buffer) - sent;
}

static long lowest_descriptor(void) {
    int first = dup(0), second = dup(0);
    dup2(0, second + 2);
    close(first);
    return dup(0) == first && dup(0) == second + 1 && dup(0) == second + 3;
}

static long no_zombie(void) {
    sigaction(SIGCHLD, &(struct sigaction){.sa_flags = SA_NOCLDWAIT}, 0);
    if (fork() == 0) _exit(0);
    return checked(wait(0));
}

static long child(void) {
    if (fork() == 0) pause();
    return 0;
}

// Uses many names in a host directory. Returns whether a removed host file stays removed.
static long many_names(void) {
    unlink("/usr/bin/env");
    for (int number = 0; number < 20000; number++) {
        snprintf(buffer, sizeof buffer, "/usr/bin/%0200d", number);
        if (number % 2 == 0 && (mkdir(buffer, 0700) < 0 || rmdir(buffer) < 0)) return -errno;
        if (access(buffer, F_OK) == 0) return -1;
        if (number % 100 == 0) usleep(1000);
    }
    return access("/usr/bin/env", F_OK) < 0;
}

static long flood(void) {
    for (;;)
        if (write(accept(listener, 0, 0), buffer, 200000) < 0) return -errno;
}

// Closes all but every 10,000th of many ready descriptors. Returns the positions that epoll then reports, as digits.
static long close_ready(void) {
    static int ready[60000];
    int epoll = epoll_create1(0);
    if (setrlimit(RLIMIT_NOFILE, &(struct rlimit){65000, 65000}) < 0) return -errno;
    for (int at = 0; at < 60000; at++) {
        struct epoll_event event = {.events = EPOLLIN, .data.u32 = at / 10000 + 1};
        if (epoll_ctl(epoll, EPOLL_CTL_ADD, ready[at] = eventfd(1, 0), &event) < 0) return -errno;
    }
    for (int at = 0; at < 60000; at++)
        if (at % 10000 != 0) close(ready[at]);
    long digits = 0;
    struct epoll_event events[4];
    for (int round = 0; round < 2; round++)
        for (int at = 0, count = epoll_wait(epoll, events, 4, 0); at < count; at++)
            digits = 10 * digits + events[at].data.u32;
    return digits;
}

#define ENTRY(name) {#name "\n", name}
static const struct {
    const char *name;
    long (*run)(void);
} commands[] = {
    ENTRY(count), ENTRY(append_data), ENTRY(append_temporary), ENTRY(unsupported), ENTRY(quit),
    ENTRY(read_beyond_file), ENTRY(pass_beyond_file), ENTRY(bad_stack), ENTRY(bad_handler), ENTRY(bad_jump),
    ENTRY(long_control), ENTRY(many_holes), ENTRY(grow_joined), ENTRY(shared_call), ENTRY(reuse_descriptor),
    ENTRY(shrink_source), ENTRY(lowest_descriptor), ENTRY(no_zombie), ENTRY(child), ENTRY(many_names), ENTRY(flood),
    ENTRY(close_ready),
};

int main(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(80)};
    listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) < 0 || listen(listener, 1) < 0) return 1;
    client = accept(listener, 0, 0);
    char line[64];
    for (FILE *input = fdopen(client, "r"); fgets(line, sizeof line, input);)
        for (size_t index = 0; index < sizeof commands / sizeof *commands; index++)
            if (strcmp(line, commands[index].name) == 0) dprintf(client, "%ld", commands[index].run());
}
