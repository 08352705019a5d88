/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/job_lookup.h"

#include <string.h>

#include "base/minmax.h"
#include "server/structures/long_value/long_value.h"
#include "server/structures/long_value/long_value_block.h"

/** A read of the block of one job or key. */
struct job_read {
    struct long_block_op block; /* First member, so that the callbacks can cast it. */
    uint8_t key[JOBS_KEY_BYTES];
    uint64_t number;
    struct job_copy *copy;
};

static uint64_t journal_position(const struct dict_lookup *lookup)
{
    const struct node *node = lookup->executor->node;
    uint64_t region = lookup->structure->offset;
    if (!node->journal)
        return 0;
    return dict_lookup_journal_position(node->segment, region, region + dict_slot_offset(lookup->slot),
                                        region + dict_block_offset(&lookup->dict, lookup->block));
}

/* ---- jobs ---- */

static const uint8_t *copy_bytes(uint8_t *to, const uint8_t *from, uint32_t bytes)
{
    return bytes > 0 ? memcpy(to, from, bytes) : to;
}

static enum dict_status copy_job(struct long_block_op *block, const uint8_t *bytes)
{
    const struct job_read *read = (struct job_read *)block;
    struct job_copy *copy = read->copy;
    enum dict_status status = jobs_get(&block->lookup.dict, bytes, read->number, &copy->job);
    if (status != DICT_DONE)
        return status;
    if (!jobs_get_details(&block->lookup.dict, bytes, &copy->job, &copy->details))
        return DICT_DAMAGED;
    copy->job.value.data = copy_bytes(copy->value, copy->job.value.data, copy->job.value.bytes);
    copy->details.key = copy_bytes(copy->key, copy->details.key, copy->details.key_bytes);
    copy->details.error = copy_bytes(copy->error, copy->details.error, copy->details.error_bytes);
    return DICT_DONE;
}

enum segment_outcome job_lookup_by_number(const struct executor *executor, const struct structure_ref *structure,
                                          uint64_t number, struct job_copy *copy, struct err *err)
{
    struct job_read read;
    long_block_init(&read.block, executor, structure, NULL, err);
    jobs_encode_key(number, read.key);
    read.number = number;
    read.copy = copy;
    read.block.lookup.key = read.key;
    read.block.lookup.key_bytes = sizeof read.key;
    read.block.operate = copy_job;
    enum segment_outcome outcome = long_block_execute(&read.block);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (read.block.status != DICT_DONE)
        copy->job = (struct job){0};
    copy->position = journal_position(&read.block.lookup);
    return SEGMENT_DONE;
}

enum segment_outcome job_lookup_long_value(const struct executor *executor, const struct structure_ref *structure,
                                           const struct dict *dict, struct job *job, struct err *err)
{
    const struct dict_long_ref ref = long_value_ref(&job->value);
    uint8_t key[JOBS_KEY_BYTES];
    struct job_copy again;
    bool is_complete;
    if (long_value_check(executor->node, &ref, err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    uint8_t *bytes = arena_alloc(executor->arena, ref.bytes);
    if (!bytes) {
        (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
        return SEGMENT_UNDONE;
    }
    jobs_encode_key(job->number, key);
    enum segment_outcome outcome =
        long_value_read(executor, structure, dict, dict_hash(dict, key, sizeof key), &ref, bytes, &is_complete, err);
    job->value = (struct dict_value){(enum dict_type)(job->value.type & ~DICT_LONG), ref.bytes, bytes};
    if (outcome != SEGMENT_DONE || is_complete)
        return outcome;
    outcome = job_lookup_by_number(executor, structure, job->number, &again, err);
    job->number = 0;
    if (outcome != SEGMENT_DONE || again.job.number == 0)
        return outcome;
    long_value_set_missing(err); /* A job's value never changes, so its pieces must exist as long as the job does. */
    return SEGMENT_UNDONE;
}

/* ---- keys ---- */

static enum dict_status read_key_record(struct long_block_op *block, const uint8_t *bytes)
{
    struct job_key_record record;
    enum dict_status status =
        job_key_get(&block->lookup.dict, bytes, block->lookup.key, block->lookup.key_bytes, &record);
    ((struct job_read *)block)->number = record.header.job;
    return status;
}

static enum segment_outcome read_key(const struct executor *executor, const struct structure_ref *structure,
                                     const uint8_t *key, uint32_t key_bytes, struct job_read *read, struct err *err)
{
    long_block_init(&read->block, executor, structure, NULL, err);
    read->block.lookup.key = key;
    read->block.lookup.key_bytes = key_bytes;
    read->block.operate = read_key_record;
    read->number = 0;
    return long_block_execute(&read->block);
}

enum segment_outcome job_lookup_key(const struct executor *executor, const struct structure_ref *structure,
                                    const uint8_t *key, uint32_t key_bytes, uint64_t *number, struct err *err)
{
    struct job_read read;
    enum segment_outcome outcome = read_key(executor, structure, key, key_bytes, &read, err);
    *number = read.number;
    return outcome;
}

enum segment_outcome job_lookup_by_key(const struct executor *executor, const struct structure_ref *structure,
                                       const uint8_t *key, uint32_t key_bytes, struct job_copy *copy, struct err *err)
{
    struct job_read read;
    copy->job = (struct job){0};
    copy->position = 0;
    /* A missing job proves nothing until the record is read again: a newer job may have got the key between the two
     * reads. */
    for (uint64_t missing = 0;; missing = read.number) {
        enum segment_outcome outcome = read_key(executor, structure, key, key_bytes, &read, err);
        bool is_absent = read.number == 0 || read.number == missing;
        if (outcome == SEGMENT_DONE && !is_absent)
            outcome = job_lookup_by_number(executor, structure, read.number, copy, err);
        if (outcome != SEGMENT_DONE)
            return outcome;
        uint64_t position = journal_position(&read.block.lookup);
        copy->position = MAX(position, copy->position);
        if (is_absent || copy->job.number != 0)
            return SEGMENT_DONE;
    }
}
