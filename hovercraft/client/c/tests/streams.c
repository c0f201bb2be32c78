/* Listeners and readers on the key-value store. Usage: streams CLUSTER_FILE */
#define _POSIX_C_SOURCE 200809L
#include <assert.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "hovercraft.h"

_Static_assert(sizeof(hovercraft_subscription) == 80 && offsetof(hovercraft_subscription, cursor) == 24,
               "hovercraft_subscription");
_Static_assert(sizeof(hovercraft_notification) == 104 && offsetof(hovercraft_notification, cursor) == 64,
               "hovercraft_notification");

static const char *config;
static const hovercraft_option PATIENT[] = {{"connect_timeout_ms", "60000"}, {"request_timeout_ms", "60000"}};

/* Sets a key of two bytes to "v", and returns the log index. */
static uint64_t put(hovercraft_client *client, const char *key)
{
    char request[] = {2, 0, 2, key[0], key[1], 0, 0, 0, 1, 'v'};
    hovercraft_outcome outcome;
    assert(hovercraft_call(client, HOVERCRAFT_WRITE, request, sizeof request, &outcome) == HOVERCRAFT_DONE);
    return outcome.index;
}

static hovercraft_listener *listen_to(hovercraft_subscription subscription)
{
    hovercraft_listener *listener;
    assert(hovercraft_listen(config, &subscription, PATIENT, 2, &listener, NULL, 0) == HOVERCRAFT_OK);
    return listener;
}

/* Waits for the next event as an event loop does, and checks its key. */
static hovercraft_notification expect(hovercraft_listener *listener, const char *key)
{
    for (;;) {
        hovercraft_notification next;
        hovercraft_status status = hovercraft_listener_next(listener, 0, &next);
        if (status == HOVERCRAFT_TIMEOUT) {
            struct pollfd readable = {.fd = hovercraft_listener_fd(listener), .events = POLLIN};
            assert(poll(&readable, 1, (int)hovercraft_listener_due_ms(listener)) >= 0);
            continue;
        }
        assert(status == HOVERCRAFT_OK && next.kind != HOVERCRAFT_GAP);
        if (next.kind == HOVERCRAFT_EVENT) {
            assert(next.key_length == 2 && !memcmp(next.key, key, 2) && next.body[next.length - 1] == 'v');
            return next;
        }
    }
}

static void is_invalid(const hovercraft_subscription *subscription, const char *name, const char *value,
                       const char *words)
{
    char why[256] = "";
    hovercraft_option option = {name, value};
    hovercraft_listener *listener;
    assert(hovercraft_listen(config, subscription, &option, 1, &listener, why, sizeof why) == HOVERCRAFT_INVALID);
    fprintf(stderr, "%s\n", why);
    assert(!listener && strstr(why, words));
}

int main(int count, char **arguments)
{
    assert(count == 2);
    config = arguments[1];
    alarm(120);
    hovercraft_subscription all = {.stream = 1};
    is_invalid(NULL, "group", "0", "subscription is NULL");
    is_invalid(&(hovercraft_subscription){.start = 9}, "group", "0", "not a hovercraft_start");
    is_invalid(&(hovercraft_subscription){.key_length = 1}, "group", "0", "key is NULL");
    is_invalid(&all, "sources", "nowhere", "not an IP address");
    is_invalid(&all, "ordered", "1", "only to a client");
    is_invalid(&all, "group_name", "other", "no group is named");
    assert(hovercraft_listener_next(NULL, 0, NULL) == HOVERCRAFT_INVALID);

    hovercraft_client *client = hovercraft_connect_with(config, PATIENT, 2, NULL, 0);
    assert(client && !hovercraft_session_end(client));
    uint64_t first = put(client, "c1");
    hovercraft_listener *prefix = listen_to(
        (hovercraft_subscription){.stream = 1, .start = HOVERCRAFT_START_OLDEST, .key = "c", .key_length = 1});
    put(client, "d1");
    uint64_t last = put(client, "c2");
    hovercraft_notification event = expect(prefix, "c1");
    assert(event.index == first && event.is_last);

    /* Parent and child both continue at the parent's position. */
    pid_t child = fork();
    assert(expect(prefix, "c2").number == event.number + 2);
    if (child == 0) {
        put(client, "c3");
        expect(prefix, "c3");
        hovercraft_listener_close(prefix);
        _exit(0);
    }
    int status;
    assert(waitpid(child, &status, 0) == child && status == 0);
    expect(prefix, "c3");
    hovercraft_listener_close(prefix);

    hovercraft_listener *resumed =
        listen_to((hovercraft_subscription){.stream = 1, .start = HOVERCRAFT_START_AFTER_CURSOR, .cursor = event.cursor});
    expect(resumed, "d1");
    hovercraft_listener_close(resumed);

    hovercraft_listener *one = listen_to((hovercraft_subscription){
        .stream = 1, .start = HOVERCRAFT_START_AFTER_INDEX, .index = first, .filter = HOVERCRAFT_EXACT_KEY, .key = "c2",
        .key_length = 2});
    assert(expect(one, "c2").index == last);
    hovercraft_listener_close(one);

    hovercraft_reader *reader;
    hovercraft_outcome value;
    assert(hovercraft_reader_open(config, PATIENT, 2, &reader, NULL, 0) == HOVERCRAFT_OK);
    assert(hovercraft_read_at_least(reader, last, "\1\0\2c2", 5, &value) == HOVERCRAFT_OK);
    assert(value.end == HOVERCRAFT_DONE && value.index >= last && value.length == 6 && value.body[5] == 'v');
    hovercraft_reader_close(reader);
    hovercraft_close(client);
    return 0;
}
