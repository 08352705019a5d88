/* SPDX-License-Identifier: Apache-2.0 */
/** Prints elements as Python's print() does for a NumPy array, with NumPy's default options. */
#ifndef CLI_ARRAY_PRINT_H
#define CLI_ARRAY_PRINT_H

#include "cli/array/selection.h"

/** Prints the selection and a newline. Returns false if out of memory. */
MUST_CHECK bool selection_print(FILE *out, const struct array *array, const struct selection *selection);

#endif
