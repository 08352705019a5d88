/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/snapshot/merge.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/test_defects.h"

#define SCRUB_CACHE_WINDOWS 1024u /* a scrub drops the files from the page cache after this many windows */

/* ---- opening ---- */

enum mcomp_status merge_open_base(struct snapshot_reader **base, const char *path, const Differential *reference,
                                  struct err *err)
{
    const char *slash = strrchr(path, '/');
    char *base_path;
    *base = NULL;
    if (asprintf(&base_path, "%.*s%s", slash ? (int)(slash - path) + 1 : 0, path, reference->base_name) < 0)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "not enough memory to read %s", path);
    enum mcomp_status status = reader_open_single(base, base_path, err);
    free(base_path);
    if (status == MCOMP_NOT_FOUND)
        return err_set(err, MCOMP_DATA_LOSS,
                       "%s has only the changes since %s, which is missing: put that file into the same directory",
                       path, reference->base_name);
    if (status != MCOMP_OK)
        return err_wrap(err, status, "the base of %s cannot be used", slash ? slash + 1 : path);
    if (!(*base)->is_differential &&
        ((*base)->trailer.header_crc == reference->base_header_crc32c || DEFECT(MERGE_ACCEPTS_ANY_BASE)))
        return MCOMP_OK;
    snapshot_reader_close(*base);
    *base = NULL;
    return err_set(err, MCOMP_DATA_LOSS,
                   "%s has only the changes since %s, which was replaced by another snapshot: put the original back",
                   path, reference->base_name);
}

enum mcomp_status reader_open_base(struct snapshot_reader *reader, struct err *err)
{
    if (!reader->is_differential)
        return MCOMP_OK;
    reader->merged = malloc(SNAPSHOT_CHUNK_BYTES);
    if (!reader->merged)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "not enough memory to read %s", reader->path);
    enum mcomp_status status = merge_open_base(&reader->base, reader->path, snapshot_reader_differential(reader), err);
    if (reader->base && (reader->base->segment_size != reader->segment_size || reader->base->nodes != reader->nodes))
        return err_set(err, MCOMP_DATA_LOSS, "%s and its base differ in segment_size or nodes", reader->path);
    return status;
}

const Differential *snapshot_reader_differential(const struct snapshot_reader *reader)
{
    return reader_index(reader)->differential;
}

const char *snapshot_reader_failed_base(const struct snapshot_reader *reader)
{
    return reader->has_base_failed ? snapshot_reader_differential(reader)->base_name : NULL;
}

/* ---- finding windows ---- */

/** Records whether an operation on the base has failed, and returns its status. */
static enum mcomp_status record_base_status(struct snapshot_reader *reader, enum mcomp_status status)
{
    reader->has_base_failed = status != MCOMP_OK;
    return status;
}

static uint64_t window_end(const struct snapshot_reader *reader, uint64_t window)
{
    return window + chunk_window_bytes(reader->segment_size, window);
}

/** Finds the next window that has a chunk in either file. If both have one, returns the delta. */
static enum mcomp_status find_in_either(struct snapshot_reader *reader, uint64_t window, struct reader_entry *entry,
                                        bool *found, struct err *err)
{
    struct reader_entry unchanged;
    bool is_in_base;
    reader->has_base_failed = false;
    enum mcomp_status status = reader_find_chunk(reader, window, entry, found, err);
    if (status != MCOMP_OK || !reader->base)
        return status;
    status = record_base_status(reader, reader_find_chunk(reader->base, window, &unchanged, &is_in_base, err));
    if (status == MCOMP_OK && is_in_base && (!*found || unchanged.address < entry->address)) {
        *entry = unchanged;
        *found = entry->is_in_base = true;
    }
    return status;
}

enum mcomp_status reader_find_merged(struct snapshot_reader *reader, uint64_t window, struct reader_entry *entry,
                                     bool *found, struct err *err)
{
    if (window < reader->zero_start || window > reader->zero_end)
        reader->zero_start = reader->zero_end = window;
    for (;;) {
        Chunk delta;
        enum mcomp_status status = find_in_either(reader, reader->zero_end, entry, found, err);
        /* The checksum in the index spares reading the deltas that leave data in their window. */
        if (status != MCOMP_OK || !*found || !reader->base || entry->is_in_base ||
            entry->crc != chunk_zeroing_checksum(entry->address))
            return status;
        status = reader_load_chunk(reader, entry, &delta, err);
        reader->window = UINT64_MAX;
        if (status != MCOMP_OK || delta.window_pages)
            return status;
        reader->zero_end = window_end(reader, entry->address);
    }
}

/* ---- merging ---- */

/** Loads the base's chunk for a window. Sets chunk->pages to 0 if there is none. */
static enum mcomp_status load_base_window(struct snapshot_reader *reader, uint64_t window, Chunk *chunk,
                                          struct err *err)
{
    struct reader_entry entry;
    bool found;
    mcomp__snapshot__v1__chunk__init(chunk);
    enum mcomp_status status = reader_find_chunk(reader->base, window, &entry, &found, err);
    if (status == MCOMP_OK && found && entry.address == window)
        status = reader_load_chunk(reader->base, &entry, chunk, err);
    return record_base_status(reader, status);
}

/** Returns the pages of the merged window. Usually they replace the base's loaded chunk in place. */
static const uint8_t *combine_pages(struct snapshot_reader *reader, const Chunk *delta, uint64_t base_pages)
{
    bool is_in_place = base_pages == delta->window_pages;
    uint8_t *merged = is_in_place ? (uint8_t *)reader->base->window_data : reader->merged;
    for (uint32_t i = 0; i < SNAPSHOT_CHUNK_PAGES; i++) {
        uint8_t *to = merged + chunk_page_offset(DEFECT(MERGE_MISPLACES_PAGES) ? base_pages : delta->window_pages, i);
        if (delta->pages >> i & 1)
            memcpy(to, reader->window_data + chunk_page_offset(delta->pages, i), SNAPSHOT_PAGE_BYTES);
        else if (!is_in_place && (delta->window_pages & base_pages) >> i & 1)
            memcpy(to, reader->base->window_data + chunk_page_offset(base_pages, i), SNAPSHOT_PAGE_BYTES);
    }
    return merged;
}

/** Turns the loaded delta into the merged window, and checks that against the checksum from memory. Marks the delta as
 *  compressed if the base's chunk is. */
static enum mcomp_status apply_delta(struct snapshot_reader *reader, Chunk *delta, struct err *err)
{
    uint64_t unchanged = delta->window_pages & ~delta->pages;
    Chunk base;
    if (!unchanged)
        return MCOMP_OK;
    reader->base->opener.skips_checksum = true;
    enum mcomp_status status = load_base_window(reader, delta->address, &base, err);
    reader->base->opener.skips_checksum = false;
    if (status != MCOMP_OK)
        return status;
    if (base.compression == MCOMP__SNAPSHOT__V1__COMPRESSION__COMPRESSION_ZSTD)
        delta->compression = base.compression;
    reader->window_data = combine_pages(reader, delta, base.pages);
    if (!(unchanged & ~base.pages) &&
        chunk_checksum(delta->address, delta->window_pages, reader->window_data) == delta->window_crc32c)
        return MCOMP_OK;
    if (load_base_window(reader, delta->address, &base, err) != MCOMP_OK) /* its own checksum shows if it is at fault */
        return err->code;
    return err_set(err, MCOMP_DATA_LOSS,
                   "%s and its base together differ from what was in memory (addresses 0x%" PRIx64 " to 0x%" PRIx64
                   " are lost)",
                   reader->path, delta->address, window_end(reader, delta->address) - 1);
}

enum mcomp_status reader_load_merged(struct snapshot_reader *reader, const struct reader_entry *entry, Chunk *stored,
                                     struct err *err)
{
    struct snapshot_reader *file = entry->is_in_base ? reader->base : reader;
    enum mcomp_status status = reader_load_chunk(file, entry, stored, err);
    reader->has_base_failed = status != MCOMP_OK && entry->is_in_base;
    reader->window = UINT64_MAX;
    if (status == MCOMP_OK && stored->is_delta)
        status = apply_delta(reader, stored, err);
    if (status != MCOMP_OK)
        return status;
    reader->window = entry->address;
    reader->window_pages = stored->is_delta ? stored->window_pages : stored->pages;
    reader->window_data = file->window_data;
    return MCOMP_OK;
}

enum mcomp_status reader_pack_merged(struct snapshot_reader *reader, const struct reader_entry *entry, Chunk *chunk,
                                     struct err *err)
{
    enum mcomp_status status = reader_load_merged(reader, entry, chunk, err);
    if (status != MCOMP_OK || !chunk->is_delta)
        return status;
    /* The choice depends only on the two files, so that all copies give the same bytes. */
    bool compress = chunk->compression == MCOMP__SNAPSHOT__V1__COMPRESSION__COMPRESSION_ZSTD;
    struct chunk_builder plain = {0}, *builder = compress ? &reader->packer : &plain;
    if (compress && !builder->zstd && chunk_builder_init(builder, true, err) != MCOMP_OK)
        return err->code;
    chunk_begin(builder, entry->address, compress ? reader->raw : (uint8_t *)reader->window_data);
    if (compress)
        memcpy(chunk_page(builder), reader->window_data,
               (size_t)__builtin_popcountll(reader->window_pages) * SNAPSHOT_PAGE_BYTES);
    reader->window = UINT64_MAX; /* the output may overwrite it */
    builder->pages = reader->window_pages;
    (void)chunk_end(builder, chunk);
    return MCOMP_OK;
}

/* ---- scrubbing ---- */

static void drop_from_cache(const struct snapshot_reader *reader)
{
    (void)posix_fadvise(reader->fd, 0, 0, POSIX_FADV_DONTNEED);
    if (reader->base)
        (void)posix_fadvise(reader->base->fd, 0, 0, POSIX_FADV_DONTNEED);
}

enum mcomp_status snapshot_reader_scrub(struct snapshot_reader *reader, uint64_t *address, struct err *err)
{
    struct reader_entry entry;
    Chunk chunk;
    bool found;
    if (reader->scrubbed++ % SCRUB_CACHE_WINDOWS == 0)
        drop_from_cache(reader);
    enum mcomp_status status = find_in_either(reader, *address, &entry, &found, err);
    if (status != MCOMP_OK || !found) {
        drop_from_cache(reader);
        *address = UINT64_MAX;
        return status;
    }
    *address = window_end(reader, entry.address);
    status = reader_load_merged(reader, &entry, &chunk, err);
    /* The merge has not checked the base's replaced pages, but the base is a snapshot of its own. */
    reader->window = UINT64_MAX;
    if (status == MCOMP_OK && chunk.is_delta)
        status = load_base_window(reader, entry.address, &chunk, err);
    return status;
}
