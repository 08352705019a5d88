/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/backup_compare.h"

#include "storage/segment/changes/changes.h"

/** Applies the message's records from offset `from` up to `to`. */
static enum mcomp_status apply_part(struct segment *segment, const Mcomp__Copies__V1__Records *message, uint64_t from,
                                    uint64_t to, struct err *err)
{
    if (from == to)
        return MCOMP_OK;
    return segment_apply(segment, message->reign, message->first + from, message->records.data + from, to - from, err);
}

enum mcomp_status backup_apply_and_compare(struct segment *segment, const Mcomp__Copies__V1__Records *message,
                                           struct backup_mismatches *mismatches, struct err *err)
{
    uint64_t done = 0;
    for (size_t i = 0; i < message->n_checksums; i++) {
        const Mcomp__Copies__V1__Checksum *from = message->checksums[i];
        if (i >= COMPARER_BATCH || from->offset < done || from->offset > message->records.len ||
            from->offset % 8 != 0 || from->stripe >= segment_stripe_count(segment) || from->key == 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "a checksum in the primary's message is malformed");
        enum mcomp_status code = segment_compare_prepare(segment, err);
        if (code == MCOMP_OK)
            code = apply_part(segment, message, done, from->offset, err);
        if (code != MCOMP_OK)
            return code;
        done = from->offset;
        const struct data_checksum checksum = {
            .stripe = from->stripe, .key = from->key, .low = from->low, .high = from->high};
        if (!segment_stripe_matches(segment, &checksum))
            mismatches->stripe[mismatches->count++] = from->stripe;
    }
    return apply_part(segment, message, done, message->records.len, err);
}
