/* SPDX-License-Identifier: Apache-2.0 */
/** Reports on how many disks a node with two copies and a journal has its data. */
#ifndef SERVER_MONITOR_DISKS_STATUS_H
#define SERVER_MONITOR_DISKS_STATUS_H

#include "mcomp.pb-c.h"

struct primary;

/** Completes a status whose fields for copies and for the journal are filled. Its texts stay valid until the thread's next call. Any thread. */
void disks_status_fill(struct primary *primary, Mcomp__V1__StatusResult *status);

#endif
