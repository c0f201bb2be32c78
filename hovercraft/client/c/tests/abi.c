/* The released ABI, and options by name. Usage: abi CLUSTER_FILE */
#include <assert.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>

#include "hovercraft.h"

_Static_assert(sizeof(hovercraft_options) == 16 && offsetof(hovercraft_options, connect_timeout_ms) == 4 &&
                   offsetof(hovercraft_options, request_timeout_ms) == 8 && offsetof(hovercraft_options, open_max) == 12,
               "hovercraft_options");
_Static_assert(sizeof(hovercraft_outcome) == 48 && offsetof(hovercraft_outcome, end) == 8 &&
                   offsetof(hovercraft_outcome, index) == 16 && offsetof(hovercraft_outcome, body) == 24 &&
                   offsetof(hovercraft_outcome, length) == 32 && offsetof(hovercraft_outcome, why) == 40,
               "hovercraft_outcome");
_Static_assert(HOVERCRAFT_READ == 1 && HOVERCRAFT_FAILED == 1 && HOVERCRAFT_NOT_EXECUTED == 2 && HOVERCRAFT_UNKNOWN == 3 &&
                   HOVERCRAFT_FULL == 1 && HOVERCRAFT_TOO_LONG == 2,
               "enumerations");

/* A changed signature does not compile, and a missing function does not link. */
hovercraft_client *(*connect_)(const char *, const hovercraft_options *, char *, size_t) = hovercraft_connect;
void (*close_)(hovercraft_client *) = hovercraft_close;
hovercraft_end (*call_)(hovercraft_client *, hovercraft_kind, const void *, size_t, hovercraft_outcome *) = hovercraft_call;
hovercraft_taken (*submit_)(hovercraft_client *, hovercraft_kind, const void *, size_t, uint64_t) = hovercraft_submit;
size_t (*poll_)(hovercraft_client *, uint32_t, hovercraft_outcome *, size_t) = hovercraft_poll;
int (*fd_)(const hovercraft_client *) = hovercraft_fd;
uint32_t (*due_ms_)(const hovercraft_client *) = hovercraft_due_ms;
void (*set_submit_timeout_)(hovercraft_client *, uint32_t) = hovercraft_set_submit_timeout;
size_t (*cancel_)(hovercraft_client *, uint64_t) = hovercraft_cancel;

static void is_refused(const char *config, const char *name, const char *value, const char *words)
{
    char why[256] = "";
    hovercraft_option option = {name, value};
    assert(!hovercraft_connect_with(config, &option, 1, why, sizeof why));
    fprintf(stderr, "%s\n", why);
    assert(strstr(why, words));
}

static void ends_as(hovercraft_client *client, uint64_t tag, hovercraft_end end)
{
    hovercraft_outcome outcome;
    assert(hovercraft_poll(client, 60000, &outcome, 1) == 1 && outcome.tag == tag && outcome.end == end);
}

static void requests_are_cancelled_and_time_out(const char *config)
{
    hovercraft_option options[] = {{"connect_timeout_ms", "60000"}, {"request_timeout_ms", "60000"}};
    hovercraft_client *client = hovercraft_connect_with(config, options, 2, NULL, 0);
    assert(client);
    for (int left = 2; left > 0; left--) {
        assert(hovercraft_submit(client, HOVERCRAFT_WRITE, "add 1", 5, 1) == HOVERCRAFT_TAKEN);
    }
    assert(hovercraft_cancel(client, 2) == 0 && hovercraft_cancel(NULL, 1) == 0);
    assert(hovercraft_cancel(client, 1) == 2 && hovercraft_due_ms(client) == 0);
    ends_as(client, 1, HOVERCRAFT_NOT_EXECUTED);
    ends_as(client, 1, HOVERCRAFT_NOT_EXECUTED);

    /* Only the first request times out before the poll can send it. */
    hovercraft_set_submit_timeout(NULL, 1);
    hovercraft_set_submit_timeout(client, 1);
    assert(hovercraft_submit(client, HOVERCRAFT_WRITE, "add 1", 5, 3) == HOVERCRAFT_TAKEN);
    hovercraft_set_submit_timeout(client, 0);
    assert(hovercraft_submit(client, HOVERCRAFT_WRITE, "add 1", 5, 4) == HOVERCRAFT_TAKEN);
    poll(NULL, 0, 5);
    ends_as(client, 3, HOVERCRAFT_NOT_EXECUTED);
    ends_as(client, 4, HOVERCRAFT_DONE);
    hovercraft_close(client);
}

int main(int count, char **arguments)
{
    assert(count == 2);
    is_refused(arguments[1], "from_the_future", "1", "has no option \"from_the_future\"");
    is_refused(arguments[1], "open_max", "-1", "not a number");
    is_refused(arguments[1], "open_max", NULL, "NULL");
    is_refused(arguments[1], "key", "/no/such.key", "path of a key");
    is_refused(arguments[1], "ordered", "yes", "neither 0 nor 1");

    hovercraft_option options[] = {{"connect_timeout_ms", "60000"}, {"open_max", "1"}};
    hovercraft_client *client = hovercraft_connect_with(arguments[1], options, 2, NULL, 0);
    assert(client);
    assert(hovercraft_submit(client, HOVERCRAFT_WRITE, "add 1", 5, 1) == HOVERCRAFT_TAKEN);
    assert(hovercraft_submit(client, HOVERCRAFT_WRITE, "add 1", 5, 2) == HOVERCRAFT_FULL);
    hovercraft_close(client);

    /* A read of an ordered session sees the write before it, and not the one after it. */
    hovercraft_option ordered[] = {{"connect_timeout_ms", "60000"}, {"request_timeout_ms", "60000"}, {"ordered", "1"}};
    client = hovercraft_connect_with(arguments[1], ordered, 3, NULL, 0);
    assert(client);
    uint64_t indexes[3] = {0};
    assert(hovercraft_submit(client, HOVERCRAFT_WRITE, "add 1", 5, 0) == HOVERCRAFT_TAKEN);
    assert(hovercraft_submit(client, HOVERCRAFT_READ, "read", 4, 1) == HOVERCRAFT_TAKEN);
    assert(hovercraft_submit(client, HOVERCRAFT_WRITE, "add 1", 5, 2) == HOVERCRAFT_TAKEN);
    for (int left = 3; left > 0; left--) {
        hovercraft_outcome outcome;
        assert(hovercraft_poll(client, 60000, &outcome, 1) == 1 && outcome.end == HOVERCRAFT_DONE);
        assert(outcome.tag != 2 || indexes[1] != 0);
        indexes[outcome.tag] = outcome.index;
    }
    assert(indexes[0] < indexes[1] && indexes[1] < indexes[2]);
    hovercraft_close(client);
    requests_are_cancelled_and_time_out(arguments[1]);
    puts(hovercraft_version());
    return 0;
}
