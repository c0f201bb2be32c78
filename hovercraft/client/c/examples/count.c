/*
 * Increments a counter (apps/counter) a given number of times, with 64 requests in flight, and then reads it.
 *
 *     cc examples/count.c -I. -L../../../target/release -lhovercraft_c -Wl,-rpath,"$PWD/../../../target/release" -o count
 *     ./count cluster.ron 10000
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "hovercraft.h"

static const char *const ENDS[] = {"done", "failed", "not executed", "unknown"};

int main(int argc, char **argv) {
    if (argc != 3) {
        fprintf(stderr, "usage: count CLUSTER.RON NUMBER\n");
        return 2;
    }
    uint64_t number = strtoull(argv[2], NULL, 10), submitted = 0, ended = 0;
    hovercraft_options options = {.connect_timeout_ms = 30000, .request_timeout_ms = 30000};
    char why[512];
    hovercraft_client *client = hovercraft_connect(argv[1], &options, why, sizeof why);
    if (client == NULL) {
        fprintf(stderr, "count: %s\n", why);
        return 1;
    }
    while (ended < number) {
        while (submitted < number && submitted < ended + 64 &&
               hovercraft_submit(client, HOVERCRAFT_WRITE, "add 1", 5, submitted) == HOVERCRAFT_TAKEN) {
            submitted++;
        }
        hovercraft_outcome outcomes[64];
        size_t count = hovercraft_poll(client, 1000, outcomes, 64);
        for (size_t i = 0; i < count; i++) {
            if (outcomes[i].end != HOVERCRAFT_DONE) {
                fprintf(stderr, "count: request %" PRIu64 ": %s: %s\n", outcomes[i].tag, ENDS[outcomes[i].end],
                        outcomes[i].why != NULL ? outcomes[i].why : "the service reported a failure");
            }
            if (++ended == number / 2) {
                puts("half");
                fflush(stdout);
            }
        }
    }
    hovercraft_outcome value;
    if (hovercraft_call(client, HOVERCRAFT_READ, "read", 4, &value) != HOVERCRAFT_DONE) {
        fprintf(stderr, "count: %s\n", value.why);
        return 1;
    }
    printf("%.*s\n", (int)value.length, (const char *)value.body);
    hovercraft_close(client);
    return 0;
}
