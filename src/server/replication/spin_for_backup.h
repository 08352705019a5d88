/* SPDX-License-Identifier: Apache-2.0 */
/** An I/O thread whose clients wait for the node's other process receives the confirmation itself, before it sleeps. So no thread has to be woken. base/spin.h
 *  tells when that pays. Only with two copies. */
#ifndef SERVER_REPLICATION_SPIN_FOR_BACKUP_H
#define SERVER_REPLICATION_SPIN_FOR_BACKUP_H

#include <ev.h>
#include <stdatomic.h>
#include <stdbool.h>

#include "base/spin.h"

struct io_thread;

/** Owner: the I/O thread. */
struct spin_for_backup {
    ev_idle turn;     /* runs while it looks */
    struct spin spin; /* the wait of the first that was not confirmed yet when it began */
    _Atomic bool on;  /* any thread may look: this one does not sleep, and finds by itself what is confirmed */
    void (*go_on)(struct io_thread *io);
};

/** go_on: let connections go on whose output is confirmed by now. */
void spin_for_backup_open(struct io_thread *io, void (*go_on)(struct io_thread *io));

/** An answer is about to wait. Returns whether this thread looks: feed_ask(). */
bool spin_for_backup_begin(struct io_thread *io);

/** An answer waits no more. */
void spin_for_backup_end(struct io_thread *io);

#endif
