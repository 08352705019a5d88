/* SPDX-License-Identifier: Apache-2.0 */
#include "history.h"

#define MARGIN 4096u /* before the first place and behind the last: for the words of the borders */
#define STRIDE 256u  /* between places */
#define WORD 8u

static enum place_kind kind_of(uint32_t slot)
{
    static const enum place_kind kinds[] = {PLACE_WORD, PLACE_NODE, PLACE_GRID, PLACE_GRID};
    return slot == PLACE_BORDER_SLOT ? PLACE_BORDER : kinds[slot % (sizeof kinds / sizeof kinds[0])];
}

/** Word i of a place: two neighbours; one that crosses the border of a line; one far away, in another stripe; and one there that crosses a border, too. */
static uint64_t offset_of(const struct shape *shape, uint64_t index, uint32_t i)
{
    static const uint32_t at[PLACE_WORDS] = {0, WORD, 60, 128, 188};
    uint64_t half = shape->segment_size / 2, most = (half - shape->long_bytes - 2 * MARGIN) / STRIDE;
    return MARGIN + index % most * STRIDE + at[i] + (i >= 3 ? half : 0);
}

static void lay_out(struct place *place, const struct shape *shape, uint32_t slot, uint64_t index)
{
    *place = (struct place){.number = slot + PLACE_SLOTS * index, .kind = kind_of(slot)};
    uint32_t first = (uint32_t)(index % shape->nodes);
    switch (place->kind) {
    case PLACE_WORD:
        place->words = 1;
        place->address[0] = first * shape->segment_size + offset_of(shape, place->number, (uint32_t)(index % PLACE_WORDS));
        break;
    case PLACE_BORDER:
        place->number = PLACE_BORDER_SLOT + PLACE_SLOTS * (index % (shape->nodes - 1));
        place->words = place->joined = 4;
        for (uint32_t i = 0; i < place->words; i++)
            place->address[i] = (index % (shape->nodes - 1) + 1) * shape->segment_size + (uint64_t)i * WORD - 2 * WORD;
        break;
    default:
        place->words = PLACE_WORDS;
        place->joined = 2;
        for (uint32_t i = 0; i < place->words; i++) {
            uint32_t node = place->kind == PLACE_NODE || i < place->joined ? first : (first + i - 1) % shape->nodes;
            place->address[i] = node * shape->segment_size + offset_of(shape, place->number, i);
        }
    }
}

uint64_t place_long_address(const struct shape *shape, uint64_t address)
{
    return address - address % shape->segment_size + shape->segment_size / 2 - shape->long_bytes;
}

void place_take(struct place *place, const struct shape *shape, struct shared *shared, uint32_t slot)
{
    lay_out(place, shape, slot, atomic_fetch_add(&shared->taken[slot], 1) / PLACE_OPERATIONS);
}

bool place_used(struct place *place, const struct shape *shape, const struct shared *shared, uint64_t i)
{
    for (uint32_t slot = 0; slot < PLACE_SLOTS; slot++) {
        uint64_t used = (atomic_load(&shared->taken[slot]) + PLACE_OPERATIONS - 1) / PLACE_OPERATIONS;
        if (slot == PLACE_BORDER_SLOT && used > shape->nodes - 1)
            used = shape->nodes - 1;
        if (i < used) {
            lay_out(place, shape, slot, i);
            return true;
        }
        i -= used;
    }
    return false;
}
