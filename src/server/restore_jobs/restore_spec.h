/* SPDX-License-Identifier: Apache-2.0 */
/** What a restore job is to do, and who may do it. No I/O; all functions are thread-safe. */
#ifndef SERVER_RESTORE_JOBS_RESTORE_SPEC_H
#define SERVER_RESTORE_JOBS_RESTORE_SPEC_H

#include "core/regions/directory.h"
#include "core/structures/table.h"
#include "net/daemon/rights.h"
#include "storage/snapshot/file.h"

#define RESTORE_TABLES_MAX 64u

struct table_name {
    char given[MCOMP_FULL_NAME_BYTES];    /* As the user wrote it, without a prefix. */
    char region[MCOMP_REGION_NAME_BYTES]; /* The stored name of its first region. */
};

/** The fields are those of the protocol's RestoreSpec. */
struct restore_spec {
    char snapshot[SNAPSHOT_NAME_BYTES]; /* A label is prefixed with its user. */
    enum table_weight_type weight_type;
    bool renames, only_new;
    uint32_t timeout_ms;
    uint32_t table_count; /* 0 for the whole grid. */
    struct restore_table {
        struct table_name source, target;
    } tables[];
};

/** Validates a message from a caller with these rights, which are NULL without TLS. On OK the caller frees *spec.
 *  Errors: INVALID_ARGUMENT; PERMISSION_DENIED; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status restore_spec_parse(struct restore_spec **spec, const Mcomp__V1__RestoreSpec *message,
                                                const char *grid, const struct rights *rights, struct err *err);

bool restore_spec_has_label(const struct restore_spec *spec);

/** Checks the rights, which may be NULL. The result does not depend on what exists. Errors: PERMISSION_DENIED. */
MUST_CHECK enum mcomp_status restore_spec_authorize(const struct restore_spec *spec, const struct rights *rights,
                                                    struct err *err);

/** Checks that the table in the region `staged` may replace `target`: neither is suspect, and the quotas allow the
 *  difference. Errors: FAILED_PRECONDITION; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status restore_spec_check_switch(const struct rights *rights,
                                                       const struct region_directory *directory, const char *staged,
                                                       const char *target, struct err *err);

#endif
