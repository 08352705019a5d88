/* SPDX-License-Identifier: Apache-2.0 */
/** Validation of JSON text, without building a tree. */
#ifndef BASE_JSON_CHECK_H
#define BASE_JSON_CHECK_H

#include <stddef.h>

#define JSON_DEPTH_MAX 512u /* nested arrays and objects; all clients have this limit */

/** Checks that `text` is JSON (RFC 8259) that every client reads unchanged: UTF-8, with no unpaired surrogate escape,
 *  no floating-point number beyond the range of a double, and at most JSON_DEPTH_MAX levels. Integers may have any
 *  length. `text` need not be NUL-terminated.
 *  Returns NULL if it is valid. Otherwise returns a static description of the problem, and sets *offset to its
 *  position. */
const char *json_check(const char *text, size_t bytes, size_t *offset);

#endif
