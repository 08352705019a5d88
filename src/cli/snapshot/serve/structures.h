/* SPDX-License-Identifier: Apache-2.0 */
/** Reads dictionaries, job queues and event logs from a snapshot. A snapshot never changes, so no locking or retries
 *  are needed. */
#ifndef CLI_SNAPSHOT_SERVE_STRUCTURES_H
#define CLI_SNAPSHOT_SERVE_STRUCTURES_H

#include "core/structures/dict.h"
#include "net/wire/wire.h"
#include "storage/snapshot/file.h"

/** The snapshot to read from. Result messages are allocated in the arena. */
struct snapshot_view {
    /* Reads bytes of the grid. */
    enum mcomp_status (*read)(void *source, uint64_t address, uint64_t length, void *bytes, struct err *err);
    void *source;
    struct arena *arena;
    uint64_t now_us; /* Time of the snapshot. Entries that had not expired by then are visible. */
    struct err *err;
};

/** The `read` function for a source that is a struct snapshot_reader. */
enum mcomp_status snapshot_view_read(void *reader, uint64_t address, uint64_t length, void *bytes, struct err *err);

/** These functions answer the request of the same name. On failure they return false and set `err` to NOT_FOUND,
 *  FAILED_PRECONDITION, DATA_LOSS, INVALID_ARGUMENT, OUT_OF_RANGE or RESOURCE_EXHAUSTED. */
MUST_CHECK bool snapshot_view_open_part(const struct snapshot_view *view, const Mcomp__V1__OpenPart *open,
                                        Mcomp__V1__OpenPartResult *result);
MUST_CHECK bool snapshot_view_dict_get(const struct snapshot_view *view, const Mcomp__V1__DictGet *get,
                                       Mcomp__V1__DictGetResult *result);
MUST_CHECK bool snapshot_view_dict_get_many(const struct snapshot_view *view, const Mcomp__V1__DictGetMany *get,
                                            Mcomp__V1__DictGetManyResult *result);
MUST_CHECK bool snapshot_view_dict_peek(const struct snapshot_view *view, const Mcomp__V1__DictPeek *peek,
                                        Mcomp__V1__Allowance *result);
MUST_CHECK bool snapshot_view_dict_scan(const struct snapshot_view *view, const Mcomp__V1__DictScan *scan,
                                        Mcomp__V1__DictScanResult *result);
MUST_CHECK bool snapshot_view_job_scan(const struct snapshot_view *view, const Mcomp__V1__JobScan *scan,
                                       Mcomp__V1__JobScanResult *result);
MUST_CHECK bool snapshot_view_job_get(const struct snapshot_view *view, const Mcomp__V1__JobGet *get,
                                      Mcomp__V1__JobGetResult *result);
MUST_CHECK bool snapshot_view_log_read(const struct snapshot_view *view, const Mcomp__V1__LogRead *read,
                                       Mcomp__V1__LogReadResult *result);

/** Returns an entry's value in *value, assembling a long value from its pieces in the arena. `address` is the start of
 *  the dictionary's region. */
MUST_CHECK bool snapshot_view_value(const struct snapshot_view *view, uint64_t address, const struct dict *dict,
                                    const struct dict_entry *entry, struct dict_value *value);

#endif
