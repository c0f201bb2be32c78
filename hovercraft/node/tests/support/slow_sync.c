/* A library for LD_PRELOAD. It makes the disk like a cloud volume: each sync takes 50 ms longer, and syncs overlap. */
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    usleep(50000);
    return (int)syscall(SYS_fdatasync, file);
}
