/* SPDX-License-Identifier: Apache-2.0 */
/** Requests that wait for a fetch of the name table. They stay with their I/O thread, because locks and watches can
 *  only run there, and in arrival order. */
#include "server/conn/conn.h"
#include "server/conn/io_thread.h"
#include "server/names/name_fetcher.h"

static struct retained_request *next_waiter(const struct retained_request *waiter)
{
    return (struct retained_request *)waiter->task.next;
}

static bool is_lock_change(enum wire_op op)
{
    return op == WIRE_OP_TAKE || op == WIRE_OP_RELEASE;
}

void conn_wait_for_names(struct conn *conn, struct retained_request *retained)
{
    struct io_thread *io = conn->io;
    retained->caller.awaited_fetch = retained->waiter.wait.fetch;
    retained->task.next = NULL;
    *(io->name_waiters ? &io->last_name_waiter->next : &io->name_waiters) = &retained->task;
    io->last_name_waiter = &retained->task;
    conn->waiting_lock_changes += is_lock_change(retained->request.message.op);
    conn_note_unusual(conn);
    if (name_fetcher_has_finished(io->server->node.names, retained->caller.awaited_fetch))
        ev_async_send(io->loop, &io->wake);
}

uint64_t conn_find_earlier_lock_change(const struct conn *conn, const struct wire_request *request)
{
    uint64_t fetch = 0;
    if (!conn->waiting_lock_changes || !is_lock_change(request->op))
        return 0;
    for (const struct retained_request *waiter = (struct retained_request *)conn->io->name_waiters; waiter;
         waiter = next_waiter(waiter)) {
        if (waiter->conn == conn && is_lock_change(waiter->request.message.op) &&
            waiter->request.message.address == request->address)
            fetch = waiter->caller.awaited_fetch;
    }
    return fetch;
}

void conn_resume_name_waiters(struct io_thread *io,
                              void (*resume)(struct io_thread *io, struct retained_request *retained))
{
    uint64_t finished = 0;
    struct task **link = &io->name_waiters, *previous = NULL;
    for (const struct retained_request *waiter = (struct retained_request *)*link; waiter;
         waiter = next_waiter(waiter)) {
        if (waiter->caller.awaited_fetch > finished &&
            name_fetcher_has_finished(io->server->node.names, waiter->caller.awaited_fetch))
            /* decided in advance, so that a fetch that finishes meanwhile cannot reorder the waiters */
            finished = waiter->caller.awaited_fetch;
    }
    while (*link) {
        struct retained_request *waiter = (struct retained_request *)*link;
        if (waiter->caller.awaited_fetch > finished) {
            previous = *link;
            link = &previous->next;
            continue;
        }
        *link = waiter->task.next;
        if (!*link)
            io->last_name_waiter = previous;
        waiter->conn->waiting_lock_changes -= is_lock_change(waiter->request.message.op);
        resume(io, waiter);
    }
}
