/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/overlay.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"

#define FIRST_CAPACITY 16u

static bool add_patch(struct overlay *overlay, struct patch patch)
{
    if (patch.bytes == 0)
        return false;
    if (overlay->count == overlay->capacity) {
        size_t capacity = overlay->capacity ? 2 * overlay->capacity : FIRST_CAPACITY;
        struct patch *larger = realloc(overlay->patches, capacity * sizeof *larger);
        if (!larger) {
            overlay->out_of_memory = true;
            return false;
        }
        overlay->patches = larger;
        overlay->capacity = capacity;
    }
    overlay->patches[overlay->count++] = patch;
    return true;
}

void overlay_add_zeros(struct overlay *overlay, uint64_t address, uint64_t bytes)
{
    (void)add_patch(overlay, (struct patch){.kind = PATCH_ZEROS, .address = address, .bytes = bytes});
}

void overlay_add_copy(struct overlay *overlay, uint64_t address, uint64_t bytes, uint64_t from)
{
    (void)add_patch(overlay, (struct patch){.kind = PATCH_COPY, .address = address, .bytes = bytes, .from = from});
}

void overlay_add_data(struct overlay *overlay, uint64_t address, uint64_t bytes, const uint8_t *data)
{
    if (!add_patch(overlay, (struct patch){.kind = PATCH_DATA, .address = address, .bytes = bytes}))
        return;
    uint8_t *copy = malloc(bytes);
    if (!copy) {
        overlay->count--;
        overlay->out_of_memory = true;
        return;
    }
    overlay->patches[overlay->count - 1].data = memcpy(copy, data, bytes);
}

void overlay_free(struct overlay *overlay)
{
    for (size_t i = 0; i < overlay->count; i++)
        free(overlay->patches[i].data);
    free(overlay->patches);
    *overlay = (struct overlay){0};
}

static enum mcomp_status apply_patch(const struct patch *patch, const struct region_source *base, uint64_t address,
                                     uint64_t length, uint8_t *bytes, struct err *err)
{
    uint64_t from = MAX(patch->address, address);
    uint64_t to = MIN(patch->address + patch->bytes, address + length);
    if (from >= to)
        return MCOMP_OK;
    uint8_t *target = bytes + (from - address);
    if (patch->kind == PATCH_COPY)
        return base->read(base->self, patch->from + (from - patch->address), target, to - from, err);
    if (patch->kind == PATCH_DATA)
        memcpy(target, patch->data + (from - patch->address), to - from);
    else
        memset(target, 0, to - from);
    return MCOMP_OK;
}

enum mcomp_status overlay_apply(const struct overlay *overlay, const struct region_source *base, uint64_t address,
                                uint64_t length, uint8_t *bytes, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (enum patch_kind kind = PATCH_ZEROS; kind <= PATCH_DATA; kind++)
        for (size_t i = 0; i < overlay->count && status == MCOMP_OK; i++)
            if (overlay->patches[i].kind == kind)
                status = apply_patch(&overlay->patches[i], base, address, length, bytes, err);
    return status;
}

uint64_t overlay_next_range(const struct overlay *overlay, uint64_t address, uint64_t *end)
{
    uint64_t begin = UINT64_MAX;
    *end = UINT64_MAX;
    for (size_t i = 0; i < overlay->count; i++) {
        const struct patch *patch = &overlay->patches[i];
        uint64_t from = patch->address / REGION_PAGE_BYTES * REGION_PAGE_BYTES;
        uint64_t to = (patch->address + patch->bytes + REGION_PAGE_BYTES - 1) / REGION_PAGE_BYTES * REGION_PAGE_BYTES;
        from = MAX(from, address);
        if (from < to && from < begin) {
            begin = from;
            *end = to;
        }
    }
    return begin;
}
