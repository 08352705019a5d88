/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/large_directory.h"

#include "storage/segment/internal.h"

void segment_set_large_directory(struct segment *segment, bool is_large)
{
    if (is_large)
        atomic_fetch_or(&segment->header->needs, LAYOUT_NEEDS_LARGE_DIRECTORY);
    else
        atomic_fetch_and(&segment->header->needs, ~(uint64_t)LAYOUT_NEEDS_LARGE_DIRECTORY);
}
