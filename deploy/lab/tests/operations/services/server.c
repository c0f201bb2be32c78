// The server of the stored samples, which contain its program. It uses no library, so they contain no other project's code.
//
// A connection to port 7000 sends one line. The server appends that line to its memory and to a file, with a random number
// and the time. An empty line appends nothing. The reply is the memory, followed by the file.
#include <fcntl.h>
#include <netinet/in.h>
#include <sys/syscall.h>

static char memory[1 << 20], copy[1 << 20];
static long length;

static long call(long number, long first, long second, long third) {
    long result;
    __asm__ volatile("syscall" : "=a"(result) : "a"(number), "D"(first), "S"(second), "d"(third) : "rcx", "r11", "memory");
    return result;
}

static void append_number(unsigned long number) {
    memory[length++] = ' ';
    for (int shift = 60; shift >= 0; shift -= 4) memory[length++] = "0123456789abcdef"[number >> shift & 15];
}

static void serve(long client, long file) {
    long start = length;
    while (call(SYS_read, client, (long)&memory[length], 1) == 1 && memory[length] != '\n') length++;
    if (length > start) {
        unsigned long random, time[2];
        call(SYS_getrandom, (long)&random, sizeof random, 0);
        call(SYS_clock_gettime, 0, (long)time, 0);
        append_number(random);
        append_number(time[0] * 1000000000 + time[1]);
        memory[length++] = '\n';
        call(SYS_write, file, (long)&memory[start], length - start);
    }
    call(SYS_write, client, (long)memory, length);
    call(SYS_lseek, file, 0, 0);
    call(SYS_write, client, (long)copy, call(SYS_read, file, (long)copy, sizeof copy));
    call(SYS_write, client, (long)"end\n", 4);
    call(SYS_close, client, 0, 0);
}

__attribute__((force_align_arg_pointer)) void _start(void) {
    static const struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = __builtin_bswap16(7000)};
    long file = call(SYS_open, (long)"/data/lines", O_CREAT | O_RDWR | O_APPEND, 0600);
    long listener = call(SYS_socket, AF_INET, SOCK_STREAM, 0);
    if (file < 0 || call(SYS_bind, listener, (long)&address, sizeof address) || call(SYS_listen, listener, 8, 0))
        call(SYS_exit_group, 1, 0, 0);
    for (;;) serve(call(SYS_accept, listener, 0, 0), file);
}
