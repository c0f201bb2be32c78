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
 *     "read_index"   "1" for linearizable reads without a log entry, or "0" (the default). Such a read can overtake the
 *                    client's writes in flight. It cannot be combined with "ordered" or "keep_alive".
 *     "prefer_read_index"   "1" to use such reads only while they can overtake no write of the client, or "0" (the
 *                           default). It works with "keep_alive", and has no effect with "ordered".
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

/* The version of the library, such as "0.3.0". */
const char *hovercraft_version(void);

/* Waits up to two seconds for requests in flight, closes the session and frees the client. NULL is ignored. */
void hovercraft_close(hovercraft_client *client);

/* Sends a request and waits for its outcome. Blocks for at most request_timeout_ms. */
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
 * Sets the timeout of the requests that hovercraft_submit and hovercraft_submit_stale_read take from now on. It may be
 * shorter or longer than request_timeout_ms. 0 restores that default.
 */
void hovercraft_set_submit_timeout(hovercraft_client *client, uint32_t timeout_ms);

/*
 * Gives up the requests in flight that have this tag, and returns how many there were. They are not sent again.
 * hovercraft_poll then returns their outcomes: HOVERCRAFT_NOT_EXECUTED for a request that was never sent, and otherwise
 * HOVERCRAFT_UNKNOWN. The search takes time in proportion to the number of requests in flight.
 */
size_t hovercraft_cancel(hovercraft_client *client, uint64_t tag);

/*
 * Sends submitted requests, reads replies, and waits up to `timeout_ms` for an outcome. Stores up to `max` outcomes
 * and returns their number. The next call returns any that did not fit. Without a request in flight, it also returns
 * when a session opens.
 */
size_t hovercraft_poll(hovercraft_client *client, uint32_t timeout_ms, hovercraft_outcome *outcomes, size_t max);

/* For an external event loop: call hovercraft_poll when hovercraft_fd is readable or hovercraft_due_ms has elapsed. */
int hovercraft_fd(const hovercraft_client *client);
uint32_t hovercraft_due_ms(const hovercraft_client *client);

/*
 * Listeners and readers. They connect over TCP to the admin port of a member or an observer, and need no session.
 * Only one thread at a time may use each of them.
 *
 * Their named options are "group", "group_name", "key" and these:
 *
 *     "sources"   admin addresses as "IP:PORT,IP:PORT", in order of preference (default: the group's members)
 *     "connect_timeout_ms"   how long a listener may have no node before it reports HOVERCRAFT_UNAVAILABLE
 *     "request_timeout_ms"   the same for a read
 */

/* Later releases may add errors. */
typedef enum {
    HOVERCRAFT_OK = 0,
    HOVERCRAFT_TIMEOUT = 1,       /* no notification yet, which is not an error */
    HOVERCRAFT_UNAVAILABLE = 2,   /* no node answered in time: another call keeps trying, and loses no event */
    HOVERCRAFT_STREAM_CLOSED = 3, /* the service has closed the stream */
    HOVERCRAFT_OTHER_CLUSTER = 4, /* the position is from before the cluster was bootstrapped again */
    HOVERCRAFT_FORBIDDEN = 5,     /* the client key lacks the right */
    HOVERCRAFT_UNSUPPORTED = 6,   /* the nodes or their service cannot serve the request */
    HOVERCRAFT_INVALID = 7        /* bad arguments or configuration, or the process lacks a resource */
} hovercraft_status;

/*
 * Receives each event of a stream once and in order, or an explicit gap, whichever nodes fail.
 *
 * After fork, parent and child both continue at the position that the listener had. In the child, call
 * hovercraft_listener_next until it returns HOVERCRAFT_TIMEOUT, and only then ask for the new descriptor.
 */
typedef struct hovercraft_listener hovercraft_listener;

/* A position in a stream. Its bytes can be stored, and are the same in all languages and on all machines. */
typedef struct {
    uint8_t bytes[40];
} hovercraft_cursor;

typedef enum {
    HOVERCRAFT_START_NEXT = 0,        /* the next event */
    HOVERCRAFT_START_OLDEST = 1,      /* the oldest event that the stream retains */
    HOVERCRAFT_START_AFTER_INDEX = 2, /* the first event of a log entry after `index` */
    HOVERCRAFT_START_AFTER_CURSOR = 3 /* the event after `cursor` */
} hovercraft_start;

typedef enum {
    HOVERCRAFT_KEY_PREFIX = 0, /* the events whose key begins with `key`, so all events if that is empty */
    HOVERCRAFT_EXACT_KEY = 1   /* the events whose key equals `key` */
} hovercraft_filter;

/* Set unused fields to 0. This struct never grows. */
typedef struct {
    uint64_t stream;
    hovercraft_start start;
    hovercraft_filter filter;
    uint64_t index;
    hovercraft_cursor cursor;
    const void *key; /* only read during hovercraft_listen */
    size_t key_length;
} hovercraft_subscription;

/* Ignore a kind that you do not know. */
typedef enum {
    HOVERCRAFT_EVENT = 0,
    HOVERCRAFT_PROGRESS = 1, /* no event at or below `index` will follow: sent first, and periodically while idle */
    HOVERCRAFT_GAP = 2       /* the stream has dropped events before the listener received them */
} hovercraft_notification_kind;

/* Its pointers are valid until the next hovercraft_listener_next or hovercraft_listener_close. It never grows. */
typedef struct {
    hovercraft_notification_kind kind;
    int is_last;     /* event: 1 if this listener gets no further event of the same log entry */
    uint64_t index;  /* event: the log index of the entry that emitted it. Progress: see above */
    uint64_t number; /* the number of this event, or of the last one before `cursor`, counted from 1 */
    uint64_t missed; /* gap: the number of dropped events, or 0 if that is unknown */
    const uint8_t *key;
    size_t key_length;
    const uint8_t *body;
    size_t length;
    hovercraft_cursor cursor; /* the position after this notification */
} hovercraft_notification;

/*
 * Connects a listener, waits for the first node's answer, and stores the listener in `*listener`. On failure, stores
 * NULL and writes an error message to `why`. `config`, `why` and `size` are as for hovercraft_connect.
 */
hovercraft_status hovercraft_listen(const char *config, const hovercraft_subscription *subscription,
                                    const hovercraft_option *options, size_t count, hovercraft_listener **listener,
                                    char *why, size_t size);

/* Waits up to `timeout_ms` for the next notification. With 0 it does not block. */
hovercraft_status hovercraft_listener_next(hovercraft_listener *listener, uint32_t timeout_ms,
                                           hovercraft_notification *notification);

/* The message of the last error of hovercraft_listener_next. It is valid until the next call of that function. */
const char *hovercraft_listener_error(const hovercraft_listener *listener);

/*
 * For an external event loop: call hovercraft_listener_next when the descriptor is readable or the due time has elapsed.
 * The descriptor stays the same when the listener moves to another node.
 */
int hovercraft_listener_fd(const hovercraft_listener *listener);
uint32_t hovercraft_listener_due_ms(const hovercraft_listener *listener);

/* Frees the listener. NULL is ignored. */
void hovercraft_listener_close(hovercraft_listener *listener);

/* Sends reads that one node answers from its own state. They never go back in time. It may be used after fork. */
typedef struct hovercraft_reader hovercraft_reader;

/* Creates a reader, which connects at its first read. The arguments are as for hovercraft_listen. */
hovercraft_status hovercraft_reader_open(const char *config, const hovercraft_option *options, size_t count,
                                         hovercraft_reader **reader, char *why, size_t size);

/*
 * Answers a read-only request of up to 64 KiB from a state that includes the log up to `index`. After HOVERCRAFT_OK the
 * outcome is HOVERCRAFT_DONE or HOVERCRAFT_FAILED, and its `index` is that of the state. Otherwise its `why` has the
 * error message. Its pointers are valid until the next call on the reader.
 */
hovercraft_status hovercraft_read_at_least(hovercraft_reader *reader, uint64_t index, const void *body, size_t length,
                                           hovercraft_outcome *outcome);

/* Frees the reader. NULL is ignored. */
void hovercraft_reader_close(hovercraft_reader *reader);

#ifdef __cplusplus
}
#endif

#endif
