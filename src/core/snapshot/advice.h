/* SPDX-License-Identifier: Apache-2.0 */
/** What a snapshot process says is wrong, as people may read it. */
#ifndef CORE_SNAPSHOT_ADVICE_H
#define CORE_SNAPSHOT_ADVICE_H

#define SNAPSHOT_ADVICE "restart that snapshot process"

/** A snapshot process of an earlier version does not know its server's segment, and advises to delete it, with all data. Replaces this advice by the right one,
 *  in place. Other texts stay as they are. */
void snapshot_correct_advice(char *text);

#endif
