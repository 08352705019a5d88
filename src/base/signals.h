/* SPDX-License-Identifier: Apache-2.0 */
/** Signal masks. Asynchronous signals are handled by one thread and blocked in all others. */
#ifndef BASE_SIGNALS_H
#define BASE_SIGNALS_H

#include <signal.h>
#include <stdbool.h>

/** Blocks all asynchronous signals in the calling thread; threads that it creates inherit the mask. Stores the old mask
 *  in *before, unless NULL. Synchronous signals such as SIGBUS stay unblocked, because the kernel would otherwise kill
 *  the process without running the handler. */
void signals_block(sigset_t *before);

/** Returns true if SIGTERM or SIGINT is pending, having arrived while the calling thread blocked it. */
bool signals_stop_pending(void);

#endif
