/* SPDX-License-Identifier: Apache-2.0 */
/** The table of snapshot labels, and its files.
 *
 *  Each snapshot process has a replica of the table. Replicas merge in any order to the same result: for each label,
 *  the record with the highest version wins. A deleted label leaves a tombstone. Versions are a logical clock.
 *
 *  Files and messages have the same text. The checksum is the CRC-32C of all preceding lines:
 *
 *      mcomp labels 1
 *      VERSION KEY FILE      one line for each record, sorted by key; a tombstone has "-" as its file
 *      crc32c 0123abcd */
#ifndef STORAGE_SNAPSHOT_LABELS_H
#define STORAGE_SNAPSHOT_LABELS_H

#include "storage/snapshot/file.h"

#define LABEL_BYTES_MAX 64u
#define LABELS_PER_USER 32u
#define LABELS_MAX 1024u           /* of all users together */
#define LABEL_TOMBSTONES_MAX 1024u /* a replica that has missed more deletions can bring an old label back */
#define LABEL_KEY_BYTES (SNAPSHOT_USER_BYTES + LABEL_BYTES_MAX + 1)
#define LABELS_SUFFIX ".labels"
#define LABELS_UPGRADE_TEXT "labels need all snapshot processes to be upgraded"

struct label {
    char key[LABEL_KEY_BYTES];      /* "USER:NAME", or only the name for administrators */
    char file[SNAPSHOT_NAME_BYTES]; /* empty in a tombstone */
    uint64_t version;
};

/** A zeroed table is empty. */
struct label_table {
    struct label *label; /* owned; sorted by key */
    size_t count;
};

/** Checks the name of a new label. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status label_check_name(const char *name, struct err *err);

/** Returns true if `text` has the form NAME or USER:NAME. */
bool label_is_key(const char *text);

/** Builds the key of the label that `user` calls `text`. An empty user is an administrator.
 *  Errors: INVALID_ARGUMENT; PERMISSION_DENIED for another user's label. */
MUST_CHECK enum mcomp_status label_make_key(char key[LABEL_KEY_BYTES], const char *user, const char *text,
                                            struct err *err);

/** Returns what `user` calls the label, or NULL if it is another user's. */
const char *label_name_for(const struct label *label, const char *user);

void label_table_free(struct label_table *table);

/** Returns the label with this key, or NULL if it does not exist or was deleted. */
const struct label *label_table_find(const struct label_table *table, const char *key);

bool label_table_has_file(const struct label_table *table, const char *file);

/** Returns true if record `index` is a label, and no earlier record has the same file. */
bool label_table_is_first_for_file(const struct label_table *table, size_t index);

/** Returns a version above all in the table. */
uint64_t label_table_next_version(const struct label_table *table);

/** Checks that setting a label keeps the table within its limits. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status label_table_check_limits(const struct label_table *table, const char *key,
                                                      struct err *err);

/** Merges `other` into the table. Errors: RESOURCE_EXHAUSTED, and the table is unchanged. */
MUST_CHECK enum mcomp_status label_table_merge(struct label_table *table, const struct label_table *other,
                                               struct err *err);

/** Returns the table's checksum, which is 0 exactly if it is empty. */
uint32_t label_table_digest(const struct label_table *table);

/** Returns the table's text, which the caller frees, or NULL if there is no memory. */
char *label_table_format(const struct label_table *table);

/** Like label_table_merge(), for a table's text. Errors: DATA_LOSS; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status label_table_merge_text(struct label_table *table, const char *text, struct err *err);

/** Merges all of the grid's label files in a directory into the table, even if some fail. Blocks.
 *  Errors: DATA_LOSS; RESOURCE_EXHAUSTED; those of reading a file. */
MUST_CHECK enum mcomp_status label_table_load(struct label_table *table, const char *directory, const char *grid,
                                              struct err *err);

/** Durably replaces the file of one snapshot process. Each has its own, so processes that share a directory need no
 *  lock. Blocks. Errors: RESOURCE_EXHAUSTED; those of durable_file_write(). */
MUST_CHECK enum mcomp_status label_table_save(const struct label_table *table, const char *directory, const char *grid,
                                              uint32_t node, bool second, struct err *err);

#endif
