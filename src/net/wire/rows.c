/* SPDX-License-Identifier: Apache-2.0 */
/** The codec of the requests on arrays: Rows, Update and Reduce. Generated code would copy the data of the first two,
 *  once on the I/O thread and again on the worker. */
#include "base/le.h"
#include "base/minmax.h"
#include "net/wire/txn_fields.h"

#define WORD_BYTES sizeof(uint64_t)
#define TAG_BYTES_MASK WIRE_TAG_BYTES(9)
#define TAG_REDUCE_RESULT (84u << 3 | 2) /* a varint of two bytes */
#define TRAILER_BYTES 2u

static struct wire_blob blob_of(struct field_cursor field)
{
    return (struct wire_blob){(uint64_t)(field.end - field.at), field.at};
}

static struct wire_blob blob_of_words(const uint64_t *words, size_t count)
{
    return (struct wire_blob){count * WORD_BYTES, (const uint8_t *)words};
}

/* ---- Rows ---- */

static const char *check_rows(uint64_t length, uint64_t count, uint64_t data_bytes)
{
    if (count == 0 || count > MULTI_RANGES_MAX)
        return "Rows needs 1 to 1024 addresses: split the request";
    if (length == 0 || length > MESSAGE_BYTES_MAX)
        return "the length of a row must be from 1 to max_message";
    return data_bytes && data_bytes != count * length ? "data must be empty, or have one row for each address" : NULL;
}

/** Completes the request as a Multi. Returns false if out of memory. */
static bool build_rows(struct wire_request *request, uint64_t length, struct wire_blob addresses, struct wire_blob data,
                       struct arena *arena)
{
    const char *problem = check_rows(length, addresses.bytes / WORD_BYTES, data.bytes);
    uint32_t count = problem ? 0 : (uint32_t)(addresses.bytes / WORD_BYTES);
    enum txn_item_kind kind = data.bytes ? TXN_ITEM_WRITE : TXN_ITEM_READ;
    struct wire_txn *txn = txn_create(arena, count, 0);
    if (!txn)
        return false;
    for (uint32_t i = 0; i < count; i++)
        txn->items[i] = (struct txn_item){.address = le64_get(addresses.data + i * WORD_BYTES),
                                          .length = length,
                                          .data = data.bytes ? data.data + i * length : NULL,
                                          .kind = kind};
    txn->item_count = txn->of_kind[kind] = count;
    txn->length[kind] = count * length;
    txn->is_rows = true;
    txn->problem = problem;
    request->op = WIRE_OP_MULTI;
    request->txn = txn;
    return true;
}

bool rows_decode(struct wire_request *request, struct field_cursor in, struct arena *arena)
{
    struct field_cursor addresses = {0}, data = {0};
    uint64_t length = 0;
    return take_varint(&in, TAG_VARINT_1, &length) && take_bytes(&in, TAG_BYTES_2, &addresses) &&
           take_bytes(&in, TAG_BYTES_3, &data) && in.at == in.end && blob_of(addresses).bytes % WORD_BYTES == 0 &&
           build_rows(request, length, blob_of(addresses), blob_of(data), arena);
}

bool rows_take(struct wire_request *request, const Mcomp__V1__Rows *rows, struct arena *arena)
{
    return build_rows(request, rows->length, blob_of_words(rows->addresses, rows->n_addresses),
                      (struct wire_blob){rows->data.len, rows->data.data}, arena);
}

/* ---- Update ---- */

/** The fields of a RowUpdate. */
struct update_fields {
    uint64_t op, type, operand_type, length, operand_axes;
    struct wire_blob addresses, operands, axes, mask;
};

/** Parses the axes into `axes`, if the update has any. Returns NULL, or why they are invalid. */
static const char *add_axes(struct wire_update *update, const struct update_fields *fields, struct axes *axes)
{
    if (!fields->axes.bytes)
        return fields->mask.bytes || fields->operand_axes ? "a mask and operand_axes need axes" : NULL;
    if (fields->length)
        return "length must be 0 with axes";
    const char *problem = axes_parse(axes, fields->axes.data, fields->axes.bytes / WORD_BYTES,
                                     (uint32_t)fields->operand_axes, number_bytes(update->arithmetic.type));
    if (problem)
        return problem;
    update->length = axes->extent;
    update->arithmetic.axes = axes;
    update->arithmetic.mask = fields->mask.bytes ? fields->mask.data : NULL;
    update->mask_bytes = fields->mask.bytes;
    return NULL;
}

/** Completes the request, except for its id. Returns false if out of memory. */
static bool build_update(struct wire_request *request, const struct update_fields *fields, struct arena *arena)
{
    uint64_t count = fields->addresses.bytes / WORD_BYTES;
    struct wire_txn *txn = txn_create(arena, MIN(count, MULTI_RANGES_MAX), 0);
    struct wire_update *update = arena_alloc(arena, sizeof *update);
    struct axes *axes = arena_alloc(arena, sizeof *axes);
    if (!txn || !update || !axes)
        return false;
    *update = (struct wire_update){.arithmetic = {.op = (uint32_t)fields->op,
                                                  .type = (uint32_t)fields->type,
                                                  .operand_type = (uint32_t)fields->operand_type,
                                                  .operands = fields->operands.data,
                                                  .operand_bytes = fields->operands.bytes},
                                   .length = fields->length,
                                   .address_count = count};
    txn->problem = add_axes(update, fields, axes);
    struct txn_item *item = NULL;
    for (uint64_t i = 0; i < count; i++) {
        uint64_t address = le64_get(fields->addresses.data + i * WORD_BYTES);
        if (!item || item->address != address) {
            update->has_too_many = txn->item_count == MULTI_RANGES_MAX;
            if (update->has_too_many)
                break;
            item = &txn->items[txn->item_count++];
            *item = (struct txn_item){.address = address, .length = update->length, .kind = TXN_ITEM_UPDATE};
        }
        item->repeats++;
    }
    txn->update = update;
    txn->of_kind[TXN_ITEM_WRITE] = txn->item_count;
    txn->length[TXN_ITEM_WRITE] = count * update->length;
    request->op = WIRE_OP_UPDATE;
    request->txn = txn;
    return true;
}

bool rows_decode_update(struct wire_request *request, struct field_cursor in, struct arena *arena)
{
    struct field_cursor id = {0}, rows = {0}, addresses = {0}, operands = {0}, axes = {0}, mask = {0};
    struct update_fields fields = {0};
    if (!take_bytes(&in, TAG_BYTES_1, &id) || !take_bytes(&in, TAG_BYTES_2, &rows) || in.at != in.end)
        return false;
    if (!take_varint(&rows, TAG_VARINT_1, &fields.op) || !take_varint(&rows, TAG_VARINT_2, &fields.type) ||
        !take_varint(&rows, TAG_VARINT_3, &fields.operand_type) || !take_varint(&rows, TAG_VARINT_4, &fields.length) ||
        !take_bytes(&rows, TAG_BYTES_5, &addresses) || !take_bytes(&rows, TAG_BYTES_6, &operands) ||
        !take_bytes(&rows, TAG_BYTES_7, &axes) || !take_varint(&rows, TAG_VARINT_8, &fields.operand_axes) ||
        !take_bytes(&rows, TAG_BYTES_MASK, &mask) || rows.at != rows.end)
        return false;
    fields.addresses = blob_of(addresses);
    fields.operands = blob_of(operands);
    fields.axes = blob_of(axes);
    fields.mask = blob_of(mask);
    if ((fields.op | fields.type | fields.operand_type | fields.operand_axes) > INT32_MAX ||
        (fields.addresses.bytes | fields.axes.bytes) % WORD_BYTES || !build_update(request, &fields, arena))
        return false;
    request->txn->has_id = id.at != NULL;
    return txn_decode_id(id, &request->txn->id);
}

bool rows_take_update(struct wire_request *request, const Mcomp__V1__RowUpdate *rows, struct arena *arena)
{
    const struct update_fields fields = {.op = rows->operation,
                                         .type = rows->type,
                                         .operand_type = rows->operand_type,
                                         .length = rows->length,
                                         .operand_axes = rows->operand_axes,
                                         .addresses = blob_of_words(rows->addresses, rows->n_addresses),
                                         .operands = {rows->operands.len, rows->operands.data},
                                         .axes = blob_of_words(rows->axes, rows->n_axes),
                                         .mask = {rows->mask.len, rows->mask.data}};
    return build_update(request, &fields, arena);
}

/* ---- Reduce ---- */

const char *wire_parse_reduce(const Mcomp__V1__Reduce *reduce, struct numeric_reduction *reduction)
{
    uint32_t size = number_bytes((enum number_type)reduce->type);
    const uint64_t range[] = {reduce->length / size, size};
    reduction->op = reduce->operation;
    reduction->type = reduce->type;
    reduction->operands = reduce->operands.data;
    reduction->operand_count = reduce->operands.len / sizeof(double);
    if (!reduce->n_axes)
        return reduce->kept_axes ? "kept_axes needs axes"
                                 : axes_parse(&reduction->axes, (const uint8_t *)range, 2, 0, size);
    return reduce->length
               ? "length must be 0 with axes"
               : axes_parse(&reduction->axes, (const uint8_t *)reduce->axes, reduce->n_axes, reduce->kept_axes, size);
}

uint8_t *wire_put_reduce_result_header(uint8_t *out, uint64_t id, uint64_t value_bytes)
{
    uint64_t result_bytes = 1 + varint_size(value_bytes) + value_bytes + TRAILER_BYTES;
    out = varint_put(out, field_size(id) + field_size(STATUS_OK_ON_WIRE) + varint_size(TAG_REDUCE_RESULT) +
                              varint_size(result_bytes) + result_bytes);
    out = field_put(field_put(out, TAG_ID, id), TAG_STATUS, STATUS_OK_ON_WIRE);
    out = varint_put(varint_put(out, TAG_REDUCE_RESULT), result_bytes);
    return length_put(out, TAG_BYTES_3, value_bytes);
}

uint8_t *wire_put_reduce_result_trailer(uint8_t *out, uint32_t exceptions)
{
    MC_ASSERT(exceptions < 0x80);
    *out++ = TAG_VARINT_2; /* also for 0, since the header has counted it */
    *out++ = (uint8_t)exceptions;
    return out;
}
