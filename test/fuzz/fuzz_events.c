/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes an event log whose memory is overwritten between steps. Every step must terminate and stay inside the blocks.
 * Input: a list of 6-byte commands, each with an operation, a block and two 16-bit numbers. */
#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "unit/core/structures/event_log.h"

#define REGION_BYTES (4u * DICT_BLOCK_BYTES) /* one block for the header and three for data */
#define COMMAND_BYTES 6u
#define NOW_MS UINT64_C(1700000000000)
enum { OVERWRITE, OVERWRITE_HEADER, READ }; /* any other command appends */

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

/** Runs the step on a separately allocated block, so that AddressSanitizer catches out-of-bounds access. */
static void read_entries(struct event_log *log, uint64_t number, uint32_t entries)
{
    struct events_range run;
    struct event event;
    uint8_t *block = malloc(DICT_BLOCK_BYTES);
    MC_ASSERT(block);
    memcpy(block, event_log_block(log, events_find_block(&log->dict, number, event_log_read_header, log)),
           DICT_BLOCK_BYTES);
    if (events_select(block, number, entries, 65536, &run)) {
        MC_ASSERT(run.at <= run.end && run.end <= DICT_BLOCK_BYTES);
        const uint8_t *at = block + run.at, *end = block + run.end;
        while (at && at < end)
            at = events_parse_entry(at, end, &event);
    }
    free(block);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    static uint8_t data[EVENTS_VALUE_BYTES_MAX];
    struct event_log log;
    event_log_open(&log, REGION_BYTES, REGION_BYTES);
    for (size_t at = 0; at + COMMAND_BYTES <= count && event_log_reload(&log); at += COMMAND_BYTES) {
        const uint8_t *command = bytes + at;
        uint32_t a = le32_get(command + 2) & 0xffff, b = le32_get(command + 2) >> 16;
        const struct dict_value value = {DICT_DATA, a % (EVENTS_VALUE_BYTES_MAX + 1), data};
        if (command[0] == OVERWRITE)
            memcpy(event_log_block(&log, command[1] % log.dict.blocks) + a % (DICT_BLOCK_BYTES - 1), command + 4, 2);
        else if (command[0] == OVERWRITE_HEADER)
            memcpy(log.bytes + a % (DICT_HEADER_BYTES - 1), command + 4, 2);
        else if (command[0] == READ)
            read_entries(&log, a, 1 + b);
        else
            (void)!event_log_append(&log, &value, NOW_MS + at);
    }
    free(log.bytes);
    return 0;
}
