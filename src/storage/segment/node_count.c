/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/node_count.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "storage/segment/internal.h"

uint32_t segment_node_count(const struct segment *segment)
{
    return atomic_load(&segment->header->node_count);
}

static enum mcomp_status store_count(int fd, const char *name, uint32_t count, uint64_t joined_ns, struct err *err)
{
    struct stat st;
    if (fstat(fd, &st) != 0)
        return err_sys(err, errno, "inspect shared memory %s", name);
    if (st.st_size < (off_t)LAYOUT_HEADER_BYTES)
        return MCOMP_OK;
    struct layout_header *header = mmap(NULL, LAYOUT_HEADER_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (header == MAP_FAILED)
        return err_sys(err, errno, "map the header of shared memory %s", name);
    if (atomic_load(&header->ready) == LAYOUT_READY && atomic_load(&header->node_count) < count) {
        /* first, so that an older server never finds a count that it would ignore */
        atomic_fetch_or(&header->needs, LAYOUT_NEEDS_GROWTH);
        atomic_store(&header->joined_ns, joined_ns);
        atomic_store(&header->node_count, count);
    }
    munmap(header, LAYOUT_HEADER_BYTES);
    return MCOMP_OK;
}

enum mcomp_status segment_raise_node_count(const char *grid, uint32_t node, uint32_t count, uint64_t joined_ns,
                                           struct err *err)
{
    char name[OBJECT_NAME_BYTES];
    object_name(name, grid, node, "");
    int fd = shm_open(name, O_RDWR | O_CLOEXEC, 0);
    if (fd < 0)
        return errno == ENOENT ? MCOMP_OK : object_error(name, errno, "open shared memory", err);
    enum mcomp_status code = store_count(fd, name, count, joined_ns, err);
    close(fd);
    return code;
}

bool segment_has_capturer(const char *grid, uint32_t node)
{
    char name[OBJECT_NAME_BYTES];
    object_name(name, grid, node, "");
    int fd = shm_open(name, O_RDONLY | O_CLOEXEC, 0);
    if (fd < 0)
        return false;
    bool is_attached = object_is_locked(fd, OBJECT_LOCK_CAPTURE);
    close(fd);
    return is_attached;
}

bool segment_is_pristine(struct segment *segment)
{
    struct layout_header *header = segment->header;
    struct segment_writes writes;
    if (atomic_load(&header->restoring) != SEGMENT_RESTORE_NONE || atomic_load(&header->restore_id) ||
        atomic_load(&header->lost_before) || atomic_load(&segment->sessions.prepared) > 0)
        return false;
    segment_get_writes(segment, 0, segment->size, 0, &writes);
    return writes.written == 0;
}

void segment_hook_first_write(struct segment *segment, void (*hook)(void *arg), void *arg)
{
    gate_set_hook(&segment->gate, hook, arg);
}
