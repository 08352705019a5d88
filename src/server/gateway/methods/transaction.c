/* SPDX-License-Identifier: Apache-2.0 */
/** A transaction is validated once. Each attempt then resolves what is missing or stale, builds a struct mcomp_txn, and
 *  commits it on the queue. Another attempt follows only if libmcomp knows that the last one had no effect. */
#include "server/gateway/methods/transaction.h"

#include <inttypes.h>
#include <string.h>

#include "client/structures/open.h"
#include "client/txn/txn_steps.h"
#include "mcomp.pb-c.h"
#include "server/gateway/methods/changes.h"
#include "server/gateway/methods/jobs/job_change.h"
#include "server/gateway/methods/locks/lock_token.h"
#include "server/gateway/methods/ranges.h"

#define STRUCTURE_OPERATIONS_MAX 99u /* the idempotency record takes the last of libmcomp's 100 steps */
#define BYTE_OPERATIONS_MAX 400u
#define RESULT_BYTES_MAX 64u /* size of an encoded result, without the data of a read */

#define KIND(name) MCOMP__API__V1__OPERATION__KIND_##name
#define REASON(name) MCOMP__API__V1__FAILED_CONDITION__REASON__REASON_##name

enum operation_class { CLASS_RANGE, CLASS_LOCK, CLASS_CHANGE, CLASS_JOB };

/** A dictionary, queue or log that one or more operations use. */
struct target {
    enum resource_kind kind;
    ProtobufCBinaryData name;
    struct operation *first; /* the first operation on it */
    bool create;
    bool is_stale;
    struct resource *resource; /* NULL until it is open */
};

struct operation {
    const Mcomp__Api__V1__Operation *message;
    enum operation_class class;
    Mcomp__Api__V1__FailedCondition__Reason reason; /* to report if its condition fails; an operation has at most one */
    struct target *target;                          /* the structure that a CLASS_CHANGE or CLASS_JOB operation uses */
    uint32_t number; /* in the current attempt: of its step if it has a target, and otherwise of its compare */
    Mcomp__Api__V1__OperationResult result;
    union {
        struct {
            struct range range;
            uint64_t previous;
            union {
                Mcomp__Api__V1__ReadResponse read;
                Mcomp__Api__V1__WriteResponse write;
                Mcomp__Api__V1__FetchAddResult fetch_add;
            };
        };
        struct {
            struct change change;
            struct change_response change_response;
        };
        struct job_change job;
    };
};

struct transaction {
    struct rpc *rpc;
    struct transaction_args args;
    struct mcomp_txn txn;
    Mcomp__Api__V1__Operation record;
    struct operation *operations; /* the caller's, and then the record */
    Mcomp__Api__V1__OperationResult **results;
    struct target *targets;
    size_t count, target_count;
    size_t next_range;           /* the ranges of the operations before this one are resolved */
    struct target *opening;      /* waits for on_target_open() */
    struct range_guards *guards; /* NULL if no range is in a region */
    bool has_writes;
    bool has_rechecked_cache;
};

/* ---- finishing ---- */

static size_t index_of(const struct transaction *t, const struct operation *operation)
{
    return (size_t)(operation - t->operations);
}

static void fail_operation(const struct transaction *t, const struct operation *operation, enum mcomp_status status,
                           const char *text)
{
    if (t->args.is_single)
        rpc_fail(t->rpc, status, "%s", text);
    else if (index_of(t, operation) == t->args.count)
        rpc_fail(t->rpc, status, "idempotency_key: %s", text);
    else
        rpc_fail(t->rpc, status, "operations[%zu]: %s", index_of(t, operation), text);
}

/** `actual` holds the bytes that a CheckBytes has found, or is NULL. */
static void report_failed_condition(const struct transaction *t, const struct operation *operation, const void *actual)
{
    Mcomp__Api__V1__TransactResponse response = MCOMP__API__V1__TRANSACT_RESPONSE__INIT;
    Mcomp__Api__V1__FailedCondition failed = MCOMP__API__V1__FAILED_CONDITION__INIT;
    failed.operation_index = (int32_t)index_of(t, operation);
    failed.reason = operation->reason;
    if (actual && operation->class == CLASS_RANGE)
        failed.actual = (ProtobufCBinaryData){operation->range.length, (uint8_t *)actual};
    response.failed_condition = &failed;
    t->args.done(t->rpc, &response);
}

/** Returns the response to an operation that was applied, or NULL for a check. */
static ProtobufCMessage *build_response(struct operation *operation)
{
    switch (operation->message->kind_case) {
    case KIND(READ):
        return &operation->read.base;
    case KIND(WRITE):
        mcomp__api__v1__write_response__init(&operation->write);
        return &operation->write.base;
    case KIND(FETCH_ADD):
        mcomp__api__v1__fetch_add_result__init(&operation->fetch_add);
        operation->fetch_add.previous = (int64_t)operation->previous;
        return &operation->fetch_add.base;
    case KIND(PUT):
        return &change_put_response(&operation->change, &operation->change_response)->base;
    case KIND(DELETE):
        return &change_delete_response(&operation->change, &operation->change_response)->base;
    case KIND(INCREMENT):
        return &change_increment_response(&operation->change, &operation->change_response)->base;
    case KIND(APPEND_LOG):
        return &change_append_log_response(&operation->change, &operation->change_response)->base;
    default:
        return operation->class == CLASS_JOB ? job_change_response(&operation->job) : NULL;
    }
}

static void report_commit(struct transaction *t)
{
    Mcomp__Api__V1__TransactResponse response = MCOMP__API__V1__TRANSACT_RESPONSE__INIT;
    for (size_t i = 0; i < t->args.count; i++) {
        struct operation *operation = &t->operations[i];
        t->results[i] = &operation->result;
        mcomp__api__v1__operation_result__init(&operation->result);
        /* All members of the oneof are pointers to messages, and an operation has the same field number as its
         * result. */
        operation->result.read = (Mcomp__Api__V1__ReadResponse *)build_response(operation);
        if (operation->result.read)
            operation->result.kind_case = (Mcomp__Api__V1__OperationResult__KindCase)operation->message->kind_case;
    }
    response.committed = true;
    response.results = t->results;
    response.n_results = t->args.count;
    t->args.done(t->rpc, &response);
}

/* ---- committing ---- */

static void prepare(void *arg);

static bool is_in_region(const struct operation *operation)
{
    return operation->class == CLASS_RANGE && operation->range.base == RANGE_BASE_REGION;
}

static bool bytes_equal(ProtobufCBinaryData a, ProtobufCBinaryData b)
{
    return a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0);
}

static void retry(struct transaction *t)
{
    if (rpc_time_left_ms(t->rpc) <= 1)
        rpc_fail(t->rpc, MCOMP_DEADLINE_EXCEEDED,
                 "the transaction's resources changed at each attempt until the deadline: try again");
    else
        prepare(t);
}

/** Makes prepare() look each region up again. Only its first range does so; the others then find it in the cache. */
static void forget_regions(struct transaction *t)
{
    t->next_range = 0;
    for (struct operation *operation = t->operations + t->count; operation-- > t->operations;) {
        for (const struct operation *earlier = t->operations;
             earlier < operation && is_in_region(operation) && operation->range.region; earlier++)
            if (is_in_region(earlier) &&
                resource_names_are_equal(RESOURCE_REGION, earlier->range.name, operation->range.name))
                operation->range.region = NULL;
    }
}

static void handle_refused_step(struct transaction *t, enum mcomp_status refusal, size_t step)
{
    struct operation *operation = t->operations;
    while (!operation->target || operation->number != step)
        operation++;
    bool is_condition = refusal == MCOMP_ALREADY_EXISTS || refusal == MCOMP_NOT_FOUND || refusal == MCOMP_ABORTED;
    if (txn_steps_are_stale(&t->txn, MCOMP_ABORTED)) { /* it is full */
        operation->target->is_stale = true;
        retry(t);
    } else if (is_condition) {
        report_failed_condition(t, operation, NULL);
    } else if (t->txn.steps->refusal == MCOMP__V1__REFUSAL__REFUSAL_TYPE) {
        fail_operation(
            t, operation, refusal,
            "the key holds a rate limiter, or another value that is not a number of the delta's type: use another key or type of delta");
    } else if (t->txn.steps->refusal == MCOMP__V1__REFUSAL__REFUSAL_RANGE) {
        fail_operation(
            t, operation, MCOMP_OUT_OF_RANGE,
            "the sum does not fit into 64 bits, or is not finite: use a smaller delta, or replace the value");
    } else {
        fail_operation(t, operation, refusal,
                       "the node with the data refused the change for an unknown reason: upgrade all servers");
    }
}

static void handle_failed_compare(struct transaction *t)
{
    for (const struct operation *operation = t->operations; operation < t->operations + t->count; operation++) {
        const void *actual;
        bool compares = operation->message->kind_case == KIND(CHECK_BYTES) || operation->class == CLASS_LOCK;
        if (compares && mcomp_txn_compare_found(&t->txn, operation->number, &actual) == MCOMP_TXN_DIFFERED) {
            report_failed_condition(t, operation, actual);
            return;
        }
    }
    retry(t); /* the response that named the compare was lost */
}

static bool changes_bytes(const struct operation *operation)
{
    return (operation->message->kind_case == KIND(WRITE) || operation->message->kind_case == KIND(FETCH_ADD)) &&
           operation->range.length > 0;
}

/** Fails the call with an error of the commit. libmcomp reports an overlap only by its address, so this finds the
 *  operations. */
static void fail_commit(const struct transaction *t, const struct mcomp_error *error, enum mcomp_outcome outcome)
{
    bool is_invalid = error->status == MCOMP_INVALID_ARGUMENT && outcome == MCOMP_NOT_DONE;
    for (const struct operation *later = t->operations; is_invalid && later < t->operations + t->count; later++) {
        for (const struct operation *earlier = t->operations; earlier < later && changes_bytes(later); earlier++) {
            const struct range *a = &earlier->range, *b = &later->range;
            if (changes_bytes(earlier) && a->address < b->address + b->length && b->address < a->address + a->length) {
                rpc_fail(t->rpc, MCOMP_INVALID_ARGUMENT,
                         "operations[%zu]: its bytes overlap those of operations[%zu]: change each byte only once",
                         index_of(t, later), index_of(t, earlier));
                return;
            }
        }
    }
    rpc_fail_with(t->rpc, error, outcome);
}

static void on_commit(void *arg, const struct mcomp_completion *completion)
{
    struct transaction *t = arg;
    enum mcomp_txn_outcome outcome = mcomp_txn_outcome(&t->txn).outcome;
    size_t step = 0;
    if (outcome == MCOMP_TXN_COMMITTED) {
        report_commit(t);
    } else if (outcome == MCOMP_TXN_COMPARE_FAILED) {
        enum mcomp_status refusal = mcomp_txn_refused(&t->txn, &step);
        if (refusal != MCOMP_OK)
            handle_refused_step(t, refusal, step);
        else
            handle_failed_compare(t);
    } else if (outcome == MCOMP_TXN_NOT_DONE && completion->status == MCOMP_ABORTED && t->guards) {
        /* a node has a new epoch */
        forget_regions(t);
        retry(t);
    } else if (outcome == MCOMP_TXN_NOT_DONE && completion->status == MCOMP_NOT_FOUND && t->txn.steps) {
        /* the node does not say which one has moved */
        (void)txn_steps_are_stale(&t->txn, MCOMP_NOT_FOUND);
        for (size_t i = 0; i < t->target_count; i++)
            t->targets[i].is_stale = true;
        retry(t);
    } else {
        fail_commit(t, completion->error, outcome == MCOMP_TXN_UNKNOWN && t->has_writes ? MCOMP_MAYBE : MCOMP_NOT_DONE);
    }
}

static enum mcomp_status add_range(struct transaction *t, struct operation *operation, struct mcomp_error *error)
{
    const Mcomp__Api__V1__Operation *message = operation->message;
    const struct range *range = &operation->range;
    if (t->guards)
        range_guard(t->guards, range);
    switch (message->kind_case) {
    case KIND(READ):
        return mcomp_txn_read(&t->txn, range->address, operation->read.data.data, range->length, error);
    case KIND(WRITE):
        return mcomp_txn_write(&t->txn, range->address, message->write->data.data, range->length, error);
    case KIND(FETCH_ADD):
        return mcomp_txn_add(&t->txn, range->address, (uint64_t)message->fetch_add->delta, &operation->previous, error);
    default:
        return mcomp_txn_compare(&t->txn, range->address, message->check_bytes->expected.data, range->length, error);
    }
}

static enum mcomp_status add_operation(struct transaction *t, struct operation *operation, struct mcomp_error *error)
{
    uint32_t step_count = t->txn.steps ? t->txn.steps->count : 0;
    operation->number = operation->target ? step_count : t->txn.count[TXN_ITEM_COMPARE];
    switch (operation->class) {
    case CLASS_RANGE:
        return add_range(t, operation, error);
    case CLASS_LOCK:
        return lock_token_add_check(t->rpc, &t->txn, operation->message->check_lock->lock_token, error);
    case CLASS_CHANGE:
        return change_add_to_txn(&operation->change, &t->txn, operation->target->resource, error);
    default:
        return job_change_add_to_txn(&operation->job, &t->txn, operation->target->resource->jobs, error);
    }
}

static void commit(struct transaction *t)
{
    struct mcomp_error error;
    mcomp_txn_reset(&t->txn);
    if (t->guards) {
        range_guards_reset(t->guards);
        region_io_guard(&t->txn, t->guards->epochs);
    }
    for (struct operation *operation = t->operations; operation < t->operations + t->count; operation++) {
        enum mcomp_status status = add_operation(t, operation, &error);
        if (status == MCOMP_OK)
            continue;
        if (operation->class == CLASS_JOB && status == MCOMP_ABORTED) {
            operation->target->is_stale = true;
            retry(t);
        } else if (operation->class == CLASS_JOB && status == MCOMP_NOT_FOUND) {
            report_failed_condition(t, operation, NULL);
        } else {
            fail_operation(t, operation, status, error.text);
        }
        return;
    }
    if (mcomp_queue_txn(rpc_queue(t->rpc), &t->txn, rpc_time_left_ms(t->rpc), on_commit, t, &error) != MCOMP_OK)
        fail_commit(t, &error, MCOMP_NOT_DONE);
}

/* ---- opening resources ---- */

/** A cache could evict a record, and the retry would then be applied again. */
static void refuse_cache(struct transaction *t, struct target *target)
{
    if (t->has_rechecked_cache || resource_is_fresh(t->rpc, target->resource)) {
        rpc_fail(t->rpc, MCOMP_FAILED_PRECONDITION,
                 "idempotency_key: %s is a cache, which could evict the outcome: name a dictionary",
                 target->resource->name);
        return;
    }
    /* A dictionary may have replaced the cache since it was opened. */
    const struct wire_part part = dict_first_part(target->resource->dict);
    location_mark_stale(&target->resource->dict->location, &part, false);
    target->is_stale = t->has_rechecked_cache = true;
    prepare(t);
}

static void set_opening(struct transaction *t, struct target *target)
{
    t->opening = target;
    if (t->args.record)
        *t->args.is_opening_record = target == t->operations[t->args.count].target;
}

static void on_target_open(void *arg, struct resource *resource)
{
    struct transaction *t = arg;
    struct target *target = t->opening;
    target->resource = resource;
    target->is_stale = false;
    set_opening(t, NULL);
    if (!resource)
        report_failed_condition(t, target->first, NULL);
    else if (t->args.record && target == t->operations[t->args.count].target && resource->dict->cache)
        refuse_cache(t, target);
    else
        prepare(t);
}

/** Resolves the next range or opens the next target, which leads back here. Commits when there is none. */
static void prepare(void *arg)
{
    struct transaction *t = arg;
    while (t->next_range < t->count) {
        struct operation *operation = &t->operations[t->next_range++];
        if (operation->class == CLASS_RANGE || operation->class == CLASS_LOCK) {
            range_resolve(t->rpc, &operation->range, prepare, t);
            return;
        }
    }
    for (struct target *target = t->targets; target < t->targets + t->target_count; target++) {
        if (target->resource && !target->is_stale)
            continue;
        set_opening(t, target);
        if (target->resource)
            resource_refresh(t->rpc, target->resource, target->create, on_target_open, t);
        else
            resource_open(t->rpc, target->kind, target->name, target->create, on_target_open, t);
        return;
    }
    commit(t);
}

/* ---- validating ---- */

/** Sets the operation's target. Set `needs_entry` if the operation fails its condition when the target is empty. A
 *  missing target is created for any other operation, even a delete or a check for absence: only an existing structure
 *  can keep out a concurrent put until the commit. */
static enum mcomp_status set_target(struct transaction *t, struct operation *operation, enum resource_kind kind,
                                    ProtobufCBinaryData name, bool needs_entry, struct err *err)
{
    char text[RESOURCE_NAME_BYTES];
    if (resource_check_name(kind, name, text, err) != MCOMP_OK)
        return err->code;
    struct target *target = t->targets;
    while (target < t->targets + t->target_count &&
           !(target->kind == kind && resource_names_are_equal(kind, target->name, name)))
        target++;
    if (target == t->targets + t->target_count)
        t->targets[t->target_count++] = (struct target){.kind = kind, .name = name, .first = operation};
    target->create |= !needs_entry;
    operation->target = target;
    return MCOMP_OK;
}

/** Sets the reason for a condition on a version. Returns true if the key must exist. */
static bool require_version(struct operation *operation, int64_t version)
{
    operation->reason = REASON(VERSION_MISMATCH);
    return version != 0;
}

/** Sets the reason for the condition of a change, if it has one. Returns true if the key must exist. */
static bool set_change_reason(struct operation *operation)
{
    const Mcomp__Api__V1__Operation *message = operation->message;
    switch (message->kind_case) {
    case KIND(PUT):
        if (operation->change.step.has_version)
            return require_version(operation, message->put->if_version);
        operation->reason = operation->change.step.if_present ? REASON(KEY_ABSENT) : REASON(KEY_PRESENT);
        return operation->change.step.if_present;
    case KIND(DELETE):
        return message->delete_->condition_case && require_version(operation, message->delete_->if_version);
    case KIND(INCREMENT):
        operation->reason = REASON(KEY_ABSENT);
        return message->increment->if_present;
    case KIND(CHECK_KEY):
        return require_version(operation, message->check_key->version);
    default:
        return false;
    }
}

static enum mcomp_status parse_change(struct transaction *t, struct operation *operation, struct err *err)
{
    const Mcomp__Api__V1__Operation *message = operation->message;
    struct change *change = &operation->change;
    enum mcomp_status status;
    operation->class = CLASS_CHANGE;
    switch (message->kind_case) {
    case KIND(PUT):
        status = change_from_put(change, rpc_grid(t->rpc), message->put, err);
        break;
    case KIND(DELETE):
        status = change_from_delete(change, message->delete_, err);
        break;
    case KIND(INCREMENT):
        status = change_from_increment(change, message->increment, err);
        break;
    case KIND(CHECK_KEY):
        status = change_from_check_key(change, message->check_key, err);
        break;
    default:
        status = change_from_append_log(change, rpc_grid(t->rpc), message->append_log, err);
        break;
    }
    if (status != MCOMP_OK)
        return status;
    if (change->step.want_before)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "return_previous is not available in Transact: call Get first, and set if_version");
    const Mcomp__Api__V1__PutRequest *record = message == &t->record ? NULL : t->args.record;
    if (record && change->kind == RESOURCE_DICTIONARY &&
        resource_names_are_equal(change->kind, change->name, record->dictionary) &&
        bytes_equal((ProtobufCBinaryData){change->step.key_bytes, (uint8_t *)change->step.key}, record->key))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "its key is the idempotency_key: use a dictionary that holds only idempotency keys");
    return set_target(t, operation, change->kind, change->name, set_change_reason(operation), err);
}

static enum mcomp_status parse_job(struct transaction *t, struct operation *operation, const ProtobufCMessage *request,
                                   struct err *err)
{
    operation->class = CLASS_JOB;
    operation->reason = REASON(JOB_LOST);
    enum mcomp_status status = job_change_parse(&operation->job, request, err);
    return status == MCOMP_OK
               ? set_target(t, operation, RESOURCE_QUEUE, operation->job.queue, !operation->job.creates_queue, err)
               : status;
}

static enum mcomp_status parse_range(const struct transaction *t, struct operation *operation, struct range range,
                                     struct err *err)
{
    operation->class = CLASS_RANGE;
    operation->reason = REASON(BYTES_MISMATCH);
    operation->range = range;
    return range_check(&range, t->rpc, err);
}

static enum mcomp_status parse_lock_check(struct operation *operation, struct err *err)
{
    struct lock_token token = {0};
    struct mcomp_error error;
    if (lock_token_parse(&token, operation->message->check_lock->lock_token, &error) != MCOMP_OK)
        return err_set(err, error.status, "%s", error.text);
    operation->class = CLASS_LOCK;
    operation->reason = REASON(LOCK_LOST);
    operation->range = lock_token_range(&token);
    return MCOMP_OK;
}

static enum mcomp_status parse_operation(struct transaction *t, struct operation *operation, struct err *err)
{
    const Mcomp__Api__V1__Operation *message = operation->message;
    switch (message->kind_case) {
    case KIND(READ):
        return parse_range(t, operation, RANGE_OF(message->read, message->read->length), err);
    case KIND(WRITE):
        return parse_range(t, operation, RANGE_OF(message->write, message->write->data.len), err);
    case KIND(FETCH_ADD):
        return parse_range(t, operation, RANGE_OF(message->fetch_add, sizeof(uint64_t)), err);
    case KIND(CHECK_BYTES):
        return parse_range(t, operation, RANGE_OF(message->check_bytes, message->check_bytes->expected.len), err);
    case KIND(PUT):
    case KIND(DELETE):
    case KIND(INCREMENT):
    case KIND(CHECK_KEY):
    case KIND(APPEND_LOG):
        return parse_change(t, operation, err);
    case KIND(PUT_JOB):
        return parse_job(t, operation, &message->put_job->base, err);
    case KIND(FINISH_JOB):
        return parse_job(t, operation, &message->finish_job->base, err);
    case KIND(RETRY_JOB):
        return parse_job(t, operation, &message->retry_job->base, err);
    case KIND(CHECK_LOCK):
        return parse_lock_check(operation, err);
    case KIND(GET):
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "get is not available in Transact: call Get first, and add a check_key with its version");
    default:
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the operation is empty: set one of its fields");
    }
}

static bool is_write(Mcomp__Api__V1__Operation__KindCase kind)
{
    return kind != KIND(READ) && kind != KIND(CHECK_BYTES) && kind != KIND(CHECK_KEY) && kind != KIND(CHECK_LOCK);
}

/** Checks the limits of the whole transaction, and sets *read_bytes. */
static enum mcomp_status check_totals(const struct transaction *t, uint64_t *read_bytes, struct err *err)
{
    size_t on_structures = 0;
    uint64_t written_bytes = 0;
    *read_bytes = 0;
    for (const struct operation *operation = t->operations; operation < t->operations + t->args.count; operation++) {
        on_structures += operation->target != NULL;
        *read_bytes += operation->message->kind_case == KIND(READ) ? operation->range.length : 0;
        written_bytes += operation->message->kind_case == KIND(WRITE) ? operation->range.length : 0;
    }
    if (on_structures > STRUCTURE_OPERATIONS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the transaction has %zu operations on dictionaries, queues and logs: use at most %u",
                       on_structures, STRUCTURE_OPERATIONS_MAX);
    if (t->args.count - on_structures > BYTE_OPERATIONS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the transaction has %zu operations on bytes and locks: use at most %u",
                       t->args.count - on_structures, BYTE_OPERATIONS_MAX);
    uint32_t bytes_max = range_transfer_bytes_max(t->rpc);
    if (*read_bytes > bytes_max || written_bytes > bytes_max)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the transaction reads %" PRIu64 " bytes and writes %" PRIu64 ": keep each at or below %" PRIu32,
                       *read_bytes, written_bytes, bytes_max);
    return MCOMP_OK;
}

/** Validates all operations. Returns false if it has failed the call. */
static bool parse_operations(struct transaction *t)
{
    struct err err;
    for (size_t i = 0; i < t->count; i++) {
        struct operation *operation = &t->operations[i];
        operation->message = i < t->args.count ? t->args.operations[i] : &t->record;
        t->has_writes |= is_write(operation->message->kind_case);
        if (parse_operation(t, operation, &err) != MCOMP_OK) {
            fail_operation(t, operation, err.code, err.text);
            return false;
        }
    }
    return true;
}

/* ---- starting ---- */

/** Obtains all memory that the results need, so that nothing can fail after the commit. Returns false if there is
 *  none. */
static bool allocate_results(struct transaction *t, uint64_t read_bytes)
{
    uint8_t *data = rpc_alloc_buffer(t->rpc, read_bytes);
    t->results = rpc_alloc(t->rpc, t->count * sizeof(void *));
    if (!data || !t->results)
        return false;
    for (struct operation *operation = t->operations; operation < t->operations + t->count; operation++) {
        if (is_in_region(operation) && !t->guards && !(t->guards = rpc_alloc(t->rpc, sizeof *t->guards)))
            return false;
        if (operation->message->kind_case != KIND(READ))
            continue;
        mcomp__api__v1__read_response__init(&operation->read);
        operation->read.data = (ProtobufCBinaryData){operation->range.length, data};
        data += operation->range.length;
    }
    return rpc_reserve_response(t->args.responder ? t->args.responder : t->rpc,
                                read_bytes + (t->count + 2) * RESULT_BYTES_MAX);
}

static void clear_txn(void *arg)
{
    txn_clear(arg);
}

/** Returns NULL if there is no memory. */
static struct transaction *create_transaction(struct rpc *rpc, const struct transaction_args *args)
{
    struct transaction *t = rpc_alloc(rpc, sizeof *t);
    if (!t)
        return NULL;
    t->rpc = rpc;
    t->args = *args;
    t->count = args->count + (args->record != NULL);
    t->operations = rpc_alloc(rpc, t->count * sizeof *t->operations);
    t->targets = rpc_alloc(rpc, t->count * sizeof *t->targets);
    mcomp__api__v1__operation__init(&t->record);
    t->record.kind_case = KIND(PUT);
    t->record.put = (Mcomp__Api__V1__PutRequest *)args->record;
    txn_init(&t->txn, rpc_grid(rpc));
    return t->operations && t->targets && rpc_defer(rpc, clear_txn, &t->txn) ? t : NULL;
}

void transaction_run(struct rpc *rpc, const struct transaction_args *args)
{
    uint64_t read_bytes;
    struct err err;
    if (args->count > STRUCTURE_OPERATIONS_MAX + BYTE_OPERATIONS_MAX) {
        rpc_fail(
            rpc, MCOMP_INVALID_ARGUMENT,
            "the transaction has %zu operations: use at most %u on dictionaries, queues and logs, and %u on bytes and locks",
            args->count, STRUCTURE_OPERATIONS_MAX, BYTE_OPERATIONS_MAX);
        return;
    }
    struct transaction *t = create_transaction(rpc, args);
    if (!t) {
        rpc_fail_no_memory(rpc);
        return;
    }
    if (!parse_operations(t))
        return;
    if (check_totals(t, &read_bytes, &err) != MCOMP_OK)
        rpc_fail(rpc, err.code, "%s", err.text);
    else if (!allocate_results(t, read_bytes))
        rpc_fail_no_memory(rpc);
    else
        prepare(t);
}
