/* SPDX-License-Identifier: Apache-2.0 */
/** The entry copy: a structure's directory entry, repeated in the first page of its own region.
 *
 *  A migration or a rename writes the copy in the same transaction as the entry, in the format of
 *  region_entry_encode(). mcomp_region_grow() writes it afterwards. If the directory's node is recovered from an
 *  earlier snapshot, the copies on the other nodes show where the parts are now. A copy counts only if the structure's
 *  header is valid, and if the copy names the address at which it is found. */
#ifndef CORE_REGIONS_ENTRY_COPY_H
#define CORE_REGIONS_ENTRY_COPY_H

#define REGION_ENTRY_COPY_AT 1024u /* offset of the copy in the region */

#endif
