/* SPDX-License-Identifier: Apache-2.0 */
/** Inspects a node's segment without opening it, so that the caller can decide whether to take it over. */
#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "storage/segment/internal.h"

/** Returns true if a follower has opened the memory, and has left the redo record of a killed server valid. */
static bool has_stale_redo(int fd, const struct layout_header *header)
{
    if (atomic_load(&header->stamp_attach) != 0 || atomic_load(&header->tail_current) > 1 ||
        !(atomic_load(&header->needs) & LAYOUT_NEEDS_COPY))
        return false;
    const struct layout_section *section = layout_redo_section(header);
    uint32_t valid;
    for (uint64_t at = 0; section->element_bytes > 0 && at < section->bytes; at += section->element_bytes) {
        if (pread(fd, &valid, sizeof valid, (off_t)(section->offset + at)) != sizeof valid)
            break;
        if (valid != REDO_INVALID && valid != REDO_VALID_FOLLOWED)
            return true;
    }
    return false;
}

static enum mcomp_status inspect_header(int fd, const char *name, struct segment_found *found, struct err *err)
{
    struct layout_header header = {0};
    struct stat st;
    if (fstat(fd, &st) != 0 || pread(fd, &header, sizeof header, 0) < 0)
        return err_sys(err, errno, "read shared memory %s", name);
    found->exists = !layout_is_unfinished(&header, (uint64_t)st.st_size);
    found->max_round = found->exists ? atomic_load(&header.max_round) : 0;
    found->last_cut = found->exists ? (uint32_t)(atomic_load(&header.cap_word) >> 1) : 0;
    found->first_cut = found->exists ? atomic_load(&header.first_cut) : 0;
    found->back_round = found->exists ? (uint32_t)atomic_load(&header.back_round) : 0;
    found->back_file = found->exists ? atomic_load(&header.back_file) : 0;
    found->initial_nodes = found->exists ? header.fixed.nodes : 0;
    found->node_count = found->exists ? atomic_load(&header.node_count) : 0;
    found->joined_ns = found->exists ? atomic_load(&header.joined_ns) : 0;
    found->marked = atomic_load(&header.needs) & LAYOUT_NEEDS_COPY;
    found->replaying = atomic_load(&header.needs) & LAYOUT_NEEDS_REPLAY;
    found->journal = atomic_load(&header.copy.log_id);
    found->journal_last = atomic_load(&header.copy.log_last);
    found->is_fresh_replay = found->journal_last && found->journal_last == atomic_load(&header.replay_last);
    found->generation = found->exists ? atomic_load(&header.copy.generation) : 0;
    found->lost =
        found->exists && atomic_load(&header.restoring) != SEGMENT_RESTORE_NONE && atomic_load(&header.lost_s) != 0;
    found->resyncing = found->exists && atomic_load(&header.copy.filling);
    found->has_stale_redo = found->exists && has_stale_redo(fd, &header);
    found->whole = found->exists && atomic_load(&header.restoring) == SEGMENT_RESTORE_NONE && !found->resyncing &&
                   !found->replaying;
    return MCOMP_OK;
}

bool segment_is_served(const char *grid, uint32_t node)
{
    char name[OBJECT_NAME_BYTES];
    object_name(name, grid, node, "");
    int fd = shm_open(name, O_RDONLY | O_CLOEXEC, 0);
    if (fd < 0)
        return false;
    bool served = object_is_locked(fd, OBJECT_LOCK_SERVING);
    close(fd);
    return served;
}

enum mcomp_status segment_mark_fresh_replay(const char *grid, uint32_t node, struct err *err)
{
    char name[OBJECT_NAME_BYTES];
    uint64_t last;
    object_name(name, grid, node, "");
    int fd = shm_open(name, O_RDWR | O_CLOEXEC, 0);
    if (fd < 0)
        return object_error(name, errno, "open shared memory", err);
    bool is_done = pread(fd, &last, sizeof last, offsetof(struct layout_header, copy.log_last)) == sizeof last &&
                   pwrite(fd, &last, sizeof last, offsetof(struct layout_header, replay_last)) == sizeof last;
    enum mcomp_status code = is_done ? MCOMP_OK : err_sys(err, errno, "update shared memory %s", name);
    close(fd);
    return code;
}

enum mcomp_status segment_find(const char *grid, uint32_t node, struct segment_found *found, struct err *err)
{
    char name[OBJECT_NAME_BYTES];
    *found = (struct segment_found){0};
    object_name(name, grid, node, "");
    int fd = shm_open(name, O_RDONLY | O_CLOEXEC, 0);
    if (fd < 0)
        return errno == ENOENT ? MCOMP_OK : object_error(name, errno, "open shared memory", err);
    enum mcomp_status code = inspect_header(fd, name, found, err);
    close(fd);
    return code;
}
