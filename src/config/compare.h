/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the settings in which a running process differs from its file. */
#ifndef CONFIG_COMPARE_H
#define CONFIG_COMPARE_H

#include "config/config.h"

/** Lists the changed settings that need a restart, as in "journal_size, server.workers". Returns false if there are
 *  none. Users, certificates and nodes that have not joined are reloaded, and do not count. */
bool config_list_changes(const struct config *running, const struct config *fresh, char list[ERR_TEXT_BYTES]);

#endif
