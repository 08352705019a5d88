/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/saved_table.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "core/regions/directory.h"
#include "server/names/local_directory.h"
#include "storage/segment/object.h"
#include "storage/segment/segment.h"

/** The file has the machine's byte order, like the segment. A primary sends it to its backup as it is. */
struct table_file {
    uint64_t checksum; /* The CRC-32C of all further bytes. */
    uint64_t version;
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

/* ---- the file's bytes ---- */

static const char *format_name(char name[NAME_MAX], const struct segment *segment)
{
    snprintf(name, NAME_MAX, "%s" OBJECT_NAMES, segment_object_name(segment));
    return name;
}

/** Opens the file, and sets *length to its size. Returns -1 on failure, and if it belongs to another user. */
static int open_file(const struct segment *segment, int flags, size_t *length)
{
    char name[NAME_MAX];
    struct stat st;
    int fd = shm_open(format_name(name, segment), flags | O_NONBLOCK | O_CLOEXEC, 0600);
    if (fd < 0)
        return -1;
    if (fstat(fd, &st) != 0 || st.st_uid != geteuid() || (size_t)st.st_size > count_file_bytes(REGION_SLOTS_MAX)) {
        close(fd);
        return -1;
    }
    *length = (size_t)st.st_size;
    return fd;
}

void *saved_table_read_bytes(const struct segment *segment, size_t *length)
{
    int fd = open_file(segment, O_RDONLY, length);
    if (fd < 0)
        return NULL;
    void *bytes = *length ? malloc(*length) : NULL;
    if (bytes && read(fd, bytes, *length) != (ssize_t)*length) {
        free(bytes);
        bytes = NULL;
    }
    close(fd);
    return bytes;
}

void saved_table_remove(struct segment *segment)
{
    char name[NAME_MAX];
    segment_set_names_version(segment, 0);
    (void)shm_unlink(format_name(name, segment));
}

void saved_table_write_bytes(struct segment *segment, uint64_t version, uint64_t offset, const void *bytes,
                             size_t length)
{
    size_t size;
    if (offset == 0)
        saved_table_remove(segment);
    int fd = length ? open_file(segment, offset == 0 ? O_WRONLY | O_CREAT | O_EXCL : O_WRONLY, &size) : -1;
    if (fd < 0)
        return;
    if (size == offset && pwrite(fd, bytes, length, (off_t)offset) == (ssize_t)length)
        segment_set_names_version(segment, version);
    else
        saved_table_remove(segment);
    close(fd);
}

/* ---- listings ---- */

static bool is_saved(const struct segment *segment, const struct region_listing *listing)
{
    size_t length;
    int fd = segment_names_version(segment) == listing->version ? open_file(segment, O_RDONLY, &length) : -1;
    if (fd >= 0)
        close(fd);
    return fd >= 0;
}

void saved_table_update(const struct node *node, const struct region_listing *listing)
{
    if (listing && is_saved(node->segment, listing))
        return;
    if (segment_names_version(node->segment) != 0)
        saved_table_remove(node->segment);
    struct table_file *file = listing && !node_holds_directory(node) ? malloc(count_file_bytes(listing->count)) : NULL;
    if (!file)
        return;
    *file = (struct table_file){
        .version = listing->version, .directory_slots = listing->directory_slots, .count = (uint32_t)listing->count};
    for (size_t i = 0; i < listing->count; i++) {
        file->region[i].slot = listing->region[i].entry.slot;
        region_entry_encode(&listing->region[i].entry, file->region[i].entry);
    }
    file->checksum = compute_checksum(file);
    saved_table_write_bytes(node->segment, listing->version, 0, file, count_file_bytes(listing->count));
    free(file);
}

static bool is_valid(const struct segment *segment, const struct table_file *file, size_t length)
{
    return length >= sizeof *file && length == count_file_bytes(file->count) &&
           file->checksum == compute_checksum(file) && file->version == segment_names_version(segment) &&
           !segment_info(segment).restoring;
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

bool saved_table_load(const struct node *node, struct region_listing *listing)
{
    size_t length;
    struct table_file *file = saved_table_read_bytes(node->segment, &length);
    bool is_loaded = file && is_valid(node->segment, file, length) && decode_listing(node, file, listing);
    free(file);
    return is_loaded;
}
