/* SPDX-License-Identifier: Apache-2.0 */
/** Hand-written server codec for the most frequent dictionary and job requests, in canonical encoding, and for their
 *  results. It yields the same structs as the generated decoder, which accounted for a third of a node's time per
 *  put. */
#include <string.h>

#include "base/hot_path.h"
#include "base/le.h"
#include "net/wire/dict.h"
#include "net/wire/key.h"
#include "net/wire/txn_fields.h"

#define STEPS_MAX 100u /* Larger transactions go to the generated decoder, which has a memory limit. */

/* ---- requests ---- */

static bool decode_flag(struct field_cursor *in, uint8_t tag, protobuf_c_boolean *value)
{
    uint64_t found = 0;
    if (!take_varint(in, tag, &found))
        return false;
    *value = found != 0;
    return true;
}

static int64_t zigzag_decode(uint64_t value)
{
    return (int64_t)((value >> 1) ^ (value & 1 ? UINT64_MAX : 0));
}

/** Decodes the required field `part`. */
static bool decode_part(struct field_cursor *in, Mcomp__V1__Part *part)
{
    struct field_cursor inner = {0};
    *part = (Mcomp__V1__Part)MCOMP__V1__PART__INIT;
    return take_bytes(in, TAG_BYTES_1, &inner) && inner.at && take_varint(&inner, TAG_VARINT_1, &part->address) &&
           take_varint(&inner, TAG_VARINT_2, &part->length) && decode_fixed64(&inner, TAG_FIXED64(3), &part->id) &&
           inner.at == inner.end;
}

static bool decode_value(Mcomp__V1__Value *value, struct field_cursor in)
{
    uint64_t number = 0;
    mcomp__v1__value__init(value);
    if (in.at == in.end)
        return false;
    uint8_t tag = *in.at;
    value->value_case = (Mcomp__V1__Value__ValueCase)(tag >> 3);
    switch (tag) {
    case TAG_BYTES_1:
    case TAG_BYTES_2:
    case TAG_BYTES_5:
        return decode_blob(&in, tag, &value->data) && in.at == in.end; /* data, text and json share one union member */
    case TAG_VARINT_3:
        if (!take_varint(&in, tag, &number))
            return false;
        value->integer = zigzag_decode(number);
        return in.at == in.end;
    case TAG_FIXED64(4):
        if (!decode_fixed64(&in, tag, &number))
            return false;
        memcpy(&value->real, &number, sizeof value->real);
        return in.at == in.end;
    default:
        return false;
    }
}

static bool decode_put(Mcomp__V1__DictPut *put, Mcomp__V1__Value *value, struct field_cursor in)
{
    struct field_cursor inner = {0};
    *put = (Mcomp__V1__DictPut)MCOMP__V1__DICT_PUT__INIT;
    put->value = value;
    if (!decode_blob(&in, TAG_BYTES_1, &put->key) || !take_bytes(&in, TAG_BYTES_2, &inner) ||
        !decode_value(value, inner) || !take_varint(&in, TAG_VARINT_3, &put->expire_ms))
        return false;
    if (cursor_is_at(&in, TAG_VARINT_4) || cursor_is_at(&in, WIRE_TAG_VARINT(5))) {
        put->only_case = (Mcomp__V1__DictPut__OnlyCase)(*in.at >> 3);
        if (!decode_flag(&in, *in.at, &put->if_absent)) /* if_absent shares a union with if_present */
            return false;
    } else if (cursor_is_at(&in, WIRE_TAG_VARINT(6))) {
        put->only_case = MCOMP__V1__DICT_PUT__ONLY_IF_VERSION;
        if (!take_varint(&in, WIRE_TAG_VARINT(6), &put->if_version))
            return false;
    }
    return decode_flag(&in, WIRE_TAG_VARINT(7), &put->want_before) && in.at == in.end;
}

static bool decode_add(Mcomp__V1__DictAdd *add, struct field_cursor in)
{
    uint64_t number = 0;
    *add = (Mcomp__V1__DictAdd)MCOMP__V1__DICT_ADD__INIT;
    if (!decode_blob(&in, TAG_BYTES_1, &add->key) || !cursor_is_at(&in, TAG_VARINT_2) ||
        !take_varint(&in, TAG_VARINT_2, &number))
        return false;
    add->delta_case = MCOMP__V1__DICT_ADD__DELTA_INTEGER;
    add->integer = zigzag_decode(number);
    return take_varint(&in, TAG_VARINT_4, &add->expire_ms) && in.at == in.end;
}

static bool decode_uint32(struct field_cursor *in, uint8_t tag, uint32_t *value)
{
    uint64_t found = 0;
    bool ok = take_varint(in, tag, &found) && found <= UINT32_MAX;
    *value = (uint32_t)found;
    return ok;
}

static bool decode_remove(Mcomp__V1__DictRemove *remove, struct field_cursor in)
{
    *remove = (Mcomp__V1__DictRemove)MCOMP__V1__DICT_REMOVE__INIT;
    return decode_blob(&in, TAG_BYTES_1, &remove->key) && take_varint(&in, TAG_VARINT_2, &remove->if_version) &&
           decode_flag(&in, TAG_VARINT_3, &remove->want_before) && in.at == in.end;
}

static bool decode_check(Mcomp__V1__DictCheck *check, struct field_cursor in)
{
    *check = (Mcomp__V1__DictCheck)MCOMP__V1__DICT_CHECK__INIT;
    return decode_blob(&in, TAG_BYTES_1, &check->key) && take_varint(&in, TAG_VARINT_2, &check->if_version) &&
           in.at == in.end;
}

static bool decode_allow(Mcomp__V1__DictAllow *allow, struct field_cursor in)
{
    *allow = (Mcomp__V1__DictAllow)MCOMP__V1__DICT_ALLOW__INIT;
    return decode_blob(&in, TAG_BYTES_1, &allow->key) && decode_uint32(&in, TAG_VARINT_2, &allow->count) &&
           decode_uint32(&in, TAG_VARINT_3, &allow->limit) && take_varint(&in, TAG_VARINT_4, &allow->period_ms) &&
           in.at == in.end;
}

static bool decode_append(Mcomp__V1__LogAppend *append, Mcomp__V1__Value *value, struct field_cursor in)
{
    struct field_cursor inner = {0};
    *append = (Mcomp__V1__LogAppend)MCOMP__V1__LOG_APPEND__INIT;
    append->value = value;
    return take_bytes(&in, TAG_BYTES_1, &inner) && decode_value(value, inner) && in.at == in.end;
}

static bool decode_job_put(Mcomp__V1__JobPut *put, Mcomp__V1__Value *value, struct field_cursor in)
{
    struct field_cursor inner = {0};
    *put = (Mcomp__V1__JobPut)MCOMP__V1__JOB_PUT__INIT;
    put->value = value;
    return take_bytes(&in, TAG_BYTES_1, &inner) && decode_value(value, inner) &&
           take_varint(&in, TAG_VARINT_2, &put->delay_ms) && in.at == in.end;
}

static bool decode_job_take(Mcomp__V1__JobTake *take, struct field_cursor in)
{
    uint64_t tolerates_drop = 0;
    *take = (Mcomp__V1__JobTake)MCOMP__V1__JOB_TAKE__INIT;
    bool ok = decode_uint32(&in, TAG_VARINT_2, &take->lease_ms) && take_varint(&in, TAG_VARINT_3, &tolerates_drop);
    take->tolerates_drop = tolerates_drop != 0;
    return ok && in.at == in.end;
}

static bool decode_job_keep(Mcomp__V1__JobKeep *keep, struct field_cursor in)
{
    *keep = (Mcomp__V1__JobKeep)MCOMP__V1__JOB_KEEP__INIT;
    return take_varint(&in, TAG_VARINT_1, &keep->number) && take_varint(&in, TAG_VARINT_2, &keep->token) &&
           decode_uint32(&in, TAG_VARINT_3, &keep->lease_ms) && in.at == in.end;
}

static bool decode_job_done(Mcomp__V1__JobDone *done, struct field_cursor in)
{
    *done = (Mcomp__V1__JobDone)MCOMP__V1__JOB_DONE__INIT;
    return take_varint(&in, TAG_VARINT_1, &done->number) && take_varint(&in, TAG_VARINT_2, &done->token) &&
           in.at == in.end;
}

/** Storage for a Step and the messages in it. */
struct step_storage {
    Mcomp__V1__Step step;
    Mcomp__V1__Part part;
    Mcomp__V1__Value value;
    union {
        Mcomp__V1__DictPut put;
        Mcomp__V1__DictAdd add;
        Mcomp__V1__DictRemove remove;
        Mcomp__V1__DictCheck check;
        Mcomp__V1__DictAllow allow;
        Mcomp__V1__LogAppend append;
        Mcomp__V1__JobPut job_put;
        Mcomp__V1__JobTake job_take;
        Mcomp__V1__JobKeep job_keep;
        Mcomp__V1__JobDone job_done;
    };
};

static bool decode_id(Mcomp__V1__TransactionId *id, struct field_cursor in)
{
    uint64_t session = 0, number = 0;
    *id = (Mcomp__V1__TransactionId)MCOMP__V1__TRANSACTION_ID__INIT;
    bool ok = take_varint(&in, TAG_VARINT_1, &session) && take_varint(&in, TAG_VARINT_2, &number) &&
              decode_fixed64(&in, TAG_FIXED64(3), &id->generation) && take_varint(&in, TAG_VARINT_4, &id->sequence) &&
              in.at == in.end && session <= UINT32_MAX && number <= UINT32_MAX;
    id->session = (uint32_t)session;
    id->lane = (uint32_t)number;
    return ok;
}

static bool decode_step(struct step_storage *all, struct field_cursor in)
{
    struct field_cursor inner = {0};
    all->step = (Mcomp__V1__Step)MCOMP__V1__STEP__INIT;
    all->step.part = &all->part;
    if (!decode_part(&in, &all->part) || in.at == in.end)
        return false;
    uint8_t tag = *in.at;
    if (!take_bytes(&in, tag, &inner) || in.at != in.end)
        return false;
    all->step.step_case = (Mcomp__V1__Step__StepCase)(tag >> 3);
    all->step.dict_put = &all->put; /* all kinds of steps share a union, in both structs */
    switch (tag) {
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_DICT_PUT):
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_DICT_PUT_KEEP_EXPIRY):
        return decode_put(&all->put, &all->value, inner);
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_DICT_ADD):
        return decode_add(&all->add, inner);
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_DICT_REMOVE):
        return decode_remove(&all->remove, inner);
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_DICT_CHECK):
        return decode_check(&all->check, inner);
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_DICT_ALLOW):
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_DICT_ALLOW_STRICT):
        return decode_allow(&all->allow, inner);
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_LOG_APPEND):
        return decode_append(&all->append, &all->value, inner);
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_JOB_PUT):
        return decode_job_put(&all->job_put, &all->value, inner);
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_JOB_TAKE):
        return decode_job_take(&all->job_take, inner);
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_JOB_KEEP):
        return decode_job_keep(&all->job_keep, inner);
    case WIRE_TAG_BYTES(MCOMP__V1__STEP__STEP_JOB_DONE):
        return decode_job_done(&all->job_done, inner);
    default:
        return false;
    }
}

/** Returns the number of consecutive fields with this tag at the cursor, or 0 if one is cut off or there are too many.
 */
static size_t count_elements(struct field_cursor in, uint8_t tag)
{
    struct field_cursor element;
    size_t count = 0;
    for (; cursor_is_at(&in, tag); count++)
        if (count == WIRE_BATCH_KEYS_MAX || !take_bytes(&in, tag, &element))
            return 0;
    return count;
}

/** Decodes Items that consist of one or more steps. */
static bool decode_steps(Mcomp__V1__Items *items, struct field_cursor in, struct arena *arena)
{
    size_t count = count_elements(in, TAG_BYTES_5);
    struct step_storage *storage =
        count > 0 && count <= STEPS_MAX ? arena_alloc(arena, count * (sizeof *storage + sizeof(void *))) : NULL;
    if (!storage)
        return false;
    *items = (Mcomp__V1__Items)MCOMP__V1__ITEMS__INIT;
    items->n_steps = count;
    items->steps = (void *)(storage + count);
    for (size_t i = 0; i < count; i++) {
        struct field_cursor step = {0};
        items->steps[i] = &storage[i].step;
        if (!take_bytes(&in, TAG_BYTES_5, &step) || !decode_step(&storage[i], step))
            return false;
    }
    return in.at == in.end;
}

static bool decode_participants(Mcomp__V1__Prepare *prepare, struct field_cursor in, struct arena *arena)
{
    size_t count = count_elements(in, TAG_BYTES_3);
    struct participant_storage {
        Mcomp__V1__Participant participant;
        Mcomp__V1__TransactionId id;
    } *storage =
        count > 0 && count <= GRID_NODES_MAX ? arena_alloc(arena, count * (sizeof *storage + sizeof(void *))) : NULL;
    if (!storage)
        return false;
    prepare->n_participants = count;
    prepare->participants = (void *)(storage + count);
    for (size_t i = 0; i < count; i++) {
        struct field_cursor fields = {0}, id = {0};
        Mcomp__V1__Participant *participant = prepare->participants[i] = &storage[i].participant;
        *participant = (Mcomp__V1__Participant)MCOMP__V1__PARTICIPANT__INIT;
        participant->id = &storage[i].id;
        if (!take_bytes(&in, TAG_BYTES_3, &fields) || !decode_uint32(&fields, TAG_VARINT_1, &participant->node) ||
            !take_bytes(&fields, TAG_BYTES_2, &id) || !id.at || fields.at != fields.end ||
            !decode_id(participant->id, id))
            return false;
    }
    return in.at == in.end;
}

/** Decodes an Execute or a Prepare that has an id, steps, and no other items. */
static Mcomp__V1__Request *decode_transaction(struct field_cursor in, bool is_prepare, struct arena *arena)
{
    struct transaction_request {
        Mcomp__V1__Request request;
        Mcomp__V1__TransactionId id;
        Mcomp__V1__Items items;
        union {
            Mcomp__V1__Execute execute;
            Mcomp__V1__Prepare prepare;
        };
    } *all = arena_alloc(arena, sizeof *all);
    struct field_cursor id = {0}, items = {0};
    if (!all || !take_bytes(&in, TAG_BYTES_1, &id) || !id.at || !take_bytes(&in, TAG_BYTES_2, &items) ||
        !decode_id(&all->id, id) || !decode_steps(&all->items, items, arena))
        return NULL;
    all->request = (Mcomp__V1__Request)MCOMP__V1__REQUEST__INIT;
    if (is_prepare) {
        all->request.op_case = MCOMP__V1__REQUEST__OP_PREPARE_STEPS;
        all->request.prepare_steps = &all->prepare;
        all->prepare = (Mcomp__V1__Prepare)MCOMP__V1__PREPARE__INIT;
        all->prepare.id = &all->id;
        all->prepare.items = &all->items;
        return decode_participants(&all->prepare, in, arena) ? &all->request : NULL;
    }
    all->request.op_case = MCOMP__V1__REQUEST__OP_EXECUTE_STEPS;
    all->request.execute_steps = &all->execute;
    all->execute = (Mcomp__V1__Execute)MCOMP__V1__EXECUTE__INIT;
    all->execute.id = &all->id;
    all->execute.items = &all->items;
    return decode_uint32(&in, TAG_VARINT_3, &all->execute.wait_ms) && in.at == in.end ? &all->request : NULL;
}

static Mcomp__V1__Request *decode_get(struct field_cursor in, struct arena *arena)
{
    struct get_request {
        Mcomp__V1__Request request;
        Mcomp__V1__DictGet get;
        Mcomp__V1__Part part;
    } *all = arena_alloc(arena, sizeof *all);
    if (!all)
        return NULL;
    all->request = (Mcomp__V1__Request)MCOMP__V1__REQUEST__INIT;
    all->get = (Mcomp__V1__DictGet)MCOMP__V1__DICT_GET__INIT;
    all->request.op_case = MCOMP__V1__REQUEST__OP_DICT_GET;
    all->request.dict_get = &all->get;
    all->get.part = &all->part;
    return decode_part(&in, &all->part) && decode_blob(&in, TAG_BYTES_2, &all->get.key) && in.at == in.end
               ? &all->request
               : NULL;
}

/** Completes a decoded request on the structure in `part`. */
static void set_request(struct wire_request *request, enum wire_op op, Mcomp__V1__Request *full,
                        const Mcomp__V1__Part *part)
{
    full->id = request->id;
    full->timeout_ms = request->timeout_ms;
    full->region_epoch = request->region_epoch;
    request->op = op;
    request->address = part->address;
    request->length = part->length;
    request->full = full;
}

HOT_PATH bool dict_decode(struct wire_request *request, uint8_t low, struct field_cursor in, struct arena *arena)
{
    bool is_get = low == TAG_DICT_GET_LOW;
    Mcomp__V1__Request *full =
        is_get ? decode_get(in, arena) : decode_transaction(in, low == TAG_PREPARE_STEPS_LOW, arena);
    if (!full)
        return false;
    set_request(request, op_of_field(full->op_case), full,
                is_get ? full->dict_get->part : wire_steps(full)->steps[0]->part);
    return is_get || txn_take_steps(request, full, arena);
}

static bool decode_keys(struct field_cursor in, struct arena *arena, size_t *count, ProtobufCBinaryData **keys)
{
    *count = count_elements(in, TAG_BYTES_2);
    *keys = *count > 0 ? arena_alloc(arena, *count * sizeof **keys) : NULL;
    for (size_t i = 0; *keys && i < *count; i++)
        (void)decode_blob(&in, TAG_BYTES_2, &(*keys)[i]);
    return *keys && in.at == in.end;
}

static bool decode_items(struct field_cursor in, struct arena *arena, Mcomp__V1__DictPutMany *put)
{
    size_t count = put->n_items = count_elements(in, TAG_BYTES_2);
    struct item_storage {
        Mcomp__V1__DictItem item;
        Mcomp__V1__Value value;
    } *storage = count > 0 ? arena_alloc(arena, count * sizeof *storage) : NULL;
    put->items = storage ? arena_alloc(arena, count * sizeof(void *)) : NULL;
    for (size_t i = 0; put->items && i < count; i++) {
        struct field_cursor fields = {0}, value = {0};
        Mcomp__V1__DictItem *item = put->items[i] = &storage[i].item;
        *item = (Mcomp__V1__DictItem)MCOMP__V1__DICT_ITEM__INIT;
        item->value = &storage[i].value;
        if (!take_bytes(&in, TAG_BYTES_2, &fields) || !decode_blob(&fields, TAG_BYTES_1, &item->key) ||
            !take_bytes(&fields, TAG_BYTES_2, &value) || fields.at != fields.end || !decode_value(item->value, value))
            return false;
    }
    return put->items && take_varint(&in, TAG_VARINT_3, &put->expire_ms) && in.at == in.end;
}

bool dict_decode_batch(struct wire_request *request, uint8_t low, struct field_cursor in, struct arena *arena)
{
    struct batch_request {
        Mcomp__V1__Request request;
        Mcomp__V1__Part part;
        Mcomp__V1__DictGetMany get;
        Mcomp__V1__DictPutMany put;
        Mcomp__V1__DictRemoveMany remove;
    } *all = arena_alloc(arena, sizeof *all);
    if (!all)
        return false;
    *all = (struct batch_request){MCOMP__V1__REQUEST__INIT, MCOMP__V1__PART__INIT, MCOMP__V1__DICT_GET_MANY__INIT,
                                  MCOMP__V1__DICT_PUT_MANY__INIT, MCOMP__V1__DICT_REMOVE_MANY__INIT};
    all->get.part = all->put.part = all->remove.part = &all->part;
    bool is_decoded = decode_part(&in, &all->part);
    if (low == TAG_GET_MANY_LOW) {
        all->request.op_case = MCOMP__V1__REQUEST__OP_DICT_GET_MANY;
        all->request.dict_get_many = &all->get;
        is_decoded = is_decoded && decode_keys(in, arena, &all->get.n_keys, &all->get.keys);
    } else if (low == TAG_PUT_MANY_LOW) {
        all->request.op_case = MCOMP__V1__REQUEST__OP_DICT_PUT_MANY;
        all->request.dict_put_many = &all->put;
        is_decoded = is_decoded && decode_items(in, arena, &all->put);
    } else {
        all->request.op_case = MCOMP__V1__REQUEST__OP_DICT_REMOVE_MANY;
        all->request.dict_remove_many = &all->remove;
        is_decoded = is_decoded && decode_keys(in, arena, &all->remove.n_keys, &all->remove.keys);
    }
    if (is_decoded)
        set_request(request, op_of_field(all->request.op_case), &all->request, &all->part);
    return is_decoded;
}

/* ---- results ---- */

static uint8_t *put_ok_header(uint8_t *out, uint64_t id)
{
    return field_put(field_put(out, TAG_ID, id), TAG_STATUS, STATUS_OK_ON_WIRE);
}

uint8_t *wire_put_step_result(uint8_t *out, uint64_t id, int outcome, const uint8_t *step, size_t bytes)
{
    size_t width = varint_size(bytes);
    uint8_t *frame = out + width, *end = put_ok_header(frame, id);
    *end++ = TAG_TXN_RESULT_LOW;
    *end++ = TAG_TXN_HIGH;
    uint8_t *length = end, *result = end + width;
    end = length_put(field_put(result, TAG_VARINT_1, (uint64_t)outcome), TAG_BYTES_7, bytes);
    if (bytes > 0)
        memcpy(end, step, bytes);
    return length_fill(out, frame, length_fill(length, result, end + bytes, 0), 0);
}

uint8_t *wire_put_steps_result(uint8_t *out, uint64_t id, int outcome, struct wire_blob record, size_t read_bytes,
                               uint32_t step_count)
{
    struct field_cursor in = {record.data + read_bytes, record.data + record.bytes}, step;
    size_t width = varint_size(read_bytes + *in.at); /* a guess; length_fill() corrects it */
    uint8_t *frame = out + width, *end = put_ok_header(frame, id);
    *end++ = TAG_TXN_RESULT_LOW;
    *end++ = TAG_TXN_HIGH;
    uint8_t *length = end, *result = end + width;
    end = field_put(result, TAG_VARINT_1, (uint64_t)outcome);
    if (read_bytes > 0)
        end = mempcpy(length_put(end, TAG_BYTES_5, read_bytes), record.data, read_bytes);
    for (uint32_t i = 0; i < step_count; i++) {
        const uint8_t *start = in.at;
        MC_ASSERT(cursor_bytes(&in, &step));
        *end = TAG_BYTES_7;
        end = mempcpy(end + 1, start, (size_t)(in.at - start));
    }
    return length_fill(out, frame, length_fill(length, result, end, 0), 0);
}

uint8_t *wire_put_step_refusal(uint8_t *out, uint64_t id, uint32_t step, uint32_t refusal)
{
    uint8_t *frame = out + SHORT_BYTES, *end = put_ok_header(frame, id);
    *end++ = TAG_TXN_RESULT_LOW;
    *end++ = TAG_TXN_HIGH;
    uint8_t *length = end, *result = end + SHORT_BYTES;
    end = field_put(result, TAG_VARINT_1, MCOMP__V1__TRANSACTION_RESULT__OUTCOME__OUTCOME_ABORTED);
    end = field_put(end, TAG_VARINT_2, MCOMP__V1__TRANSACTION_RESULT__REASON__REASON_COMPARE);
    end = field_put(field_put(end, TAG_VARINT_8, step), TAG_VARINT_9, refusal);
    return length_fill(out, frame, length_fill(length, result, end, 0), 0);
}

static uint8_t *put_value(uint8_t *out, const Mcomp__V1__Value *value)
{
    uint64_t bits;
    switch (value->value_case) {
    case MCOMP__V1__VALUE__VALUE_INTEGER:
        *out = TAG_VARINT_3;
        return varint_put(out + 1, ((uint64_t)value->integer << 1) ^ (value->integer < 0 ? UINT64_MAX : 0));
    case MCOMP__V1__VALUE__VALUE_REAL:
        memcpy(&bits, &value->real, sizeof bits);
        *out = TAG_FIXED64(4);
        le64_put(out + 1, bits);
        return out + 1 + FIXED64_BYTES;
    case MCOMP__V1__VALUE__VALUE_LIMITED_UNTIL:
        *out = WIRE_TAG_VARINT(6);
        return varint_put(out + 1, value->limited_until);
    default: /* data, text and json share one union member */
        out = length_put(out, (uint8_t)WIRE_TAG_BYTES((unsigned)value->value_case), value->data.len);
        if (value->data.len > 0)
            memcpy(out, value->data.data, value->data.len);
        return out + value->data.len;
    }
}

uint8_t *wire_put_step_record(uint8_t *out, const Mcomp__V1__StepResult *result)
{
    uint8_t *begin = out + 1,
            *end = field_put(field_put(begin, TAG_VARINT_1, (uint64_t)result->found), TAG_VARINT_2, result->version);
    end = field_put(end, WIRE_TAG_VARINT(6), result->number);
    if (result->sum) {
        *end++ = TAG_BYTES_4;
        uint8_t *sum = end + 1;
        end = length_fill(end, sum, put_value(sum, result->sum), 0);
    }
    return length_fill(out, begin, end, 0);
}

uint8_t *wire_put_take_record(uint8_t *out, const Mcomp__V1__Job *job)
{
    const Mcomp__V1__Value *value = job->value;
    bool is_number =
        value->value_case == MCOMP__V1__VALUE__VALUE_INTEGER || value->value_case == MCOMP__V1__VALUE__VALUE_REAL;
    /* a guess; length_fill() corrects it */
    size_t data_bytes = is_number ? 0 : value->data.len, width = varint_size(data_bytes + 24);
    uint8_t *result = out + width, *fields = result + 1 + width;
    *result = TAG_BYTES_7;
    uint8_t *end = field_put(field_put(field_put(fields, TAG_VARINT_1, job->number), TAG_VARINT_2, job->token),
                             TAG_VARINT_3, job->attempts);
    *end++ = TAG_BYTES_4;
    uint8_t *inner = end + varint_size(data_bytes);
    end = length_fill(end, inner, put_value(inner, value), 0);
    end = field_put(field_put(end, WIRE_TAG_VARINT(5), (uint64_t)job->phase), WIRE_TAG_VARINT(6), job->due_ms);
    return length_fill(out, result, length_fill(result + 1, fields, end, 0), 0);
}

uint8_t *wire_put_dict_get_result(uint8_t *out, uint64_t id, const Mcomp__V1__DictEntry *entry)
{
    bool has_bytes = entry && entry->value->value_case != MCOMP__V1__VALUE__VALUE_INTEGER &&
                     entry->value->value_case != MCOMP__V1__VALUE__VALUE_REAL &&
                     entry->value->value_case != MCOMP__V1__VALUE__VALUE_LIMITED_UNTIL;
    size_t width = varint_size(has_bytes ? entry->value->data.len : 0);
    uint8_t *frame = out + width, *end = put_ok_header(frame, id);
    *end++ = TAG_DICT_GET_LOW;
    *end++ = TAG_DICT_GET_HIGH;
    uint8_t *result_length = end, *result = end + width;
    end = result;
    if (entry) {
        *end++ = TAG_BYTES_1;
        uint8_t *entry_length = end, *fields = end + width;
        *fields = TAG_BYTES_2;
        uint8_t *value = fields + 1 + width;
        end = length_fill(fields + 1, value, put_value(value, entry->value), 0);
        end = field_put(field_put(end, TAG_VARINT_3, entry->version), TAG_VARINT_4, entry->left_ms);
        end = length_fill(entry_length, fields, end, 0);
    }
    return length_fill(out, frame, length_fill(result_length, result, end, 0), 0);
}
