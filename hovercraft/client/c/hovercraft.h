/*
 * Calls to a replicated service: libhovercraft_c.
 *
 *     hovercraft_client *client = hovercraft_connect("cluster.ron", NULL, why, sizeof why);
 *     hovercraft_outcome outcome;
 *     hovercraft_call(client, HOVERCRAFT_WRITE, "add 5", 5, &outcome);
 *     hovercraft_close(client);
 *
 * A client is used by one thread at a time. What an outcome points to stays until the next hovercraft_call,
 * hovercraft_poll or hovercraft_close of its client.
 */
#ifndef HOVERCRAFT_H
#define HOVERCRAFT_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/*
 * Requests that are open at the same time may be executed in any order.
 *
 * After fork, a client opens a session of its own in the child. Requests that were open end there as unknown, and
 * hovercraft_fd gives another descriptor.
 */
typedef struct hovercraft_client hovercraft_client;

/* 0 in a field, or NULL for all of it, is the default. This struct never grows: see hovercraft_connect_with. */
typedef struct {
    uint32_t group;              /* place of the group in the file, from 0 */
    uint32_t connect_timeout_ms; /* 5000 */
    uint32_t request_timeout_ms; /* 5000: then the outcome is unknown */
    uint32_t open_max;           /* 4096 requests open at a time, at most */
} hovercraft_options;

typedef enum {
    HOVERCRAFT_WRITE = 0, /* executed by every node */
    HOVERCRAFT_READ = 1   /* changes nothing; executed by one */
} hovercraft_kind;

/* What may be concluded from the end of a request. */
typedef enum {
    HOVERCRAFT_DONE = 0,         /* executed once; `body` is the reply */
    HOVERCRAFT_FAILED = 1,       /* executed once, and the service says that it failed; `body` says more */
    HOVERCRAFT_NOT_EXECUTED = 2, /* not executed, and never will be */
    HOVERCRAFT_UNKNOWN = 3       /* may have been executed, or may yet be */
} hovercraft_end;

typedef struct {
    uint64_t tag;       /* as given to hovercraft_submit */
    hovercraft_end end;
    uint64_t index;     /* place in the log where it was executed; 0 = outside the log, or not known */
    const uint8_t *body;
    size_t length;
    const char *why;    /* in words, when there is no reply; else NULL */
} hovercraft_outcome;

/* 1 if an outcome of HOVERCRAFT_UNKNOWN is known after all: the write was executed, and its reply is lost. Else 0. */
int hovercraft_reply_lost(const hovercraft_outcome *outcome);

/* Opens a session. NULL when that fails: `why`, of `size` bytes, then says why, cut where it is too long. */
hovercraft_client *hovercraft_connect(const char *config, const hovercraft_options *options, char *why, size_t size);

/* An option by name. Both strings are only read during the call. */
typedef struct {
    const char *name;
    const char *value;
} hovercraft_option;

/*
 * As hovercraft_connect, with `count` options by name. Later releases add names. An unknown name is an error.
 *
 *     "group", "connect_timeout_ms", "request_timeout_ms", "open_max"   decimal numbers, as in hovercraft_options
 *     "key"   the client key: a name of clients.keys in the cluster file, or the path of a key file
 */
hovercraft_client *hovercraft_connect_with(const char *config, const hovercraft_option *options, size_t count, char *why,
                                           size_t size);

/* The release of the library, such as "0.2.0". */
const char *hovercraft_version(void);

/* Closes the session, once the open requests have ended or two seconds are over. NULL is let be. */
void hovercraft_close(hovercraft_client *client);

/* Sends a request and waits for its end, at most for twice request_timeout_ms. */
hovercraft_end hovercraft_call(hovercraft_client *client, hovercraft_kind kind, const void *body, size_t length,
                               hovercraft_outcome *outcome);

/* Takes a request, to be sent by the next hovercraft_poll. */
typedef enum {
    HOVERCRAFT_TAKEN = 0,
    HOVERCRAFT_FULL = 1,    /* too many are open: poll, then try again */
    HOVERCRAFT_TOO_LONG = 2 /* longer than the cluster takes */
} hovercraft_taken;
hovercraft_taken hovercraft_submit(hovercraft_client *client, hovercraft_kind kind, const void *body, size_t length,
                                   uint64_t tag);

/*
 * Sends what was submitted, reads what has come, and waits for the end of a request, at most for `timeout_ms`; gives as
 * many outcomes as there are and have room, and their number. What had no room is given by the next call.
 */
size_t hovercraft_poll(hovercraft_client *client, uint32_t timeout_ms, hovercraft_outcome *outcomes, size_t max);

/* For a loop of one's own: call hovercraft_poll when this is readable, and after so many milliseconds at the latest. */
int hovercraft_fd(const hovercraft_client *client);
uint32_t hovercraft_due_ms(const hovercraft_client *client);

#ifdef __cplusplus
}
#endif

#endif
