/* SPDX-License-Identifier: Apache-2.0 */
/** The answer to List: what is in the snapshot directory. */
#ifndef SNAPD_FILES_LISTING_H
#define SNAPD_FILES_LISTING_H

#include "net/link/outgoing.h"
#include "snapd/snapd.h"
#include "storage/snapshot/file.h"

#define LISTING_FILES_MAX 4096u /* the labeled and the newest ones; an answer stays below 4 MiB */

/** A header as far as the entry has it. */
void listing_fill_header(Mcomp__Snapshot__V1__Header *header, const struct snapshot_entry *entry, const char *grid);

/** Read the directory (blocks) and answer, with the labels that `user` can name (empty: an administrator). NULL: out of memory. */
struct outgoing *listing_answer(struct snapd *snapd, uint64_t id, const char *user);

#endif
