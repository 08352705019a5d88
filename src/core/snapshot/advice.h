/* SPDX-License-Identifier: Apache-2.0 */
/** Corrects error messages from snapshot processes before users see them. */
#ifndef CORE_SNAPSHOT_ADVICE_H
#define CORE_SNAPSHOT_ADVICE_H

#define SNAPSHOT_ADVICE "restart that snapshot process"

/** Older snapshot processes do not recognize a newer server's segment, and advise deleting it with all its data.
 *  Replaces that advice with SNAPSHOT_ADVICE, in place. Leaves other messages unchanged. */
void snapshot_correct_advice(char *text);

#endif
