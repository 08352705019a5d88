/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/entry_sender.h"

#include <stdlib.h>

struct slot {
    struct entry_sender *sender;
    bool is_sent;
    uint64_t hash; /* Hash of the key. */
    uint64_t number;
    bool is_removal;
};

struct entry_sender {
    uint32_t timeout_ms;
    enum mcomp_put_condition condition;
    struct mcomp_dict *dict;   /* Borrowed. */
    struct mcomp_queue *queue; /* Owned. */
    struct entry_sender_stats stats;
    struct slot slots[ENTRY_SENDER_SLOTS];
};

static void record_failure(struct entry_sender *sender, uint64_t number, const struct mcomp_error *error)
{
    sender->stats.failures++;
    if (sender->stats.failed && sender->stats.failed < number)
        return;
    sender->stats.failed = number;
    sender->stats.error = *error;
}

static void on_response(void *arg, const struct mcomp_completion *completion)
{
    struct slot *slot = arg;
    struct entry_sender *sender = slot->sender;
    slot->is_sent = false;
    if (completion->status == MCOMP_OK)
        ++*(slot->is_removal ? &sender->stats.removed : &sender->stats.stored);
    else if (completion->status == MCOMP_ALREADY_EXISTS)
        sender->stats.skipped++;
    else if (!(slot->is_removal && completion->status == MCOMP_NOT_FOUND))
        record_failure(sender, slot->number, completion->error);
}

static void send_slot(struct slot *slot, const struct mcomp_dict_entry *entry)
{
    struct entry_sender *sender = slot->sender;
    struct mcomp_error error;
    enum mcomp_status status = slot->is_removal
                                   ? mcomp_queue_dict_remove(sender->queue, sender->dict, entry->key, entry->key_bytes,
                                                             NULL, sender->timeout_ms, on_response, slot, &error)
                                   : mcomp_queue_dict_put(sender->queue, sender->dict, entry->key, entry->key_bytes,
                                                          entry->value, entry->left_ms, sender->condition, NULL,
                                                          sender->timeout_ms, on_response, slot, &error);
    slot->is_sent = status == MCOMP_OK;
    if (!slot->is_sent)
        record_failure(sender, slot->number, &error);
}

/** Returns a free slot. First waits for any in-flight update with the same key hash, so that the last update to a key
 *  wins. */
static struct slot *find_slot(struct entry_sender *sender, uint64_t hash)
{
    for (;;) {
        struct slot *free_slot = NULL;
        bool same = false;
        for (struct slot *slot = sender->slots; slot < sender->slots + ENTRY_SENDER_SLOTS; slot++) {
            same |= slot->is_sent && slot->hash == hash;
            free_slot = slot->is_sent ? free_slot : slot;
        }
        if (free_slot && !same)
            return free_slot;
        (void)mcomp_queue_run(sender->queue, -1);
    }
}

static uint64_t hash_key(const char *bytes, size_t count)
{
    uint64_t hash = UINT64_C(0xcbf29ce484222325); /* FNV-1a */
    for (size_t i = 0; i < count; i++)
        hash = (hash ^ (unsigned char)bytes[i]) * UINT64_C(0x100000001b3);
    return hash;
}

void entry_sender_put(struct entry_sender *sender, const struct mcomp_dict_entry *entry, uint64_t number)
{
    uint64_t hash = hash_key(entry->key, entry->key_bytes);
    struct slot *slot = find_slot(sender, hash);
    *slot = (struct slot){
        .sender = sender, .hash = hash, .number = number, .is_removal = entry->value.type == MCOMP_VALUE_NONE};
    send_slot(slot, entry);
}

void entry_sender_finish(struct entry_sender *sender)
{
    while (mcomp_queue_pending(sender->queue) > 0)
        (void)mcomp_queue_run(sender->queue, -1);
}

const struct entry_sender_stats *entry_sender_result(const struct entry_sender *sender)
{
    return &sender->stats;
}

enum mcomp_status entry_sender_open(struct entry_sender **out, const struct cli *cli, struct mcomp *grid,
                                    struct mcomp_dict *dict, enum mcomp_put_condition condition,
                                    struct mcomp_error *error)
{
    struct entry_sender *sender = calloc(1, sizeof *sender);
    *out = NULL;
    if (!sender) {
        *error =
            (struct mcomp_error){.status = MCOMP_RESOURCE_EXHAUSTED, .node = MCOMP_NO_NODE, .text = "out of memory"};
        return error->status;
    }
    sender->timeout_ms = cli_timeout_ms(cli);
    sender->condition = condition;
    sender->dict = dict;
    enum mcomp_status status = mcomp_queue_open(grid, &sender->queue, error);
    if (status == MCOMP_OK)
        *out = sender;
    else
        free(sender);
    return status;
}

void entry_sender_close(struct entry_sender *sender)
{
    if (!sender)
        return;
    mcomp_queue_close(sender->queue);
    free(sender);
}
