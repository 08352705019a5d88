/* SPDX-License-Identifier: Apache-2.0 */
/** The interface between the load generator and its drivers, each of which sends calls to one kind of server. All
 *  errors end the program. */
#ifndef BENCH_LOAD_H
#define BENCH_LOAD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define CONNECTIONS_MAX 64u
#define DEPTH_MAX 256u
#define KEY_BYTES 16u
#define VALUE_BYTES_MAX 100000u

enum workload { WORKLOAD_CACHE, WORKLOAD_DICTIONARY, WORKLOAD_COUNTERS, WORKLOAD_JOBS };
enum call_kind { CALL_GET, CALL_PUT, CALL_ADD, CALL_PUT_JOB, CALL_TAKE_JOB, CALL_FINISH_JOB };

/** A simulated user, who has at most one call in progress. */
struct caller {
    unsigned number; /* below connections × depth */
    unsigned connection;
    enum call_kind kind;
    char key[KEY_BYTES];
    size_t value_bytes;  /* the length of the value that the call sends, or must receive */
    uint64_t start_ns;   /* when the call was meant to be sent */
    struct caller *next; /* in the list of idle callers */
};

struct driver {
    /** Connects, and stores a descriptor for each connection in `fds`. `port` is ignored by mcomp's driver, which reads
     *  $MCOMP_CONFIG. */
    void (*open)(enum workload workload, unsigned port, unsigned connections, int *fds);
    /** Queues the caller's call. */
    void (*submit)(struct caller *caller);
    /** Sends queued calls. Returns true if it must be called again when the descriptor is writable. */
    bool (*flush)(unsigned connection);
    /** Reads the available responses, and passes each call to load_complete(). */
    void (*receive)(unsigned connection);
    void (*close)(void);
};

extern const struct driver mcomp_driver;
extern const struct driver redis_driver;
extern const struct driver redis_wait_driver; /* a write completes only when the replica has received it */

/** The bytes of all values. */
extern char load_value[VALUE_BYTES_MAX];

/** Reports a successful call. `received_bytes` is the length of the value that a get or take returned. May submit
 *  further calls. */
void load_complete(struct caller *caller, size_t received_bytes);

_Noreturn void load_fail(const char *format, ...) __attribute__((format(printf, 1, 2)));

#endif
