/* SPDX-License-Identifier: Apache-2.0 */
/** The note of a node in its state folder: that it has bytes, and which memory they are in. It outlives the memory, so a server that finds the note and no
 *  memory knows that bytes are lost, where a first start finds neither.
 *
 *  FOLDER/GRID.NODE.memory, or GRID.NODE.second.memory, a few lines of text with a CRC-32C. Blocking file I/O; any thread, one at a time for each node. */
#ifndef SERVER_RECOVERY_STATE_FILE_H
#define SERVER_RECOVERY_STATE_FILE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "config/config.h"

#define NOTE_PATH_BYTES 4352u

#define NOTE_STARTS_MAX 8u
#define NOTE_SECOND (UINT32_C(1) << 31) /* with a node's number: the memory of its second process */

/** A snapshot that a server was started with. */
struct note_start {
    uint64_t file; /* tells it from others; 0: none */
    uint64_t path; /* tells the path by which it was named */
};

/** Somebody took the node back to a snapshot. Those taken before, that one excepted, show what he did not want. */
struct note_back {
    uint64_t file;  /* tells the snapshot from others; 0: it was none */
    uint64_t round; /* of the last round before; 0: nobody did */
};

struct note {
    struct note_back back;
    uint64_t snapshots;  /* 1: there was a snapshot in this machine's folder */
    uint64_t segment_id; /* of the memory that the bytes are in, or were in when it was lost */
    uint64_t zeros_ns;   /* when that memory began with zeros, since 1970, though not all nodes were heard, or some have older snapshots; 0: it did not */
    uint64_t journal;    /* id of the journal that has the bytes, too; 0: none does */
    uint64_t journal_position; /* that journal had all records before this position; a file with fewer is an old copy */
    uint64_t lock_number;  /* no lock got a higher number; 0 if none was taken */
    uint64_t lock_segment; /* id of the memory that knows the exact number */
    struct note_start start[NOTE_STARTS_MAX]; /* the last first */
};

enum note_found {
    NOTE_NONE,    /* the node never had bytes, or was reset */
    NOTE_WHOLE,
    NOTE_DAMAGED, /* there is one, so the node had bytes; *note is all zero, and err says what is wrong with it */
    NOTE_UNKNOWN  /* the folder cannot be searched; err says why */
};

enum note_found note_read(const char *folder, const char *grid, uint32_t node, struct note *note, struct err *err);

/** Make or replace it; it is on the disk when this returns, whole at any instant. The folder is made if missing. Errors: those of open(2), write(2), fsync(2)
 *  and rename(2), with the path. */
MUST_CHECK enum mcomp_status note_write(const char *folder, const char *grid, uint32_t node, const struct note *note, struct err *err);

/** Gives a damaged state file a second name, GRID.NODE.memory.damaged, so that note_write() does not destroy it. Best effort. */
void note_preserve_damaged(const char *folder, const char *grid, uint32_t node);

/** Withdraw it: the node never had bytes. OK also if there is none. Errors: those of unlink(2). */
MUST_CHECK enum mcomp_status note_remove(const char *folder, const char *grid, uint32_t node, struct err *err);

/** Somebody deleted the bytes that the node has in this configuration, and does not want them back: kept in a file of its own, GRID.NODE.reset, until the node
 *  has a note again. Nothing is done if there is no folder. Errors: as note_write(). */
MUST_CHECK enum mcomp_status note_set_reset(const struct config *config, uint32_t node, struct err *err);
bool note_was_reset(const struct config *config, uint32_t node);

/** Its path, for messages. Returns path. */
const char *note_path(char path[NOTE_PATH_BYTES], const char *folder, const char *grid, uint32_t node);

#endif
