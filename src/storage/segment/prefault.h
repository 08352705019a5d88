/* SPDX-License-Identifier: Apache-2.0 */
/** Page table management for large mappings. The kernel populates and tears down page tables one page at a time, which
 *  is quick for 1 GiB but takes half a minute for 256 GiB. These functions keep that work out of the clients' way. */
#ifndef STORAGE_SEGMENT_PREFAULT_H
#define STORAGE_SEGMENT_PREFAULT_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/mman.h>

#ifndef MADV_COLLAPSE
#define MADV_COLLAPSE 25 /* since Linux 6.1 */
#endif

struct prefault; /* opaque */

/** Starts a low-priority thread that prefaults a mapping, whose pages must all be allocated. `fd` is the mapped object,
 *  borrowed until prefault_stop(); the thread exits if the object is unlinked. Returns NULL if the thread cannot start,
 *  in which case pages fault in on first use. */
struct prefault *prefault_start(const uint8_t *base, uint64_t bytes, int fd);
/** Stops and frees the prefault thread. Call it before unmapping. Accepts NULL. */
void prefault_stop(struct prefault *prefault);

/** Returns true if the kernel supports MADV_COLLAPSE, which requests huge pages regardless of mount options. The
 *  request may still fail. */
bool prefault_supports_collapse(void);

/** Allocates and maps pages on all CPUs, using huge pages where available. `base` must be aligned to a huge page.
 *  Returns false if allocation failed or the process received a termination signal. */
bool prefault_allocate(uint8_t *base, uint64_t bytes);

/** Drops page table entries for up to `max_ms`, to speed up a later munmap(). The mapping stays usable: pages fault
 *  back in on access. */
void prefault_drop_mappings(uint8_t *base, uint64_t bytes, uint32_t max_ms);

#endif
