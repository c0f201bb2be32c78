/*
 * Prints the events of a stream, from the oldest one that the cluster retains. Stream 1 of the bundled key-value store
 * has an event for each change to a key.
 *
 *     cc examples/listen.c -I. -L../../../target/release -lhovercraft_c -Wl,-rpath,"$PWD/../../../target/release" -o listen
 *     ./listen cluster.ron 1 /app/
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "hovercraft.h"

int main(int argc, char **argv) {
    if (argc != 4) {
        fprintf(stderr, "usage: listen CLUSTER.RON STREAM PREFIX\n");
        return 2;
    }
    hovercraft_subscription subscription = {.stream = strtoull(argv[2], NULL, 10),
                                            .start = HOVERCRAFT_START_OLDEST,
                                            .key = argv[3],
                                            .key_length = strlen(argv[3])};
    hovercraft_listener *listener;
    char why[512];
    if (hovercraft_listen(argv[1], &subscription, NULL, 0, &listener, why, sizeof why) != HOVERCRAFT_OK) {
        fprintf(stderr, "listen: %s\n", why);
        return 1;
    }
    for (;;) {
        hovercraft_notification next;
        hovercraft_status status = hovercraft_listener_next(listener, 1000, &next);
        if (status == HOVERCRAFT_OK && next.kind == HOVERCRAFT_EVENT) {
            printf("%.*s: %zu bytes at index %" PRIu64 "\n", (int)next.key_length, (const char *)next.key, next.length,
                   next.index);
            fflush(stdout);
        } else if (status == HOVERCRAFT_OK && next.kind == HOVERCRAFT_GAP) {
            fprintf(stderr, "listen: missed %" PRIu64 " events\n", next.missed);
        } else if (status != HOVERCRAFT_OK && status != HOVERCRAFT_TIMEOUT) {
            fprintf(stderr, "listen: %s\n", hovercraft_listener_error(listener));
            if (status != HOVERCRAFT_UNAVAILABLE) {
                hovercraft_listener_close(listener);
                return 1;
            }
        }
    }
}
