/* SPDX-License-Identifier: Apache-2.0 */
/** The shared-memory object of a segment: its name, the lock on it, its space, its mapping. Knows nothing of its content. */
#ifndef STORAGE_SEGMENT_OBJECT_H
#define STORAGE_SEGMENT_OBJECT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "base/err.h"
#include "base/limits.h"

#define OBJECT_NAME_BYTES (GRID_NAME_BYTES_MAX + 32u)
#define OBJECT_PRESERVED ".preserved" /* ends the name of the object with the preserved pages */
#define OBJECT_RECORDS ".records"     /* … with the records of transactions that find no room in the segment */
#define OBJECT_NAMES ".names"         /* … with the saved name table */
#define OBJECT_LOCK ".lock"           /* … that has no bytes, only the lock by which servers exclude each other */

/** One object, open and locked for as long as the process lives or until object_close. One thread at a time. */
struct object {
    char name[OBJECT_NAME_BYTES]; /* "/mcomp.GRID.NODE" */
    int fd;                       /* owned; -1 when closed */
    int lock_fd;                  /* owned; of the object that ends with OBJECT_LOCK; -1: the lock is not held */
    bool keeps_old_out;           /* servers of release 0.1 cannot open it either */
    uint8_t *base;                /* owned mapping, NULL when there is none; a multiple of 2 MiB */
    uint64_t mapped_bytes;
    bool is_filled_next;          /* by its owner, before object_map(): most of what is new is going to be written with object_write() */
};

#define OBJECT_CLOSED {.fd = -1, .lock_fd = -1}

/** Name of an object of a node: "/mcomp.GRID.NODE", with SEGMENT_SECOND "/mcomp.GRID.NODE.second", and what it ends with, "" or one of the above. */
void object_name(char name[OBJECT_NAME_BYTES], const char *grid, uint32_t node, const char *end);

/* Besides the lock by which a server excludes others, record locks on these bytes of the segment tell who lives: asking for such a lock does not disturb
 * its holder, and the kernel takes it back however the holder dies. They are locks for writing, which take the right to write. Who may only read can hold a
 * lock for reading in their place, and that must keep nobody out. */
#define OBJECT_LOCK_SERVER 0
#define OBJECT_LOCK_CAPTURE 1
#define OBJECT_LOCK_SERVING 2 /* a server that serves the bytes has it, and one that only keeps a copy has not */
/* Byte 3 is reserved, because snapshot processes of 0.9 lock it. */
#define OBJECT_LOCK_VIEW 4    /* a read lock of a program that looks at the data without validating it */
#define OBJECT_LOCK_VIEWED_DATA 4096 /* such a program also locks the offsets of the viewed region in the node's data, plus this */

/** Take one of them on an open object, for as long as it is open. False when another process has it, with errno EAGAIN. *held: the lock is ours; it is not
 *  if somebody who only reads is in the way (true is returned). held may be NULL. */
bool object_lock(int fd, int byte, bool *held);
/** Does some process have it, other than through this descriptor? */
bool object_is_locked(int fd, int byte);
/** Like object_is_locked(), for any byte of a nonempty range. */
bool object_range_is_locked(int fd, uint64_t start, uint64_t length);

/** For messages: does the process with this number, which holds a lock of an object that we have not, run where we see it? Containers have numbers of
 *  their own, so it does not if the number is our own, or nobody's. */
bool object_process_is_here(uint32_t pid);

/** What failed with the object `name` (as of object_name()): whose it is, if we may not use it. text: "open shared memory" and the like. */
enum mcomp_status object_error(const char *name, int sys_errno, const char *text, struct err *err);

/** Of an object that belongs to `owner` and not to this process's user. Returns FAILED_PRECONDITION. */
enum mcomp_status object_refuse_owner(const char *name, uid_t owner, struct err *err);

/** Open the object of a node, with the lock that keeps other servers out; make an empty one when there is none, if create. pid_offset: where in an object
 *  that is in use its owner's process id (u32) stands.
 *  Errors: FAILED_PRECONDITION when another process holds the lock (names it), or when another user owns the object;
 *          NOT_FOUND when there is none and create is false. */
MUST_CHECK enum mcomp_status object_open(struct object *object, const char *grid, uint32_t node, bool create, uint64_t pid_offset, struct err *err);

/** Size in bytes. */
MUST_CHECK enum mcomp_status object_size(const struct object *object, uint64_t *bytes, struct err *err);

/** Read the first bytes; what lies behind the object's end is zero. */
MUST_CHECK enum mcomp_status object_peek(const struct object *object, void *to, size_t bytes, struct err *err);

/** Set the size. Bytes behind it are dropped. */
MUST_CHECK enum mcomp_status object_resize(const struct object *object, uint64_t bytes, struct err *err);

/** Make the object `bytes` long and map all of it, in place of an earlier mapping; every page is allocated, so that no later access can
 *  fail for want of memory. Bytes behind the former end are zero. Never shortens. Blocks while memory is allocated; where there is all of it, size does not
 *  count.
 *  Errors: RESOURCE_EXHAUSTED, with the bytes needed and those free; ABORTED: the process was asked to end (signals.h). */
MUST_CHECK enum mcomp_status object_map(struct object *object, uint64_t bytes, struct err *err);

/** Store bytes at an offset of a mapped object that no other thread or process uses yet. For long ranges of memory that was just allocated: the kernel neither
 *  clears nor maps a page that it gets as a whole. */
void object_write(const struct object *object, uint64_t offset, const void *from, uint64_t bytes);

/** Can `bytes` more be allocated in the file system of an open object, so that the machine keeps `margin` bytes of memory free? */
bool object_has_room(int fd, uint64_t bytes, uint64_t margin);

/** Before object_close(), by a process that will open the object again: keep its mapping until then. The larger the object, the longer it takes the kernel to
 *  make a mapping, and to end it. One is kept at a time. */
void object_park(struct object *object);

/** Remove the name while holding the lock: the next object_open makes a new object. */
void object_unlink(const struct object *object);

/** Unmap, unlock, close. Also on a closed one. */
void object_close(struct object *object);

#endif
