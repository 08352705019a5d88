/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps servers before 0.6 from opening a segment with an enlarged region directory. */
#ifndef STORAGE_SEGMENT_LARGE_DIRECTORY_H
#define STORAGE_SEGMENT_LARGE_DIRECTORY_H

#include "storage/segment/segment.h"

/** Records whether the segment holds such a directory. Thread-safe. */
void segment_set_large_directory(struct segment *segment, bool is_large);

#endif
