/* SPDX-License-Identifier: Apache-2.0 */
/** Reports on how many disks a node with two copies and a journal has its data. */
#ifndef SERVER_MONITOR_DISKS_STATUS_H
#define SERVER_MONITOR_DISKS_STATUS_H

#include "mcomp.pb-c.h"

struct primary;

/** Fills in the `disks` fields of a status whose fields for copies and the journal are set. The texts stay valid until
 *  the thread's next call. Any thread. */
void disks_status_fill(struct primary *primary, Mcomp__V1__StatusResult *status);

#endif
