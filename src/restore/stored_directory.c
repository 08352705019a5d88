/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/stored_directory.h"

#define DEFAULT_DIRECTORY_BYTES ((uint64_t)REGION_SLOTS_DEFAULT * REGION_ENTRY_BYTES + REGION_PAGE_BYTES)

struct directory_reader {
    struct snapshot_reader *reader;
    const struct snapshot_ranges *fetched; /* The addresses of an excerpt, or NULL. */
    struct snapshot_ranges *needed;        /* With `fetched`, records the addresses that were requested. */
};

static enum mcomp_status read_bytes(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    const struct directory_reader *source = self;
    if (source->fetched) {
        snapshot_ranges_add(source->needed, address, address + length);
        if (!snapshot_ranges_contain(source->fetched, address, address + length))
            return err_set(err, MCOMP_OUT_OF_RANGE, "the region directory is not fetched yet");
    }
    return snapshot_reader_read(source->reader, address, length, bytes, err);
}

static enum mcomp_status read_directory(struct directory_reader *reader, struct region_directory *directory,
                                        struct err *err)
{
    const Mcomp__Snapshot__V1__Header *header = snapshot_reader_header(reader->reader);
    const struct region_source source = {.grid_bytes = snapshot_initial_nodes(header) * header->segment_size,
                                         .segment_bytes = header->segment_size,
                                         .atomic_bytes = UINT64_MAX,
                                         .read = read_bytes,
                                         .self = reader};
    const enum mcomp_status status = region_directory_read(directory, &source, err);
    if (status == MCOMP_OK)
        region_directory_index(directory);
    return status;
}

enum mcomp_status stored_directory_read(struct snapshot_reader *reader, struct region_directory *directory,
                                        struct err *err)
{
    return read_directory(&(struct directory_reader){.reader = reader}, directory, err);
}

void stored_directory_add_range(struct snapshot_ranges *ranges, uint64_t initial_bytes)
{
    snapshot_ranges_add(ranges, initial_bytes > DEFAULT_DIRECTORY_BYTES ? initial_bytes - DEFAULT_DIRECTORY_BYTES : 0,
                        initial_bytes);
}

bool stored_directory_extend_ranges(struct snapshot_reader *excerpt, struct snapshot_ranges *ranges,
                                    stored_directory_selector *select, const void *arg)
{
    struct snapshot_ranges needed = {0};
    struct region_directory directory;
    struct err ignored;
    if (read_directory(&(struct directory_reader){excerpt, ranges, &needed}, &directory, &ignored) == MCOMP_OK) {
        select(arg, &directory, &needed);
        region_directory_free(&directory);
    }
    const bool is_missing = !snapshot_ranges_contain_all(ranges, &needed);
    for (size_t i = 0; is_missing && i < needed.count; i++)
        snapshot_ranges_add(ranges, needed.start[i], needed.end[i]);
    return is_missing;
}
