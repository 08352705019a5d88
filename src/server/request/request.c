/* SPDX-License-Identifier: Apache-2.0 */
/** Retained requests: their memory accounting, and their trip to a worker and back. */
#include "server/request/request.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "server/conn/conn.h"
#include "server/conn/io_thread.h"

/** Implements reply->grow. */
static const char *grow_reply(struct reply *reply, uint64_t bytes)
{
    struct retained_request *kept = reply->kept;
    struct buffers *buffers = &kept->conn->io->server->buffers;
    _Atomic uint64_t *tenant_bytes = &kept->caller.tenant->buffered;
    if (buffers_are_full(buffers, tenant_bytes))
        return BUFFERS_UNREAD_TEXT;
    uint8_t *larger = realloc(kept->reply, bytes);
    if (!larger)
        return REPLY_NO_MEMORY_TEXT;
    buffers_account(&buffers->in, kept->room, bytes);
    buffers_account(tenant_bytes, kept->room, bytes);
    kept->bytes += bytes - kept->room;
    kept->room = bytes;
    kept->reply = reply->at = larger;
    reply->limit = larger + bytes;
    return NULL;
}

static bool may_write(const struct rights *rights, const struct wire_request *message)
{
    struct err err;
    return !rights || rights_check(rights, true, message->address, message->address + message->length, &err) == MCOMP_OK;
}

/** Sets kept->refusal if the client has lost rights or the deadline has passed. */
static void check_deadline_and_rights(struct retained_request *kept)
{
    if (kept->refusal == MCOMP_OK && atomic_load_explicit(&kept->conn->revocations, memory_order_relaxed) != kept->revocations) {
        kept->refusal = MCOMP_UNAVAILABLE;
        kept->refusal_text = "the client's rights changed before the request was started";
    } else if (kept->refusal == MCOMP_OK && kept->deadline_ns && clock_mono_ns() >= kept->deadline_ns) {
        kept->refusal = MCOMP_DEADLINE_EXCEEDED;
        kept->refusal_text = "timeout_ms passed before the request was started";
    }
}

/** Executes a retained request on a worker. */
static void run_request(struct task *task, const struct executor *with)
{
    struct retained_request *kept = (struct retained_request *)task;
    struct wire_request message;
    struct reply reply = {.caller = &kept->caller, .grow = grow_reply, .kept = kept, .wait = kept->waiter.wait, .position = UINT64_MAX};
    enum execute_result executed = EXECUTED_DONE;
    kept->reply = reply.at = malloc(kept->room);
    if (kept->reply) {
        reply.limit = reply.at + kept->room;
        check_deadline_and_rights(kept);
        /* It was decoded successfully before, so a failure means out of memory. */
        if (!wire_request_decode(&message, kept->request.body, (size_t)(kept->request.end - kept->request.body), with->arena))
            executed = execute_refusal(with, &message, &reply, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
        else if (kept->refusal == MCOMP_OK)
            executed = execute(with, &message, &reply);
        else
            executed = execute_refusal(with, &message, &reply, kept->refusal, kept->refusal_text);
        arena_reset(with->arena);
    }
    kept->waits = executed == EXECUTED_WAIT;
    kept->is_counted = true;
    kept->waiter.wait = reply.wait;
    kept->reply_bytes = (size_t)(reply.at - kept->reply);
    kept->position = reply.position;
    if (kept->waits) {
        free(kept->reply);
        kept->reply = NULL;
    } else {
        if (kept->waiter.row)
            waiting_job_done(with->node->waiting, kept);
        stats_batch(with->stats, clock_mono_ns() - kept->received_ns);
        free(kept->frame); /* it may be large */
        kept->frame = NULL;
    }
    request_return(kept);
}

static void adjust_in_flight(struct retained_request *kept, uint32_t change)
{
    kept->conn->in_flight += change;
    kept->conn->io->in_flight += change;
    kept->caller.tenant->part[kept->conn->io->index].in_flight += change;
}

struct retained_request *request_retain(struct conn *conn, const struct request *request, uint8_t **frame, bool in_flight)
{
    const struct wire_request *message = &request->message;
    uint64_t bytes = (uint64_t)(request->end - request->body), reply_bytes = server_operations[message->op].reply(message);
    struct retained_request *kept = malloc(sizeof *kept + (frame ? 0 : bytes));
    if (!kept)
        return NULL;
    *kept = (struct retained_request){.task = {.run = run_request, .line = &conn->caller.tenant->jobs},
                          .request = *request,
                          .conn = conn,
                          .caller = conn->caller,
                          .received_ns = conn->received_ns,
                          .deadline_ns = message->timeout_ms ? clock_mono_ns() + message->timeout_ms * UINT64_C(1000000) : 0,
                          .bytes = sizeof *kept + bytes + reply_bytes,
                          .room = reply_bytes < REPLY_SMALL_BYTES ? REPLY_SMALL_BYTES : reply_bytes,
                          .revocations = atomic_load_explicit(&conn->revocations, memory_order_relaxed),
                          .in_flight = in_flight,
                          .waiter.share = &conn->caller.tenant->waiting,
                          .position = UINT64_MAX};
    if (frame) {
        kept->frame = *frame;
        *frame = NULL;
    } else if (bytes) {
        kept->request.body = memcpy(kept + 1, request->body, bytes);
        kept->request.end = kept->request.body + bytes;
    }
    kept->request.message.data = NULL;
    kept->request.message.txn = NULL;
    kept->request.message.full = NULL;
    kept->caller.may_create = message->op == WIRE_OP_OPEN_PART && may_write(conn->caller.rights, message);
    kept->caller.rights = NULL; /* already checked */
    kept->caller.claim = NULL;
    kept->caller.traffic = &kept->traffic;
    conn->kept++;
    conn->io->kept++;
    adjust_in_flight(kept, in_flight);
    buffers_account(&conn->io->server->buffers.in, 0, kept->bytes);
    buffers_account(&conn->caller.tenant->buffered, 0, kept->bytes);
    return kept;
}

void request_end_in_flight(struct retained_request *kept)
{
    adjust_in_flight(kept, 0u - kept->in_flight);
    kept->in_flight = false;
}

void request_return(struct retained_request *kept)
{
    struct io_thread *io = kept->conn->io;
    kept->task.next = NULL;
    pthread_mutex_lock(&io->inbox_lock);
    *(io->completed_first ? &io->completed_last->next : &io->completed_first) = &kept->task;
    io->completed_last = &kept->task;
    pthread_mutex_unlock(&io->inbox_lock);
    ev_async_send(io->loop, &io->wake);
}

void request_free(struct retained_request *kept)
{
    struct conn *conn = kept->conn;
    MC_ASSERT(conn->kept > 0 && conn->io->kept > 0);
    request_end_in_flight(kept);
    conn->kept--;
    conn->io->kept--;
    buffers_account(&conn->io->server->buffers.in, kept->bytes, 0);
    buffers_account(&conn->caller.tenant->buffered, kept->bytes, 0);
    free(kept->frame);
    free(kept->reply);
    free(kept);
}
