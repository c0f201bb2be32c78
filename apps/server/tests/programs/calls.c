// Executes the system calls in the file `script`, and prints their results. It is the subject of tests/linux.
// It uses no C library, so it makes the same calls on every machine.
//
// Each line of the script is one of these:
//   begin            Runs the lines up to the next `begin` in a new process and directory.
//   slow             Pauses after each later call, so that Linux finishes what it does in the background.
//   NUMBER ARG...    Makes a call. With `=` before it, later lines can use its result as `it`.
//   {                Forks, and waits until the child has reached its `}`. After `{&` it runs alongside, silently.
//   } STATUS         Ends the child. With `stay` as the status, it lives as long as its parent.
//
// An argument is a number, `"TEXT` with `%D` for the byte D, `[ ARG... ]` for an array of words, `>SIZE` for a buffer,
// `$D` for a buffer that lasts, `cD` for a child, or one of the names in `argument`. Arrays and buffers after a `>` are
// printed.
#include <asm/unistd.h>

#define call(...) call_with(__VA_ARGS__, 0, 0, 0, 0, 0, 0)
#define call_with(number, a, b, c, d, e, f, ...) \
    raw((long[]){number, (long)(a), (long)(b), (long)(c), (long)(d), (long)(e), (long)(f)})

static long raw(const long *words) {
    register long d __asm__("r10") = words[4], e __asm__("r8") = words[5], f __asm__("r9") = words[6];
    long result;
    __asm__ volatile("syscall"
                     : "=a"(result)
                     : "a"(words[0]), "D"(words[1]), "S"(words[2]), "d"(words[3]), "r"(d), "r"(e), "r"(f)
                     : "rcx", "r11", "memory");
    return result;
}

static char script[16 << 20], *at = script, text[1 << 16], *text_end = text;
static long line, it, children[10], forks, semaphores, lifeline, is_slow, is_silent;
static long lasting[10][16], arena[1 << 16], *unused, shown_count;
static struct { unsigned char *bytes; long size; } shown[8];

static void put(char byte) { *text_end++ = byte; }

static void put_digits(unsigned long number) {
    if (number > 9) put_digits(number / 10);
    put('0' + number % 10);
}

static void put_number(long number) {
    put(' ');
    if (number < 0) put('-');
    put_digits(number < 0 ? -(unsigned long)number : number);
}

static void flush(void) {
    put('\n');
    if (!is_silent) call(__NR_write, 1, text, text_end - text);
    text_end = text;
}

static void handler(int signal, int *info) {
    put('s'), put_number(signal), put_number(info[2]), put_number(info[2] < 0 && info[2] != -6 ? info[6] : 0), flush();
}

void restorer(void);
__asm__(".pushsection .text; restorer: mov $15, %eax; syscall; .globl _start; _start: call start; .popsection");

static int skip(const char *word) {
    char *next = at;
    while (*next == ' ') next++;
    while (*word)
        if (*next++ != *word++) return 0;
    at = next;
    return 1;
}

static long number(void) {
    unsigned long sign = skip("-") ? -1 : 1, value = 0;
    for (skip(""); *at >= '0' && *at <= '9'; at++) value = 10 * value + *at - '0';
    return sign * value;
}

static void *allocate(long size) {
    long *start = unused;
    while (unused <= start + size / 8) *unused++ = 0;
    return start;
}

// A child that was reaped gets an impossible ID, because its own may belong to another process by now.
static long child(long index) {
    int info[32];
    long id = children[index];
    return id > 0 && call(__NR_waitid, 1, id, info, 0x1000005) == 0 ? id : 1 << 30;
}

static long argument(void) {
    if (skip("it")) return it;
    if (skip("me")) return call(__NR_getpid);
    if (skip("young")) return child((forks + 9) % 10);
    if (skip("sem")) return semaphores;
    if (skip("handler")) return (long)handler;
    if (skip("restorer")) return (long)restorer;
    if (skip("$")) return (long)lasting[number()];
    if (skip("c")) return child(number());
    if (skip("\"")) {
        char *start = allocate(512), *to = start;
        for (; *at > ' '; at++) *to++ = *at == '%' ? *++at - '0' : *at;
        return (long)start;
    }
    long place = skip(">") ? shown_count++ : -1, size = 0, *words;
    if (skip("[")) {
        for (words = allocate(128); !skip("]"); size += 8) words[size / 8] = argument();
    } else if (place >= 0) {
        words = allocate(size = number());
    } else {
        return number();
    }
    if (place >= 0) shown[place].bytes = (unsigned char *)words, shown[place].size = size;
    return (long)words;
}

static void report(long result) {
    put('r'), put_number(line), put_number(result);
    for (long place = 0; place < shown_count; place++) {
        unsigned char *bytes = shown[place].bytes, *end = bytes + shown[place].size;
        while (end > bytes && !end[-1]) end--;
        for (put(' '), put('x'); bytes < end; bytes++) put('a' + *bytes / 16), put('a' + *bytes % 16);
    }
    shown_count = 0, flush();
}

static void next_line(void) {
    while (*at && *at++ != '\n') {}
    line++;
}

static void fork_child(int waits) {
    int pair[2], info[32];
    call(__NR_socketpair, 1, 1, 0, pair);
    long ours = call(__NR_fcntl, pair[0], 0, 50), theirs = call(__NR_fcntl, pair[1], 0, 50);
    call(__NR_close, pair[0]), call(__NR_close, pair[1]);
    long id = children[forks++ % 10] = call(__NR_fork);
    call(__NR_close, id ? theirs : ours);
    if (id == 0) {
        lifeline = theirs, is_silent = !waits;
        return report(call(__NR_getpid));
    }
    // The child's SIGCHLD has no handler, so only a signal of the script can interrupt these calls.
    long len = 0;
    while (waits && (len = call(__NR_read, ours, info, 1)) == -4) {}
    while (waits && len == 0 && call(__NR_waitid, 1, id, info, 0x1000004) == -4) {}
    if (!waits) report(id);
    while (!skip("}")) next_line();
}

static void end_child(void) {
    if (skip("stay"))
        for (call(__NR_write, lifeline, "", 1); call(__NR_read, lifeline, text, 1) == -4;) {}
    call(__NR_exit_group, number());
}

static void run_sequence(void) {
    call(__NR_mkdir, "sequence", 0755), call(__NR_chdir, "sequence");
    report(call(__NR_getpid));
    for (next_line(); *at && !skip("begin"); next_line()) {
        if (skip("{")) {
            fork_child(!skip("&"));
        } else if (skip("}")) {
            end_child();
        } else {
            long is_named = skip("="), words[7];
            unused = arena;
            for (int index = 0; index < 7; index++) words[index] = skip("") && *at == '\n' ? 0 : argument();
            long result = raw(words);
            if (is_named) it = result;
            if (is_slow) call(__NR_nanosleep, ((long[]){0, 20000000}));
            report(result);
        }
    }
    call(__NR_exit_group, 0);
}

void start(void) {
    // Nothing is inherited from the test.
    for (long signal = 1; signal <= 64; signal++) call(__NR_rt_sigaction, signal, lasting, 0, 8);
    for (long fd = 3; fd < 1024; fd++) call(__NR_close, fd);
    call(__NR_rt_sigprocmask, 2, lasting, 0, 8), call(__NR_umask, 022);
    long file = call(__NR_open, "script", 0), len;
    for (char *to = script; (len = call(__NR_read, file, to, script + sizeof script - 1 - to)) > 0;) to += len;
    call(__NR_close, file);
    for (; *at; next_line()) {
        if (skip("slow")) is_slow = 1;
        if (!skip("begin")) continue;
        put_digits(line), put(0), text_end = text;
        call(__NR_mkdir, text, 0755), semaphores = call(__NR_semget, 0, 3, 0600);
        int status, id = call(__NR_fork);
        if (id == 0) call(__NR_chdir, text), run_sequence();
        call(__NR_wait4, id, &status), call(__NR_semctl, semaphores, 0, 0);
        put('e'), put_number(status), flush();
    }
    call(__NR_exit_group, 0);
}
