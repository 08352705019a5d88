/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/saved_table.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "core/regions/directory.h"
#include "server/names/local_directory.h"
#include "server/recovery/state_file.h"

/** The file never leaves its machine, so it has the machine's byte order. */
struct table_file {
    uint64_t checksum; /* The CRC-32C of all further bytes. */
    uint64_t segment_id, attach_count, version;
    uint32_t directory_slots, count;
    struct stored_region {
        uint64_t slot;
        uint8_t entry[REGION_ENTRY_BYTES];
    } region[];
};

static size_t count_file_bytes(size_t regions)
{
    return sizeof(struct table_file) + regions * sizeof(struct stored_region);
}

static uint32_t compute_checksum(const struct table_file *file)
{
    return crc32c(0, (const uint8_t *)file + sizeof file->checksum,
                  count_file_bytes(file->count) - sizeof file->checksum);
}

/** Returns NULL if this node saves no table. */
static const char *format_path(char path[STATE_PATH_BYTES], const struct node *node)
{
    if (node->config->copies > 1 || node_holds_directory(node))
        return NULL;
    return state_file_names_path(path, node->config->state, node->config->grid, node->number);
}

void saved_table_write(const struct node *node, const struct region_listing *listing)
{
    char path[STATE_PATH_BYTES];
    const struct segment_info segment = segment_info(node->segment);
    struct table_file *file = format_path(path, node) ? malloc(count_file_bytes(listing->count)) : NULL;
    if (!file)
        return;
    *file = (struct table_file){.segment_id = segment.id,
                                .attach_count = segment.attach_count,
                                .version = listing->version,
                                .directory_slots = listing->directory_slots,
                                .count = (uint32_t)listing->count};
    for (size_t i = 0; i < listing->count; i++) {
        file->region[i].slot = listing->region[i].entry.slot;
        region_entry_encode(&listing->region[i].entry, file->region[i].entry);
    }
    file->checksum = compute_checksum(file);
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd >= 0) {
        (void)!write(fd, file, count_file_bytes(listing->count));
        close(fd);
    }
    free(file);
}

static bool is_valid(const struct node *node, const struct table_file *file, size_t bytes)
{
    const struct segment_info segment = segment_info(node->segment);
    return bytes >= sizeof *file && bytes == count_file_bytes(file->count) &&
           file->checksum == compute_checksum(file) && file->segment_id == segment.id &&
           file->attach_count + 1 == segment.attach_count && !segment.restoring;
}

static bool decode_listing(const struct node *node, const struct table_file *file, struct region_listing *listing)
{
    const struct region_directory directory = {.grid_bytes = config_grid_bytes(node->config),
                                               .segment_bytes = node->size,
                                               .header.slots = file->directory_slots};
    struct err ignored;
    *listing = (struct region_listing){.version = file->version,
                                       .directory_slots = file->directory_slots,
                                       .region = calloc(file->count + (size_t)1, sizeof *listing->region),
                                       .count = file->count};
    bool is_decoded = listing->region != NULL;
    for (size_t i = 0; is_decoded && i < file->count; i++)
        is_decoded = region_directory_decode_entry(&directory, (uint32_t)file->region[i].slot, file->region[i].entry,
                                                   &listing->region[i].entry, &ignored) == MCOMP_OK;
    if (!is_decoded)
        region_listing_free(listing);
    return is_decoded;
}

bool saved_table_take(const struct node *node, struct region_listing *listing)
{
    char path[STATE_PATH_BYTES];
    int fd = format_path(path, node) ? open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC) : -1;
    if (fd < 0)
        return false;
    struct table_file *file = malloc(count_file_bytes(REGION_SLOTS_MAX));
    ssize_t bytes = file ? read(fd, file, count_file_bytes(REGION_SLOTS_MAX)) : -1;
    close(fd);
    (void)unlink(path);
    bool is_loaded = bytes > 0 && is_valid(node, file, (size_t)bytes) && decode_listing(node, file, listing);
    free(file);
    return is_loaded;
}
