/* SPDX-License-Identifier: Apache-2.0 */
/** Dictionaries, queues and logs as a snapshot has them. Nothing in a file ever changes, so this is simpler than what the server does. */
#ifndef CLI_SNAPSHOT_SERVE_STRUCTURES_H
#define CLI_SNAPSHOT_SERVE_STRUCTURES_H

#include "core/structures/dict.h"
#include "net/wire/wire.h"
#include "storage/snapshot/file.h"

/** Where to look. Results are messages in the arena. */
struct past {
    enum mcomp_status (*read)(void *source, uint64_t address, uint64_t length, void *bytes, struct err *err); /* reads bytes of the grid */
    void *source;
    struct arena *arena;
    uint64_t now_us; /* when the snapshot was taken: what had not ended then is there */
    struct err *err;
};

/** The `read` function for a source that is a struct snapshot_reader. */
enum mcomp_status past_read_snapshot(void *reader, uint64_t address, uint64_t length, void *bytes, struct err *err);

/* False: err says why. Errors: NOT_FOUND, FAILED_PRECONDITION, DATA_LOSS, INVALID_ARGUMENT, OUT_OF_RANGE, RESOURCE_EXHAUSTED. */
MUST_CHECK bool past_open_part(const struct past *past, const Mcomp__V1__OpenPart *open, Mcomp__V1__OpenPartResult *result);
MUST_CHECK bool past_dict_get(const struct past *past, const Mcomp__V1__DictGet *get, Mcomp__V1__DictGetResult *result);
MUST_CHECK bool past_dict_scan(const struct past *past, const Mcomp__V1__DictScan *scan, Mcomp__V1__DictScanResult *result);
MUST_CHECK bool past_job_scan(const struct past *past, const Mcomp__V1__JobScan *scan, Mcomp__V1__JobScanResult *result);
MUST_CHECK bool past_log_read(const struct past *past, const Mcomp__V1__LogRead *read, Mcomp__V1__LogReadResult *result);

/** The value of an entry, also if its bytes are elsewhere in the dictionary, which lies at this address. It is in the arena, or borrowed. */
MUST_CHECK bool past_value(const struct past *past, uint64_t address, const struct dict *dict, const struct dict_entry *entry, struct dict_value *value);

#endif
