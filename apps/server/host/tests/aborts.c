// The server of tests/aborts.rs. A client sends a command letter and a number, and gets a number.
#define _GNU_SOURCE
#include <fcntl.h>
#include <ftw.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static char buffer[1 << 20], *mapped, *shared;
static unsigned long hash;

static char *map(const char *path, long size) {
    int file = open(path, O_RDWR | O_CREAT, 0600);
    if (ftruncate(file, size) < 0) exit(1);
    char *area = mmap(0, size, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    return area;
}

static void change_files(int count) {
    static const char *names[] = {"a", "b", "c", "d", "d/a", "d/b", "d/d", "d/d/a", "/var/tmp/a", "/dev/shm/a"};
    static const char *host[] = {"/etc/protocols", "/etc/shells", "/etc/debian_version", "/etc/absent", "/usr/bin/env"};
    while (count--) {
        const char *name = names[rand() % 10], *other = names[rand() % 10];
        long offset = rand() % (rand() % 4 ? 9000 : 3000000), len = rand() % (rand() % 8 ? 9000 : sizeof buffer);
        int file = -1, kind = rand() % 16;
        memset(buffer, rand(), len);
        if (kind < 4) pwrite(file = open(name, O_WRONLY | O_CREAT, 0600), buffer, len, offset);
        if (kind == 4) write(file = open(name, O_WRONLY | (rand() % 2 ? O_APPEND : O_TRUNC)), buffer, len);
        if (kind == 5) truncate(name, offset);
        if (kind == 6) rename(name, other);
        if (kind == 7) remove(name);
        if (kind == 8) mkdir(names[rand() % 2 ? 3 : 6], 0700);
        if (kind == 9) rand() % 2 ? link(name, other) : symlink("a", other);
        if (kind == 10) chmod(name, 0700 | rand() % 64);
        if (kind == 11) write(file = open(host[rand() % 5], rand() % 2 ? O_RDWR : O_RDONLY), "x", 1);
        if (kind == 12) rand() % 2 ? unlink(host[rand() % 5]) : nftw("/etc/default", (void *)getpid, 4, FTW_PHYS);
        if (kind == 13) mapped[rand() % 4096]++, shared[rand() % 4096]++;
        if (kind == 14) {
            char *area = mmap(0, 4096, PROT_READ, MAP_SHARED, file = open("small", O_RDWR), 0);
            if (mprotect(area, 4096, PROT_READ | PROT_WRITE) == 0) area[rand() % 4096]++;
            munmap(area, 4096);
        }
        close(file);
    }
}

static void mix(unsigned long value) { hash = hash * 1000003 + value; }

static int visit(const char *path, const struct stat *status, int type, struct FTW *place) {
    for (const char *at = path; *at; at++) mix(*at);
    mix(status->st_ino), mix(status->st_mode), mix(status->st_nlink), mix(status->st_size);
    mix(status->st_mtim.tv_sec), mix(status->st_mtim.tv_nsec);
    int file = type == FTW_F ? open(path, O_RDONLY) : -1;
    for (long len; (len = read(file, buffer, sizeof buffer)) > 0;)
        for (long at = 0; at < len; at++) mix(buffer[at]);
    close(file);
    return 0;
}

// Asks another process for workers, and stays busy meanwhile. Returns how many had attached themselves when it first saw
// them. PostgreSQL spins without system calls if one has not.
static long start_workers(int count) {
    volatile char *started = shared + 5000, *attached = shared + 5001;
    int requests[2];
    if (pipe(requests) < 0) return -1;
    if (fork() == 0)
        for (; read(requests[0], buffer, 1) == 1; ++*started)
            if (fork() == 0) {
                for (int calls = 0; calls < 1900; calls++) getppid();
                ++*attached, _exit(0);
            }
    while (*started < count && *attached == *started) {
        char before = *started;
        for (write(requests[1], "x", 1); *started == before;) getppid();
    }
    return *attached;
}

static long execute(char command, int number) {
    srand(number);
    switch (command) {
    case 'c':
        change_files(60);
        return 0;
    case 's': // It spins in a child, after both processes have changed files.
        change_files(30);
        if (fork() == 0)
            for (change_files(30);;) ++*(volatile char *)mapped, ++*(volatile char *)shared;
        return wait(0);
    case 'w':
        return start_workers(number);
    case 'h':
        hash = 0;
        nftw(".", visit, 4, FTW_PHYS), nftw("/var/tmp", visit, 4, FTW_PHYS);
        return hash >> 1;
    case 'm':
        ++*(mapped = map("large", 1 << 20));
        return *mapped;
    case 'u':
        return munmap(mapped, 1 << 20);
    }
    return -1;
}

int main(void) {
    munmap(map("small", 4096), 4096);
    mapped = map("mapped", 4096), shared = map("/dev/shm/shared", 1 << 20);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(80)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) < 0 || listen(listener, 1) < 0) return 1;
    int client = accept(listener, 0, 0);
    for (char line[32] = ""; read(client, line, sizeof line - 1) > 0; memset(line, 0, sizeof line))
        dprintf(client, "%ld", execute(line[0], atoi(line + 1)));
}
