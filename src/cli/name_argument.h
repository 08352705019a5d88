/* SPDX-License-Identifier: Apache-2.0 */
/** Parses the names of regions and locks on the command line. Commands get their stored spelling (base/name.h), which
 *  lasts until the process exits. Only for the main thread. Errors: INVALID_ARGUMENT. */
#ifndef CLI_NAME_ARGUMENT_H
#define CLI_NAME_ARGUMENT_H

#include "cli/args.h"

/** Returns an invalid name unchanged, for the library to reject. */
const char *name_argument_encode(const char *name);

/** Parses an address, NAME or NAME+OFFSET. */
MUST_CHECK enum mcomp_status name_argument_parse_place(const char *text, struct arg_place *place, struct err *err);

/** If the place was parsed as NAME+OFFSET, returns the stored spelling of all that text as one name. Otherwise NULL. */
const char *name_argument_get_whole(const struct arg_place *place);

/** Parses a place as mcomp_lock_find() does. */
MUST_CHECK enum mcomp_status name_argument_parse_lock(const char *text, struct arg_place *place, struct err *err);

#endif
