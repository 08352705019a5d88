/* SPDX-License-Identifier: Apache-2.0 */
/** The part of a Diagnose response that a process can give without serving its node. */
#ifndef SERVER_MONITOR_OP_DIAGNOSE_H
#define SERVER_MONITOR_OP_DIAGNOSE_H

#include "config/config.h"
#include "mcomp.pb-c.h"

#define HUGE_PAGES_BYTES 32u

/** Fills all fields except `peers`. `huge_pages` holds the text of that field. Waits for neither disk nor network. */
void diagnose_fill_local(const struct config *config, Mcomp__V1__DiagnoseResult *result,
                         char huge_pages[HUGE_PAGES_BYTES]);

#endif
