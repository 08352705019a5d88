/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the command that a user probably meant. */
#ifndef CLI_COMMAND_HINT_H
#define CLI_COMMAND_HINT_H

/** Returns the full name of the command in `group` that `action` is a synonym or a misspelling of, or NULL. */
const char *command_hint(const char *group, const char *action);

#endif
