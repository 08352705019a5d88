/* SPDX-License-Identifier: Apache-2.0 */
/** madvise(2), with the advice of Linux 5.14 that older C libraries do not define. */
#ifndef BASE_MADVISE_H
#define BASE_MADVISE_H

#include <sys/mman.h>

#ifndef MADV_POPULATE_WRITE
#define MADV_POPULATE_WRITE 23
#endif

#endif
