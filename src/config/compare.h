/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the settings in which a running process differs from its file. */
#ifndef CONFIG_COMPARE_H
#define CONFIG_COMPARE_H

#include "config/addresses.h"

/** A running server or snapshot process. */
struct config_self {
    uint32_t node;
    enum config_process process;
    struct config_endpoint outside; /* its outside address when it started; zero if it had none */
};

/** Lists the changed settings that need a restart, as in "journal_size, server.workers". Returns false if there are
 *  none. Users, certificates, other processes' addresses and nodes that have not joined are reloaded. */
bool config_list_changes(const struct config *running, const struct config *fresh, const struct config_self *self,
                         char list[ERR_TEXT_BYTES]);

#endif
