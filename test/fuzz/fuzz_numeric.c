/* SPDX-License-Identifier: Apache-2.0 */
/** The kernels of Update and Reduce on arbitrary bytes, axes and masks: they stay in bounds, leave the gaps alone, and
 *  give the same results as when they get one element at a time. Input: the bytes of the enum below, then the data. */
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/le.h"
#include "storage/segment/numeric/kernels.h"

#define FUZZ_AXES 3u

enum { OP, TYPE, OPERAND_TYPE, REPEATS, OPERANDS, AXES, MARKS, SHAPE, HEADER_BYTES = SHAPE + 2 * FUZZ_AXES };

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

/** Where the element with some number in C order is. */
struct location {
    uint64_t offset, marked, unmarked;
};

static struct location locate(const struct axes *axes, uint64_t number)
{
    struct location found = {0};
    uint64_t steps[2] = {1, 1};
    for (uint32_t i = axes->count; i-- > 0;) {
        const struct axis *axis = &axes->axis[i];
        uint64_t index = number % axis->count;
        number /= axis->count;
        found.offset += index * axis->stride;
        *(axis->is_marked ? &found.marked : &found.unmarked) += index * steps[axis->is_marked];
        steps[axis->is_marked] *= axis->count;
    }
    return found;
}

static bool is_nan(enum number_type type, const uint8_t *element)
{
    static const uint64_t infinity[NUMBER_TYPE_END] = {[NUMBER_FLOAT32] = 0x7f800000,
                                                       [NUMBER_FLOAT64] = UINT64_C(0x7ff) << 52,
                                                       [NUMBER_FLOAT16] = 0x7c00,
                                                       [NUMBER_BFLOAT16] = 0x7f80};
    uint64_t bits = 0;
    memcpy(&bits, element, number_bytes(type));
    return infinity[type] && (bits & ~(UINT64_C(1) << (8 * number_bytes(type) - 1))) > infinity[type];
}

/* ---- Update ---- */

/** Updates `row` one element at a time. `selected` gets a 1 at the offset of each. */
static uint32_t update_singly(const struct numeric_update *update, uint64_t repeats, uint8_t *row, uint64_t length,
                              uint8_t *selected)
{
    uint64_t size = number_bytes(update->type), operand_size = number_bytes(update->operand_type);
    uint64_t elements = update->axes ? update->axes->elements : length / size;
    const struct txn_item element = {.length = size, .repeats = 1};
    uint32_t exceptions = 0;
    for (uint64_t i = 0; i < elements * repeats; i++) {
        struct location at = update->axes ? locate(update->axes, i) : (struct location){i % elements * size, i, 0};
        const struct numeric_update single = {update->op, update->type, update->operand_type,
                                              .operands =
                                                  update->operands + at.marked * operand_size % update->operand_bytes,
                                              .operand_bytes = operand_size};
        uint8_t result[sizeof(uint64_t)];
        if (update->mask && !(update->mask[i / 8] >> i % 8 & 1))
            continue;
        exceptions |= kernels_update(&single, &element, 1, row + at.offset, 0, result);
        memcpy(row + at.offset, result, size);
        selected[at.offset] = 1;
    }
    return exceptions;
}

/** Puts a row and its progress into the state that a kill leaves while the element at `offset` changes. */
static void interrupt_at(uint64_t offset, uint64_t size, uint8_t *row, const uint8_t *new_row,
                         struct update_progress *progress)
{
    memcpy(row, new_row, offset);
    memcpy(progress->saved, row + offset, size);
    memset(row + offset, 0x55, size);
    progress->window = UINT64_C(1) << 32 | offset;
}

static void check_update(const struct numeric_update *update, uint64_t repeats, const uint8_t *data, uint64_t length)
{
    enum { COPIED, IN_PLACE, RESUMED };
    const struct txn_item row = {.length = length, .repeats = repeats};
    uint8_t *found = malloc(length), *expected = malloc(length), *selected = calloc(length, 1);
    MC_ASSERT(found && expected && selected);
    uint32_t exceptions = update_singly(update, repeats, memcpy(expected, data, length), length, selected);
    const uint8_t *cut = memchr(selected + length * data[0] / 256, 1, length - length * data[0] / 256);
    for (int way = COPIED; way <= (repeats > 1 ? COPIED : cut ? RESUMED : IN_PLACE); way++) {
        struct update_progress progress = {.exceptions = way == RESUMED ? exceptions : 0};
        if (way == COPIED)
            memset(found, 0, length);
        else
            memcpy(found, data, length);
        if (way == RESUMED)
            interrupt_at((uint64_t)(cut - selected), number_bytes(update->type), found, expected, &progress);
        uint32_t raised = way == COPIED ? kernels_update(update, &row, 1, data, 0, found)
                                        : kernels_update_in_place(update, found, length, &progress);
        MC_ASSERT(kernels_can_resume(update, length, &progress));
        for (uint64_t at = 0; at < length; at++) {
            if (selected[at] && is_nan(update->type, found + at) && is_nan(update->type, expected + at))
                at += number_bytes(update->type) - 1;
            else
                MC_ASSERT(found[at] == expected[at]);
        }
        /* Whether a signalling NaN raises an exception depends on the instruction. */
        MC_ASSERT(((raised ^ exceptions) & ~(uint32_t)NUMERIC_INVALID) == 0);
    }
    free(found);
    free(expected);
    free(selected);
}

/* ---- Reduce ---- */

/** Subtracts one element's part from the results of an exact sum, and checks its part in other results. Returns true
 *  if it is the extreme. */
static bool account_for(const struct numeric_reduction *reduction, const uint8_t *element, struct location at,
                        uint8_t *results, uint8_t *part)
{
    struct numeric_reduction single = *reduction;
    uint64_t size = number_bytes(reduction->type), range[] = {1, size};
    uint8_t *result = results + at.marked * sizeof(uint64_t);
    MC_ASSERT(!axes_parse(&single.axes, (const uint8_t *)range, 2, 0, (uint32_t)size));
    (void)kernels_reduce(&single, element, part);
    if (reduction->op == REDUCE_COPY) {
        MC_ASSERT(memcmp(results + at.marked * size, element, size) == 0);
        return true;
    }
    if (reduction->op == REDUCE_ARGMIN || reduction->op == REDUCE_ARGMAX)
        return le64_get(result + reduction->axes.marked_elements * sizeof(uint64_t)) == at.unmarked &&
               (le64_get(part) == le64_get(result) || is_nan(reduction->type, element) || !(le64_get(part) << 1));
    if (reduction->op == REDUCE_MINIMUM || reduction->op == REDUCE_MAXIMUM)
        return le64_get(part) == le64_get(result);
    for (uint64_t i = 0; i < kernels_result_bytes(&single); i += sizeof(uint64_t))
        le64_put(result + i, le64_get(result + i) - le64_get(part + i));
    return true;
}

static void check_reduce(const struct numeric_reduction *reduction, const uint8_t *data)
{
    const struct axes *axes = &reduction->axes;
    uint64_t bytes = kernels_result_bytes(reduction);
    uint8_t *results = malloc(bytes), *part = malloc(bytes + 2 * sizeof(uint64_t));
    bool *is_explained = calloc(axes->marked_elements, sizeof *is_explained);
    MC_ASSERT(results && part && is_explained);
    (void)kernels_reduce(reduction, data, results);
    for (uint64_t i = 0; i < axes->elements; i++) {
        struct location at = locate(axes, i);
        is_explained[at.marked] |= account_for(reduction, data + at.offset, at, results, part);
    }
    for (uint64_t i = 0; i < axes->marked_elements; i++)
        MC_ASSERT(is_explained[i]);
    bool is_exact = reduction->op == REDUCE_NONZERO || reduction->op == REDUCE_HISTOGRAM ||
                    (reduction->op == REDUCE_SUM && number_is_integer(reduction->type));
    for (uint64_t i = 0; is_exact && i < bytes; i++)
        MC_ASSERT(results[i] == 0);
    free(results);
    free(part);
    free(is_explained);
}

/* ---- the input ---- */

/** Derives axes from the header. Returns false if their elements are not within `available` bytes. */
static bool choose_axes(struct axes *axes, const uint8_t *header, uint32_t marks, uint64_t available)
{
    uint64_t words[2 * FUZZ_AXES], size = number_bytes(header[TYPE]), extent = size;
    size_t count = header[AXES] % (FUZZ_AXES + 1);
    for (size_t i = count; i-- > 0;) {
        words[2 * i] = 1 + (uint64_t)header[SHAPE + 2 * i] * header[SHAPE + 2 * i] / 16;
        words[2 * i + 1] = extent + (header[SHAPE + 2 * i + 1] & 1 ? header[SHAPE + 2 * i + 1] : 0);
        extent += (words[2 * i] - 1) * words[2 * i + 1];
    }
    if (count == 0) {
        words[0] = available / size;
        words[1] = size;
    }
    MC_ASSERT(!axes_parse(axes, (const uint8_t *)words, count ? 2 * count : 2, marks % (1u << count), (uint32_t)size));
    return axes->extent <= available;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    if (count < HEADER_BYTES + 2 * sizeof(uint64_t))
        return 0;
    const uint8_t *end = bytes + count; /* all ranges end there, so that the sanitizer sees an overrun */
    uint64_t available = count - HEADER_BYTES, operand_size = number_bytes(bytes[OPERAND_TYPE]);
    uint64_t operands = 1 + (uint64_t)bytes[OPERANDS] * bytes[OPERANDS] % (available / operand_size);
    struct axes axes;
    (void)axes_parse(&axes, bytes + HEADER_BYTES, available / sizeof(uint64_t) % 18, bytes[MARKS], 1);
    if (!choose_axes(&axes, bytes, bytes[MARKS], available))
        return 0;
    bool has_axes = bytes[AXES] % (FUZZ_AXES + 1) > 0;
    uint64_t operand_bytes = (has_axes ? axes.marked_elements : operands) * operand_size;
    struct numeric_update update = {bytes[OP],
                                    bytes[TYPE],
                                    bytes[OPERAND_TYPE],
                                    .operand_bytes = operand_bytes,
                                    .axes = has_axes ? &axes : NULL,
                                    .mask = has_axes && bytes[REPEATS] & 1 ? end - (axes.elements + 7) / 8 : NULL};
    if (kernels_can_update(&update) && operand_bytes <= available) {
        update.operands = end - operand_bytes;
        check_update(&update, has_axes ? 1 : 1 + bytes[REPEATS] % 4, end - axes.extent, axes.extent);
    }

    struct numeric_reduction reduction = {.op = bytes[OP], .type = bytes[TYPE]};
    uint32_t marks = reduction.op == REDUCE_COPY ? UINT8_MAX : reduction.op == REDUCE_HISTOGRAM ? 0 : bytes[MARKS];
    (void)choose_axes(&reduction.axes, bytes, marks, available);
    reduction.operand_count = reduction.op == REDUCE_DOT          ? axes.elements / axes.marked_elements
                              : reduction.op == REDUCE_DEVIATIONS ? axes.marked_elements
                              : reduction.op == REDUCE_HISTOGRAM  ? 2 + bytes[OPERANDS] % 16u
                                                                  : 0;
    if (kernels_can_reduce(reduction.op, reduction.type) && (has_axes || reduction.op != REDUCE_COPY) &&
        reduction.operand_count * sizeof(double) <= available) {
        reduction.operands = end - reduction.operand_count * sizeof(double);
        check_reduce(&reduction, end - axes.extent);
    }
    return 0;
}
