/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/entry_sender.h"

#include <stdlib.h>
#include <string.h>

#include "client/structures/open.h"

/* SLOT_RESEND: resend after the dictionary has been reopened or grown. */
enum slot_state { SLOT_FREE, SLOT_SENT, SLOT_RESEND };

struct slot {
    struct entry_sender *sender;
    enum slot_state state;
    uint64_t hash; /* Hash of the key. */
    uint64_t number;
    struct mcomp_dict_entry entry; /* Its key and value point into `bytes`. */
    char *bytes;                   /* Owned. */
    size_t capacity;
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
    bool removes = slot->entry.value.type == MCOMP_VALUE_NONE;
    slot->state = completion->status == MCOMP_ABORTED ? SLOT_RESEND : SLOT_FREE;
    if (completion->status == MCOMP_OK)
        ++*(removes ? &sender->stats.removed : &sender->stats.stored);
    else if (completion->status == MCOMP_ALREADY_EXISTS)
        sender->stats.skipped++;
    else if (completion->status != MCOMP_ABORTED && !(removes && completion->status == MCOMP_NOT_FOUND))
        record_failure(sender, slot->number, completion->error);
}

static void send_slot(struct slot *slot)
{
    struct entry_sender *sender = slot->sender;
    const struct mcomp_dict_entry *entry = &slot->entry;
    struct mcomp_error error;
    slot->state = SLOT_SENT;
    enum mcomp_status status = entry->value.type == MCOMP_VALUE_NONE
                                   ? mcomp_queue_dict_remove(sender->queue, sender->dict, entry->key, entry->key_bytes,
                                                             NULL, sender->timeout_ms, on_response, slot, &error)
                                   : mcomp_queue_dict_put(sender->queue, sender->dict, entry->key, entry->key_bytes,
                                                          entry->value, entry->left_ms, sender->condition, NULL,
                                                          sender->timeout_ms, on_response, slot, &error);
    if (status == MCOMP_OK)
        return;
    slot->state = SLOT_FREE;
    record_failure(sender, slot->number, &error);
}

/** Resends the updates that were aborted because the dictionary was full or had moved. */
static void resend_aborted(struct entry_sender *sender)
{
    struct mcomp_error error;
    while (mcomp_queue_pending(sender->queue) > 0)
        (void)mcomp_queue_run(sender->queue, -1);
    bool refreshed = mcomp_dict_refresh(sender->dict, sender->timeout_ms, &error) == MCOMP_OK;
    for (struct slot *slot = sender->slots; slot < sender->slots + ENTRY_SENDER_SLOTS; slot++) {
        if (slot->state != SLOT_RESEND)
            continue;
        if (refreshed) {
            send_slot(slot);
        } else {
            slot->state = SLOT_FREE;
            record_failure(sender, slot->number, &error);
        }
    }
}

/** Waits for at least one request to complete, and resends aborted ones. */
static void wait_for_responses(struct entry_sender *sender)
{
    bool again = false;
    (void)mcomp_queue_run(sender->queue, -1);
    for (uint32_t i = 0; i < ENTRY_SENDER_SLOTS && !again; i++)
        again = sender->slots[i].state == SLOT_RESEND;
    if (again)
        resend_aborted(sender);
}

/** Returns a free slot. First waits for any in-flight update with the same key hash, so that the last update to a key
 *  wins. */
static struct slot *find_slot(struct entry_sender *sender, uint64_t hash)
{
    for (;;) {
        struct slot *free_slot = NULL;
        bool same = false;
        for (struct slot *slot = sender->slots; slot < sender->slots + ENTRY_SENDER_SLOTS; slot++) {
            same |= slot->state != SLOT_FREE && slot->hash == hash;
            free_slot = slot->state == SLOT_FREE ? slot : free_slot;
        }
        if (free_slot && !same)
            return free_slot;
        wait_for_responses(sender);
    }
}

static uint64_t hash_key(const char *bytes, size_t count)
{
    uint64_t hash = UINT64_C(0xcbf29ce484222325); /* FNV-1a */
    for (size_t i = 0; i < count; i++)
        hash = (hash ^ (unsigned char)bytes[i]) * UINT64_C(0x100000001b3);
    return hash;
}

bool entry_sender_put(struct entry_sender *sender, const struct mcomp_dict_entry *entry, uint64_t number)
{
    uint64_t hash = hash_key(entry->key, entry->key_bytes);
    struct slot *slot = find_slot(sender, hash);
    size_t bytes = entry->key_bytes + entry->value.bytes;
    if (bytes > slot->capacity || !slot->bytes) {
        free(slot->bytes);
        slot->capacity = 2 * bytes + 64;
        slot->bytes = malloc(slot->capacity);
    }
    if (!slot->bytes)
        return false;
    memcpy(slot->bytes, entry->key, entry->key_bytes);
    if (entry->value.bytes > 0)
        memcpy(slot->bytes + entry->key_bytes, entry->value.data, entry->value.bytes);
    slot->sender = sender;
    slot->hash = hash;
    slot->number = number;
    slot->entry = *entry;
    slot->entry.key = slot->bytes;
    slot->entry.value.data = slot->bytes + entry->key_bytes;
    send_slot(slot);
    return true;
}

void entry_sender_finish(struct entry_sender *sender)
{
    while (mcomp_queue_pending(sender->queue) > 0)
        wait_for_responses(sender);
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
    dict_allow_malformed(dict);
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
    for (uint32_t i = 0; i < ENTRY_SENDER_SLOTS; i++)
        free(sender->slots[i].bytes);
    free(sender);
}
