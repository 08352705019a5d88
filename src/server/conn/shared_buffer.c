/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/shared_buffer.h"

#include <fcntl.h>
#include <linux/magic.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "base/test_defects.h"

/** Returns the file's mapping, or NULL if reading that could raise SIGBUS: after the client has truncated the file, or
 *  has punched a hole into one of huge pages. */
static const uint8_t *map_file(int fd)
{
    struct stat st;
    struct statfs fs;
    int seals = fcntl(fd, F_GET_SEALS); /* first, so that the size is final */
    if (seals < 0 || (!(seals & F_SEAL_SHRINK) && !DEFECT(SHARED_BUFFER_MAY_SHRINK)) || fstatfs(fd, &fs) != 0 ||
        fs.f_type != TMPFS_MAGIC || fstat(fd, &st) != 0 || st.st_size != SHARED_BUFFER_BYTES)
        return NULL;
    void *map = mmap(NULL, SHARED_BUFFER_BYTES, PROT_READ, MAP_SHARED, fd, 0);
    return map == MAP_FAILED ? NULL : map;
}

ssize_t shared_buffer_receive(const uint8_t **buffer, int socket, void *to, size_t space)
{
    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
    struct iovec part = {to, space};
    /* Without the padding there is space for only one descriptor, and the kernel closes any others. */
    struct msghdr message = {
        .msg_iov = &part, .msg_iovlen = 1, .msg_control = control, .msg_controllen = CMSG_LEN(sizeof(int))};
    ssize_t received = recvmsg(socket, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    const struct cmsghdr *rights = received >= 0 ? CMSG_FIRSTHDR(&message) : NULL;
    if (rights && rights->cmsg_level == SOL_SOCKET && rights->cmsg_type == SCM_RIGHTS &&
        rights->cmsg_len == CMSG_LEN(sizeof(int))) {
        int fd;
        memcpy(&fd, CMSG_DATA(rights), sizeof fd);
        if (!*buffer)
            *buffer = map_file(fd);
        close(fd);
    }
    return received;
}

void shared_buffer_close(const uint8_t *buffer)
{
    if (buffer)
        munmap((void *)buffer, SHARED_BUFFER_BYTES);
}
