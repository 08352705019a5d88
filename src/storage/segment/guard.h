/* SPDX-License-Identifier: Apache-2.0 */
/** Safe reads from mapped memory that its owner may truncate at any time. A plain read would then kill the process with
 *  SIGBUS. */
#ifndef STORAGE_SEGMENT_GUARD_H
#define STORAGE_SEGMENT_GUARD_H

#include <stdbool.h>
#include <stddef.h>

/** Installs the SIGBUS handler. Call it before the first guard_copy_out(), and again if another handler was installed
 *  since. Unrelated SIGBUS signals go to the previous handler. Thread-safe. */
void guard_install_handler(void);

/** Like copy_out() in copy.h, but returns false if part of the source no longer exists; `to` is then undefined.
 *  Thread-safe. */
bool guard_copy_out(void *to, const void *shared, size_t bytes);

#endif
