/*
 * libhovercraft_c: a client for services that HovercRaft replicates.
 *
 *     hovercraft_client *client = hovercraft_connect("cluster.ron", NULL, why, sizeof why);
 *     hovercraft_outcome outcome;
 *     hovercraft_call(client, HOVERCRAFT_WRITE, "add 5", 5, &outcome);
 *     hovercraft_close(client);
 *
 * Only one thread at a time may use a client. The pointers in an outcome are valid until the next hovercraft_call,
 * hovercraft_poll or hovercraft_close on the same client.
 */
#ifndef HOVERCRAFT_H
#define HOVERCRAFT_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/*
 * A client with one session. Requests that are in flight at the same time may be executed in any order, unless the
 * client was connected with the option "ordered".
 *
 * After fork, the client opens a new session in the child. Requests that were in flight complete there as
 * HOVERCRAFT_UNKNOWN, and hovercraft_fd returns a different descriptor.
 */
typedef struct hovercraft_client hovercraft_client;

/*
 * A field that is 0 has its default. Pass NULL for all defaults.
 * This struct never grows. Newer options are set with hovercraft_connect_with.
 */
typedef struct {
    uint32_t group;              /* index of the group in cluster.ron, from 0 */
    uint32_t connect_timeout_ms; /* timeout for opening a session (default 5000) */
    uint32_t request_timeout_ms; /* timeout after which the outcome is unknown (default 5000) */
    uint32_t open_max;           /* maximum number of requests in flight (default 4096) */
} hovercraft_options;

typedef enum {
    HOVERCRAFT_WRITE = 0, /* executed by every node */
    HOVERCRAFT_READ = 1   /* read-only, executed by one node */
} hovercraft_kind;

/* Whether a request was executed. */
typedef enum {
    HOVERCRAFT_DONE = 0,         /* executed once, `body` is the reply */
    HOVERCRAFT_FAILED = 1,       /* executed once, the service reported a failure in `body` */
    HOVERCRAFT_NOT_EXECUTED = 2, /* not executed, and never will be */
    HOVERCRAFT_UNKNOWN = 3       /* may have been executed, or may still be */
} hovercraft_end;

typedef struct {
    uint64_t tag;       /* as given to hovercraft_submit */
    hovercraft_end end;
    uint64_t index;     /* log index of the execution, or 0 if unknown or outside the log */
    const uint8_t *body;
    size_t length;
    const char *why;    /* error message if there is no reply, otherwise NULL */
} hovercraft_outcome;

/* Returns 1 if a HOVERCRAFT_UNKNOWN write is known to have been executed and only its reply is lost, otherwise 0. */
int hovercraft_reply_lost(const hovercraft_outcome *outcome);

/*
 * Reads the cluster file `config` and opens a session. On failure, returns NULL and writes an error message to `why`,
 * truncated to `size` bytes. If `config` is NULL, it reads $HOVERCRAFT_CONFIG, or else /etc/hovercraft/cluster.ron.
 */
hovercraft_client *hovercraft_connect(const char *config, const hovercraft_options *options, char *why, size_t size);

/* An option by name. Both strings are only read during the call. */
typedef struct {
    const char *name;
    const char *value;
} hovercraft_option;

/*
 * Like hovercraft_connect, with `count` named options. Later releases add names. An unknown name is an error.
 *
 *     "group", "connect_timeout_ms", "request_timeout_ms", "open_max"   decimal numbers, as in hovercraft_options
 *     "group_name"   the name of the group in the cluster file. It overrides "group".
 *     "key"   the client key: a name from clients.keys in the cluster file, or the path of a key file
 *     "ordered"   "1" for an ordered session, or "0" (the default)
 *     "keep_alive"   "1" for a session that is renewed while idle and never replaced, or "0" (the default)
 *
 * In an ordered session, requests take effect in the order of hovercraft_submit and hovercraft_call. A request that
 * ends as HOVERCRAFT_UNKNOWN is executed before its successor, or never. A read sees all earlier writes of the client
 * and no later one. Stale reads are outside this order, and outcomes may arrive in any order. Connecting fails if the
 * cluster still needs `hovercraft-ctl upgrade`.
 */
hovercraft_client *hovercraft_connect_with(const char *config, const hovercraft_option *options, size_t count, char *why,
                                           size_t size);

/*
 * For a client with the option "keep_alive": NULL while its session is open, and afterwards the reason for its end. The
 * string is valid until hovercraft_close. For any other client the result is always NULL.
 *
 * The library has no thread. It renews the session and detects its end only in hovercraft_poll and hovercraft_call, so
 * poll an idle client at least by hovercraft_due_ms. hovercraft_poll returns early when the session ends. Every later
 * request ends as HOVERCRAFT_NOT_EXECUTED.
 */
const char *hovercraft_session_end(hovercraft_client *client);

/* The version of the library, such as "0.2.0". */
const char *hovercraft_version(void);

/* Waits up to two seconds for requests in flight, closes the session and frees the client. NULL is ignored. */
void hovercraft_close(hovercraft_client *client);

/* Sends a request and waits for its outcome. Blocks for at most twice request_timeout_ms. */
hovercraft_end hovercraft_call(hovercraft_client *client, hovercraft_kind kind, const void *body, size_t length,
                               hovercraft_outcome *outcome);

/* hovercraft_submit queues a request without blocking. The next hovercraft_poll sends it. */
typedef enum {
    HOVERCRAFT_TAKEN = 0,
    HOVERCRAFT_FULL = 1,    /* too many requests in flight: poll, then try again */
    HOVERCRAFT_TOO_LONG = 2 /* longer than the cluster accepts */
} hovercraft_taken;
hovercraft_taken hovercraft_submit(hovercraft_client *client, hovercraft_kind kind, const void *body, size_t length,
                                   uint64_t tag);

/*
 * Like hovercraft_call and hovercraft_submit, for a read that one node answers outside the log. The reply may miss any
 * number of completed writes, including this client's own.
 */
hovercraft_end hovercraft_read_stale(hovercraft_client *client, const void *body, size_t length,
                                     hovercraft_outcome *outcome);
hovercraft_taken hovercraft_submit_stale_read(hovercraft_client *client, const void *body, size_t length, uint64_t tag);

/*
 * Sends submitted requests, reads replies, and waits up to `timeout_ms` for an outcome. Stores up to `max` outcomes
 * and returns their number. The next call returns any that did not fit.
 */
size_t hovercraft_poll(hovercraft_client *client, uint32_t timeout_ms, hovercraft_outcome *outcomes, size_t max);

/* For an external event loop: call hovercraft_poll when hovercraft_fd is readable or hovercraft_due_ms has elapsed. */
int hovercraft_fd(const hovercraft_client *client);
uint32_t hovercraft_due_ms(const hovercraft_client *client);

#ifdef __cplusplus
}
#endif

#endif
