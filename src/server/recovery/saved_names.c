/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/saved_names.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "base/durable_file.h"
#include "base/le.h"
#include "base/minmax.h"
#include "restore/parts.h"
#include "server/recovery/state_file.h"

#define TRAILER_BYTES 16u

static const char *format_path(char path[STATE_PATH_BYTES], const struct config *config)
{
    return state_file_names_path(path, config->state, config->grid, config->nodes - 1);
}

void saved_names_remove(const struct config *config)
{
    char path[STATE_PATH_BYTES];
    if (access(format_path(path, config), F_OK) == 0) /* a hung disk blocks unlink() even without a file */
        (void)unlink(path);
}

enum mcomp_status saved_names_write(const struct config *config, uint64_t segment_id,
                                    const struct region_directory *directory, struct err *err)
{
    char path[STATE_PATH_BYTES];
    /* The unused slots of an enlarged directory are left out. */
    size_t whole = directory->grid_bytes - region_directory_start(directory),
           length = region_directory_bytes(directory->header.used);
    length = length > DIRECTORY_BYTES_MAX ? length : MIN(whole, DIRECTORY_BYTES_MAX);
    uint8_t *encoded = region_directory_encode(directory), *bytes = encoded ? malloc(length + TRAILER_BYTES) : NULL;
    enum mcomp_status code;
    if (bytes) {
        memcpy(bytes, encoded + whole - length, length);
        le64_put(bytes + length, segment_id);
        le64_put(bytes + length + 8, crc32c(0, bytes, length + 8));
        code = durable_file_write(config->state, strrchr(format_path(path, config), '/') + 1, bytes,
                                  length + TRAILER_BYTES, err);
    } else {
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    }
    if (code != MCOMP_OK)
        saved_names_remove(config);
    free(encoded);
    free(bytes);
    return code;
}

/* ---- loading ---- */

struct names_file {
    uint64_t address; /* grid address of the first byte */
    uint8_t bytes[REGION_SLOTS_MAX * REGION_ENTRY_BYTES + REGION_PAGE_BYTES + TRAILER_BYTES];
};

static enum mcomp_status read_bytes(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    const struct names_file *file = self;
    if (address < file->address)
        return err_set(err, MCOMP_DATA_LOSS, "the saved region directory is too short");
    memcpy(bytes, file->bytes + (address - file->address), length);
    return MCOMP_OK;
}

/** Returns true if the file is intact, and belongs to the segment that the node has served last. */
static bool read_file(const struct config *config, struct names_file *file)
{
    char path[STATE_PATH_BYTES];
    struct state_file state;
    struct err ignored;
    FILE *stream = fopen(format_path(path, config), "re");
    if (!stream)
        return false;
    size_t size = fread(file->bytes, 1, sizeof file->bytes, stream), length = size - TRAILER_BYTES;
    fclose(stream);
    file->address = config_grid_bytes(config) - length;
    return size > TRAILER_BYTES && le64_get(file->bytes + length + 8) == crc32c(0, file->bytes, length + 8) &&
           state_file_read(config->state, config->grid, config->nodes - 1, &state, &ignored) == STATE_FILE_VALID &&
           state.segment_id == le64_get(file->bytes + length);
}

static bool has_surviving_memory(const struct region_directory *directory, const struct region_entry *entry,
                                 const bool *lost)
{
    for (uint64_t node = entry->info.address / directory->segment_bytes;
         node < GRID_NODES_MAX && node * directory->segment_bytes < entry_span(entry).to; node++)
        if (!lost[node])
            return true;
    return false;
}

static bool keeps_name(const struct region_directory *directory, const struct region_entry *entry, const bool *lost)
{
    char name[MCOMP_REGION_NAME_BYTES], other_name[MCOMP_REGION_NAME_BYTES];
    /* The memory of a dropped region or of a migration would be zeroed, although it may hold newer data. */
    if (entry->state != REGION_IN_USE || part_is_migration_entry(entry))
        return false;
    if (!part_get_base_name(entry, directory->segment_bytes, name))
        return has_surviving_memory(directory, entry, lost) || entry == region_find_placeholder(directory);
    FOR_EACH_CANDIDATE (i, directory, name) {
        const struct region_entry *other = &directory->entries[i];
        if (has_surviving_memory(directory, other, lost) &&
            part_get_base_name(other, directory->segment_bytes, other_name) && strcmp(name, other_name) == 0)
            return true;
    }
    return false;
}

bool saved_names_load(const struct config *config, const bool *lost, struct region_directory *directory)
{
    struct names_file *file = malloc(sizeof *file);
    const struct region_source source = {.grid_bytes = config_grid_bytes(config),
                                         .segment_bytes = config->segment_size,
                                         .atomic_bytes = UINT64_MAX,
                                         .read = read_bytes,
                                         .self = file};
    struct err ignored;
    bool is_valid = file && read_file(config, file) && region_directory_read(directory, &source, &ignored) == MCOMP_OK;
    free(file);
    if (!is_valid)
        return false;
    region_directory_index(directory);
    for (size_t i = 0; i < directory->count; i++)
        if (!keeps_name(directory, &directory->entries[i], lost))
            directory->entries[i].state = REGION_FREE;
    for (size_t i = directory->count; i-- > 0;)
        if (directory->entries[i].state == REGION_FREE)
            directory->entries[i] = directory->entries[--directory->count];
    region_directory_index(directory);
    directory->header.generation++;
    if (directory->count > 0)
        return true;
    region_directory_free(directory);
    return false;
}
