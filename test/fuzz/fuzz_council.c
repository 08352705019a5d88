/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes council messages, tables and log entries. Nothing may crash, and accepted input must survive a round trip. The
 * first byte selects the kind of input: entries, a table, or messages to a member, each prefixed by a 1-byte sender and
 * a 2-byte length. */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/le.h"
#include "base/log.h"
#include "server/council/raft/engine.h"
#include "core/council/table.h"
#include "lib/run_id.h"

#define NODES 3u
#define PREFIX_BYTES 3u

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

/* ---- the table ---- */

static void check_table(const struct council_table *table)
{
    uint8_t bytes[2][COUNCIL_TABLE_BYTES_MAX];
    struct council_table again;
    size_t count = council_table_bytes(table);
    MC_ASSERT(count <= sizeof bytes[0] && council_table_open(&again, NODES));
    council_table_encode(table, bytes[0]);
    MC_ASSERT(council_table_decode(&again, bytes[0], count));
    council_table_encode(&again, bytes[1]);
    MC_ASSERT(memcmp(bytes[0], bytes[1], count) == 0);
    council_table_close(&again);
}

static void fuzz_entries(const uint8_t *bytes, size_t count)
{
    struct council_table table;
    struct council_entry entry;
    uint8_t again[COUNCIL_ENTRY_BYTES];
    MC_ASSERT(council_table_open(&table, NODES));
    for (; count >= COUNCIL_ENTRY_BYTES; bytes += COUNCIL_ENTRY_BYTES, count -= COUNCIL_ENTRY_BYTES) {
        if (!council_entry_decode(&entry, bytes, COUNCIL_ENTRY_BYTES))
            continue;
        council_entry_encode(again, &entry);
        MC_ASSERT(memcmp(again, bytes, sizeof again) == 0);
        bool accepted = council_table_accepts(&table, &entry);
        MC_ASSERT(council_table_apply(&table, &entry) == accepted);
        check_table(&table);
    }
    council_table_close(&table);
}

static void fuzz_table(const uint8_t *bytes, size_t count)
{
    struct council_table table;
    MC_ASSERT(council_table_open(&table, NODES));
    if (council_table_decode(&table, bytes, count))
        check_table(&table);
    council_table_close(&table);
}

/* ---- a member ---- */

static void entry_cb(void *arg, const void *bytes, size_t count)
{
    (void)arg;
    (void)bytes;
    (void)count;
}

static bool save_cb(void *arg, void **bytes, size_t *count)
{
    (void)arg;
    *count = 1;
    *bytes = calloc(1, 1);
    return *bytes != NULL;
}

static bool load_cb(void *arg, const void *bytes, size_t count)
{
    (void)arg;
    (void)bytes;
    return count > 0;
}

static void leader_cb(void *arg, uint32_t node)
{
    (void)arg;
    (void)node;
}

static void send_cb(void *arg, uint32_t node, struct outgoing *out)
{
    (void)arg;
    (void)node;
    free(out);
}

/** The member always gets the same identity, because incoming messages refer to it. */
static void fuzz_messages(const uint8_t *bytes, size_t count)
{
    static struct config config = {.grid = "fuzz", .nodes = NODES};
    char folder[64], file[96];
    struct err err;
    snprintf(folder, sizeof folder, "/dev/shm/mcomp-fuzz-%u", test_run_id());
    const struct consensus_options options = {.config = &config,
                                              .self = 0,
                                              .directory = folder,
                                              .entry = entry_cb,
                                              .save = save_cb,
                                              .load = load_cb,
                                              .leader = leader_cb};
    struct engine engine = {.options = &options, .send = send_cb, .store = {.directory_fd = -1, .fd = -1}};
    MC_ASSERT(engine_open(&engine, &err) == MCOMP_OK);
    engine.store.id = 1;
    engine_start(&engine);
    while (engine.running && count >= PREFIX_BYTES) {
        size_t length = bytes[1] | (size_t)bytes[2] << 8;
        uint32_t node = 1 + bytes[0] % (NODES - 1);
        struct message_in in;
        bytes += PREFIX_BYTES;
        count -= PREFIX_BYTES;
        length = length < count ? length : count;
        if (!raft_message_decode(&in, 1, bytes, length))
            break;
        if (in.is_empty)
            message_free(&in);
        else
            engine_receive(&engine, node, node + 1, &in);
        bytes += length;
        count -= length;
    }
    engine_stop(&engine);
    snprintf(file, sizeof file, "%s/log", folder);
    (void)unlink(file);
    snprintf(file, sizeof file, "%s/watermark", folder);
    (void)unlink(file);
    (void)rmdir(folder);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    static void (*const targets[])(const uint8_t *, size_t) = {fuzz_entries, fuzz_table, fuzz_messages};
    if (count > 0)
        targets[bytes[0] % 3](bytes + 1, count - 1);
    return 0;
}
