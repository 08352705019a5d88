/* SPDX-License-Identifier: Apache-2.0 */
/** Copies out of mapped memory that its owner may take away at any instant. A plain read of what is gone ends the process (SIGBUS). */
#ifndef STORAGE_SEGMENT_GUARD_H
#define STORAGE_SEGMENT_GUARD_H

#include <stdbool.h>
#include <stddef.h>

/** Before the first guard_copy_out(), and again if somebody else has taken SIGBUS since: that signal comes here from now on. What has another cause goes on
 *  to whoever had it before. Any thread. */
void guard_start(void);

/** As copy_out() of copy.h. false: some of it is gone, and `to` holds anything. Any thread. */
bool guard_copy_out(void *to, const void *shared, size_t bytes);

#endif
