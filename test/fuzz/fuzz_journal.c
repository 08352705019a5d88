/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes a journal file. It must be read to its end or rejected with a reason, and must then be writable. Input: the
 * header's base (page, previous checksum), then 7 bytes per block: page, length in pages, record bytes (2), flags,
 * position in units of 8 bytes, and link to the previous block. All blocks get a valid checksum; otherwise only the
 * checksum test would be exercised. */
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "lib/run_id.h"
#include "storage/journal/format.h"
#include "storage/journal/journal.h"

#define PAGES 40u
#define ID 77u
#define BLOCK_BYTES 7u
#define NAME "x" JOURNAL_SUFFIX

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

static _Alignas(4096) uint8_t file[PAGES * JOURNAL_PAGE];

static uint32_t checksum(const void *from, size_t bytes)
{
    return crc32c(0, (const uint8_t *)from + JOURNAL_CHECKED_FROM, bytes - JOURNAL_CHECKED_FROM);
}

/* Writes the block that the input describes into the file. Returns its checksum. */
static uint32_t put_block(const uint8_t *at, uint32_t before)
{
    uint32_t page = 2 + at[0] % (PAGES - 2), length = at[1] % 8 * JOURNAL_PAGE;
    struct journal_block_header *block = (void *)(file + (size_t)page * JOURNAL_PAGE);
    *block = (struct journal_block_header){.magic = JOURNAL_BLOCK_MAGIC,
                                           .previous_checksum = at[6] == 0   ? before
                                                                : at[6] == 1 ? 0
                                                                             : at[6],
                                           .length = length,
                                           .bytes = at[2] | (uint32_t)at[3] << 8,
                                           .flags = at[4] % 16,
                                           .id = ID,
                                           .position = at[5] * 8u,
                                           .durable_position = at[6] > 200 ? at[6] : 0};
    if (length >= JOURNAL_PAGE && length <= (PAGES - page) * JOURNAL_PAGE)
        block->checksum = checksum(block, length);
    return block->checksum;
}

static void make_file(const char *folder, const uint8_t *bytes, size_t count)
{
    char path[96];
    struct journal_header *header = (void *)file;
    uint32_t before = 0;
    memset(file, 0, sizeof file);
    if (count >= 2)
        *header = (struct journal_header){.magic = JOURNAL_HEADER_MAGIC,
                                          .format = JOURNAL_FORMAT,
                                          .id = ID,
                                          .base_previous_checksum = bytes[1],
                                          .base_offset = bytes[0] % PAGES * (uint64_t)JOURNAL_PAGE};
    header->checksum = checksum(header, sizeof *header);
    for (size_t at = 2; at + BLOCK_BYTES <= count; at += BLOCK_BYTES)
        before = put_block(bytes + at, before);
    snprintf(path, sizeof path, "%s/%s", folder, NAME);
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    MC_ASSERT(fd >= 0 && write(fd, file, sizeof file) == (ssize_t)sizeof file && close(fd) == 0);
}

static void exercise_journal(struct journal *journal)
{
    static const uint8_t records[5000];
    struct journal_info info = *journal_get_info(journal);
    struct journal_block block;
    struct err err;
    bool end = false;
    enum mcomp_status code = MCOMP_OK;
    for (unsigned i = 0; code == MCOMP_OK && !end; i++) {
        MC_ASSERT(i <= PAGES);
        code = journal_read(journal, &block, &end, &err);
        if (code == MCOMP_OK && !end)
            (void)crc32c(0, block.records, block.bytes); /* checks that every byte is readable */
    }
    MC_ASSERT(code == MCOMP_OK || code == MCOMP_DATA_LOSS || code == MCOMP_UNIMPLEMENTED);
    if (code != MCOMP_OK)
        return;
    for (unsigned i = 0; i < 2 * PAGES && code == MCOMP_OK; i++)
        code = journal_append(journal, 0, records, sizeof records, &err);
    MC_ASSERT(code == MCOMP_RESOURCE_EXHAUSTED && journal_sync(journal, &err) == MCOMP_OK);
    info.base = *journal_next_location(journal);
    info.base_end = info.base.position;
    MC_ASSERT(journal_write_info(journal, &info, &err) == MCOMP_OK);
    MC_ASSERT(journal_append(journal, 0, records, sizeof records, &err) == MCOMP_OK);
    /* The new base has freed all earlier blocks, so writing can resume only after a later one. */
    MC_ASSERT(journal_sync(journal, &err) == MCOMP_OK);
    MC_ASSERT(journal_append(journal, 0, records, sizeof records, &err) == MCOMP_OK);
    MC_ASSERT(journal_resume(journal, journal_synced_offset(journal), &err) == MCOMP_OK);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    char folder[64];
    struct journal *journal;
    struct err err;
    snprintf(folder, sizeof folder, "/dev/shm/mcomp-fuzz-%u", test_run_id());
    MC_ASSERT(access(folder, F_OK) == 0 || mkdir(folder, 0700) == 0);
    make_file(folder, bytes, count);
    if (journal_open(&journal, folder, NAME, &err) == MCOMP_OK)
        exercise_journal(journal);
    else
        MC_ASSERT(err.text[0]);
    journal_close(journal);
    MC_ASSERT(journal_remove(folder, NAME, &err) == MCOMP_OK && rmdir(folder) == 0);
    return 0;
}
