/* SPDX-License-Identifier: Apache-2.0 */
/** Lets an I/O thread busy-poll for the backup's acknowledgement before it sleeps, which saves a thread wakeup.
 *  base/spin.h decides when spinning pays off. Used only with two copies. */
#ifndef SERVER_REPLICATION_SPIN_FOR_BACKUP_H
#define SERVER_REPLICATION_SPIN_FOR_BACKUP_H

#include <ev.h>
#include <stdatomic.h>
#include <stdbool.h>

#include "base/spin.h"

struct io_thread;

/** Busy-polling state, owned by the I/O thread. */
struct spin_for_backup {
    ev_idle idle;     /* Active while polling. */
    struct spin spin; /* Times the wait of the first unconfirmed reply. */
    _Atomic bool on;  /* The thread is polling, and need not be woken. Readable by any thread. */
    void (*flush)(struct io_thread *io);
};

/** Initializes the state. `flush` resumes the connections whose output has been confirmed. */
void spin_for_backup_open(struct io_thread *io, void (*flush)(struct io_thread *io));

/** Call it when a reply is about to wait for the records before `position`. Returns true if this thread will poll,
 *  which is the `spins` argument of feed_request(). It never polls for a disk. */
bool spin_for_backup_start(struct io_thread *io, uint64_t position);

/** Call it when a reply has stopped waiting. */
void spin_for_backup_stop(struct io_thread *io);

#endif
