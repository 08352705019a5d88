/* SPDX-License-Identifier: Apache-2.0 */
/** Page tables of large mappings. The kernel fills them one page after another, and empties them so: what takes a moment for 1 GiB takes half a minute for 256.
 *  So nothing that a client waits for waits for all pages. */
#ifndef STORAGE_SEGMENT_PREFAULT_H
#define STORAGE_SEGMENT_PREFAULT_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/mman.h>

#ifndef MADV_COLLAPSE
#define MADV_COLLAPSE 25 /* since Linux 6.1 */
#endif

struct prefault; /* opaque */

/** Have a thread of low priority map the pages of a mapping that begins at `base`, so that few operations have to wait for it. All of them have memory. fd: of
 *  its object, borrowed until prefault_stop(); the thread ends when that loses its name. NULL: there is no thread, and each page is mapped when it is used. */
struct prefault *prefault_start(const uint8_t *base, uint64_t bytes, int fd);
/** Before the mapping ends. NULL is allowed. */
void prefault_stop(struct prefault *prefault);

/** Does the kernel make huge pages of shared memory for a process that asks for them, whatever the mount says? It may still have none to give. */
bool prefault_may_ask_for_huge_pages(void);

/** Map pages that have no memory yet, and so allocate it, on all processors: in huge pages, where the kernel has them. base: a multiple of their size. False:
 *  not all of them got it, or the process was asked to end. */
bool prefault_allocate(uint8_t *base, uint64_t bytes);

/** Forget where the pages are, while they are in use: each is mapped again when it is used, and munmap() has less to do. For at most `most_ms`. */
void prefault_forget(uint8_t *base, uint64_t bytes, uint32_t most_ms);

#endif
