/* SPDX-License-Identifier: Apache-2.0 */
/* preserve.c says why what is captured is right, mailbox.c why no command is ever stuck.
 *
 * Pages are copied while a writer may be changing them; the copy counts only if the compare-and-swap after it succeeds.
 *
 * The memory behind a slot may be given back when the capture is not live any more. To read the slot then takes new memory, and fails where there is
 * none, or where the server has made the object shorter: hence the look at cap_word before each copy, and the guard. A pread for each would do without
 * both, and takes twice the time. */
#include "storage/segment/capture/capture.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/crc32c.h"
#include "storage/segment/capture/preserve.h"
#include "storage/segment/copy.h"
#include "storage/segment/futex.h"
#include "storage/segment/guard.h"
#include "storage/segment/object.h"
#include "storage/segment/prefault.h"
#include "storage/segment/test_defects.h"

struct capture {
    uint32_t node_count; /* see capture_set_node_count() */
    char name[OBJECT_NAME_BYTES], pool_name[OBJECT_NAME_BYTES];
    int fd;      /* owned; the segment's object */
    uint64_t pool_inode; /* of the object of its preserved pages */
    const uint8_t *pool; /* owned mapping of it, read only; NULL: none */
    uint64_t pool_bytes;
    uint64_t inode;      /* of fd */
    uint64_t size;       /* k */
    /* owned mappings */
    const uint8_t *map; /* up to the end of the data; read only */
    uint64_t map_bytes;
    uint8_t *words; /* the pages' words */
    uint64_t words_bytes;
    struct layout_header *header;
    struct prefault *prefault; /* owned; NULL: no thread maps its pages */
    /* in them */
    const uint8_t *bytes;
    const _Atomic uint64_t *slot_of;
    const struct layout_writes *writes;
    _Atomic uint32_t *page_epoch;
};

/* ---- opening ---- */

static enum mcomp_status map_at(const struct capture *capture, uint64_t offset, uint64_t bytes, int protection, void **at, struct err *err)
{
    void *mapped = mmap(NULL, bytes, protection, MAP_SHARED, capture->fd, (off_t)offset);
    if (mapped == MAP_FAILED)
        return err_sys(err, errno, "map %" PRIu64 " bytes of shared memory %s", bytes, capture->name);
    *at = mapped;
    return MCOMP_OK;
}

/* Map what the checked header says. */
static enum mcomp_status map_sections(struct capture *capture, const struct layout_header *header, struct err *err)
{
    const struct layout_section *sections = header->fixed.section;
    uint32_t count = header->fixed.section_count;
    const struct layout_section *data = layout_section(sections, count, LAYOUT_DATA);
    const struct layout_section *words = layout_section(sections, count, LAYOUT_PAGE_EPOCH);
    uint64_t system_page = (uint64_t)sysconf(_SC_PAGESIZE), before = words->offset % system_page;
    void *map = NULL, *epochs = NULL, *top = NULL;
    enum mcomp_status code = map_at(capture, 0, data->offset + data->bytes, PROT_READ, &map, err);
    capture->map = map;
    capture->map_bytes = data->offset + data->bytes;
    if (code == MCOMP_OK)
        code = map_at(capture, words->offset - before, words->bytes + before, PROT_READ | PROT_WRITE, &epochs, err);
    capture->words = epochs;
    capture->words_bytes = words->bytes + before;
    if (code == MCOMP_OK)
        code = map_at(capture, 0, LAYOUT_HEADER_BYTES, PROT_READ | PROT_WRITE, &top, err);
    capture->header = top;
    if (code != MCOMP_OK)
        return code;
    madvise(map, capture->map_bytes, MADV_DONTDUMP);
    madvise(map, capture->map_bytes, MADV_HUGEPAGE);
    capture->bytes = capture->map + data->offset;
    capture->slot_of = (const void *)(capture->map + layout_section(sections, count, LAYOUT_SLOT_OF)->offset);
    capture->writes = (const void *)(capture->map + layout_section(sections, count, LAYOUT_WRITES)->offset);
    capture->page_epoch = (void *)(capture->words + before);
    capture->size = header->fixed.size;
    return MCOMP_OK;
}

static enum mcomp_status take_lock(struct capture *capture, const struct layout_header *header, struct err *err)
{
    if (object_lock(capture->fd, OBJECT_LOCK_CAPTURE, NULL))
        return MCOMP_OK;
    if (errno != EAGAIN && errno != EACCES)
        return err_sys(err, errno, "lock shared memory %s", capture->name);
    uint32_t pid = atomic_load(&header->capture_pid);
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "segment %s is being captured by process %" PRIu32 "%s; a node runs one snapshot process at a time, stop that one first", capture->name,
                   pid, object_process_is_here(pid) ? "" : " of another container");
}

static enum mcomp_status attach(struct capture *capture, const struct segment_options *options, struct err *err)
{
    struct layout_header header;
    struct stat st;
    capture->fd = shm_open(capture->name, O_RDWR, 0600);
    if (capture->fd < 0 && errno == ENOENT)
        return err_set(err, MCOMP_NOT_FOUND, "there is no segment %s: " SEGMENT_MISSING_TEXT, capture->name);
    if (capture->fd < 0 || fstat(capture->fd, &st) != 0)
        return object_error(capture->name, errno, "open shared memory", err);
    capture->inode = (uint64_t)st.st_ino;
    memset(&header, 0, sizeof header);
    if (pread(capture->fd, &header, sizeof header, 0) < 0)
        return err_sys(err, errno, "read shared memory %s", capture->name);
    if (layout_is_unfinished(&header, (uint64_t)st.st_size))
        return err_set(err, MCOMP_NOT_FOUND, "segment %s is being created, or its server died while creating it", capture->name);
    enum mcomp_status code = layout_check_fixed(&header, options, (uint64_t)st.st_size, capture->name, err);
    if (code == MCOMP_OK)
        code = take_lock(capture, &header, err);
    if (code == MCOMP_OK)
        code = map_sections(capture, &header, err);
    if (code == MCOMP_OK)
        atomic_store(&capture->header->capture_pid, (uint32_t)getpid());
    return code;
}

enum mcomp_status capture_open(struct capture **out, const char *grid, uint32_t node, uint32_t nodes, uint64_t size, struct err *err)
{
    *out = NULL;
    struct capture *capture = calloc(1, sizeof *capture);
    if (!capture)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a capture");
    capture->fd = -1;
    guard_install_handler();
    object_name(capture->name, grid, node, "");
    object_name(capture->pool_name, grid, node, OBJECT_PRESERVED);
    /* writers and redo_bytes are the server's affair, and not compared */
    struct segment_options options = {.grid = grid, .node = node & ~SEGMENT_SECOND, .nodes = nodes, .size = size, .writers = 1, .redo_bytes = PAGE_BYTES};
    options.captures = true;
    options.journal = true;
    options.copies = true; /* which copy is served, the server knows that freezes and cuts */
    enum mcomp_status code = attach(capture, &options, err);
    if (code != MCOMP_OK) {
        capture_close(capture);
        return code;
    }
    *out = capture;
    return MCOMP_OK;
}

void capture_prefault(struct capture *capture)
{
    if (!capture->prefault)
        capture->prefault = prefault_start(capture->map, capture->map_bytes, capture->fd);
}

static void close_pool(struct capture *capture)
{
    if (capture->pool)
        munmap((void *)(uintptr_t)capture->pool, capture->pool_bytes);
    capture->pool = NULL;
}

void capture_close(struct capture *capture)
{
    if (!capture)
        return;
    prefault_stop(capture->prefault);
    if (capture->header) {
        atomic_store(&capture->header->capture_pid, 0);
        munmap(capture->header, LAYOUT_HEADER_BYTES);
    }
    if (capture->words)
        munmap(capture->words, capture->words_bytes);
    if (capture->map)
        munmap((void *)(uintptr_t)capture->map, capture->map_bytes);
    close_pool(capture);
    if (capture->fd >= 0)
        close(capture->fd);
    free(capture);
}

bool capture_is_current(const struct capture *capture)
{
    struct stat st;
    int fd = shm_open(capture->name, O_RDONLY, 0);
    if (fd < 0)
        return false;
    bool current = fstat(fd, &st) == 0 && (uint64_t)st.st_ino == capture->inode;
    close(fd);
    return current;
}

/* ---- commands ---- */

/* Put a command into the mailbox; returns its sequence number. */
static uint32_t post(struct capture *capture, const struct segment_command *command)
{
    struct layout_mailbox *mailbox = &capture->header->mailbox;
    uint32_t sequence = atomic_fetch_add_explicit(&mailbox->last_sequence, 1, memory_order_relaxed) + 1;
    if (sequence == 0)
        sequence = atomic_fetch_add_explicit(&mailbox->last_sequence, 1, memory_order_relaxed) + 1;
    atomic_store_explicit(&mailbox->sequence, 0, memory_order_release);
    atomic_store_explicit(&mailbox->kind, command->kind, memory_order_release);
    atomic_store_explicit(&mailbox->round, command->round, memory_order_release);
    atomic_store_explicit(&mailbox->lease_ms, command->lease_ms, memory_order_release);
    atomic_store_explicit(&mailbox->node_count, capture->node_count, memory_order_release);
    atomic_store_explicit(&mailbox->mark, command->mark, memory_order_release);
    atomic_store_explicit(&mailbox->time_ns, command->time_ns, memory_order_release);
    atomic_store_explicit(&mailbox->shift_ns, command->shift_ns, memory_order_release);
    atomic_store_explicit(&mailbox->measured, command->measured, memory_order_release);
    atomic_store_explicit(&mailbox->idle_command, command->idle ? sequence : 0, memory_order_release);
    for (uint32_t i = 0; i < JOURNAL_POINTS; i++) {
        _Atomic uint64_t *seen = capture->header->seen[i];
        atomic_store_explicit(&seen[0], 0, memory_order_release); /* a kill must not pair a stream with another's position */
        atomic_store_explicit(&seen[1], command->seen[i].position, memory_order_release);
        atomic_store_explicit(&seen[0], command->seen[i].stream, memory_order_release);
    }
    atomic_store_explicit(&mailbox->sequence, sequence, memory_order_release);
    futex_call(&mailbox->calls);
    return sequence;
}

static bool take_answer(struct capture *capture, uint32_t sequence, struct segment_answer *answer)
{
    struct layout_mailbox *mailbox = &capture->header->mailbox;
    if (atomic_load_explicit(&mailbox->answered, memory_order_acquire) != sequence)
        return false;
    answer->result = atomic_load_explicit(&mailbox->result, memory_order_acquire);
    answer->max_round = atomic_load_explicit(&mailbox->max_round, memory_order_acquire);
    answer->pause_ns = atomic_load_explicit(&mailbox->pause_ns, memory_order_acquire);
    answer->last_time_ns = atomic_load_explicit(&mailbox->last_time_ns, memory_order_acquire);
    answer->last_shift_ns = atomic_load_explicit(&mailbox->last_shift_ns, memory_order_acquire);
    answer->idle = atomic_load_explicit(&mailbox->idle_answer, memory_order_acquire) == sequence;
    answer->durable.stream = atomic_load_explicit(&mailbox->durable[0], memory_order_acquire);
    answer->durable.position = atomic_load_explicit(&mailbox->durable[1], memory_order_acquire);
    return atomic_load_explicit(&mailbox->answered, memory_order_acquire) == sequence;
}

static enum mcomp_status ask_command(struct capture *capture, const struct segment_command *command, uint32_t timeout_ms, struct segment_answer *answer,
                                     struct err *err)
{
    _Atomic uint32_t *word = &capture->header->mailbox.answers;
    uint64_t deadline_ns = clock_mono_ns() + (uint64_t)timeout_ms * 1000000, now_ns = 0;
    bool runs = object_is_locked(capture->fd, OBJECT_LOCK_SERVER);
    uint32_t sequence = runs ? post(capture, command) : 0;
    while (runs && now_ns < deadline_ns) {
        uint32_t answers = atomic_load_explicit(word, memory_order_acquire);
        if (take_answer(capture, sequence, answer))
            return MCOMP_OK;
        now_ns = clock_mono_ns();
        if (now_ns < deadline_ns)
            futex_sleep(word, answers, deadline_ns - now_ns);
    }
    if (!runs || !object_is_locked(capture->fd, OBJECT_LOCK_SERVER))
        return err_set(err, MCOMP_UNAVAILABLE, "this node's server is not running");
    return err_set(err, MCOMP_UNAVAILABLE, "this node's server did not answer in %" PRIu32 " ms", timeout_ms);
}

static enum mcomp_status ask(struct capture *capture, uint32_t kind, uint32_t round, uint32_t lease_ms, uint32_t timeout_ms,
                             struct segment_answer *answer, struct err *err)
{
    return ask_command(capture, &(struct segment_command){.kind = kind, .round = round, .lease_ms = lease_ms}, timeout_ms, answer, err);
}

static enum mcomp_status refuse_answer(uint32_t result, struct err *err)
{
    return err_set(err, MCOMP_UNAVAILABLE, "this node's server gave an answer of another kind (%" PRIu32 ")", result);
}

enum mcomp_status capture_freeze(struct capture *capture, uint32_t round, uint32_t lease_ms, uint32_t timeout_ms, enum capture_freeze *outcome,
                                 uint32_t *max_round, struct err *err)
{
    struct segment_answer answer;
    enum mcomp_status code = ask(capture, SEGMENT_COMMAND_FREEZE, round, lease_ms, timeout_ms, &answer, err);
    if (code != MCOMP_OK)
        return code;
    *max_round = answer.max_round;
    switch (answer.result) {
    case SEGMENT_ANSWER_FROZEN:
        *outcome = CAPTURE_FROZEN;
        return MCOMP_OK;
    case SEGMENT_ANSWER_OLD:
        *outcome = CAPTURE_OLD;
        return MCOMP_OK;
    case SEGMENT_ANSWER_BUSY:
        *outcome = CAPTURE_BUSY;
        return MCOMP_OK;
    case SEGMENT_ANSWER_GROWN:
        *outcome = CAPTURE_GROWN;
        return MCOMP_OK;
    case SEGMENT_ANSWER_RESTORING:
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "this node's memory was lost, or is being restored from a snapshot, so there is nothing to save yet: see 'mcomp status'");
    default:
        return refuse_answer(answer.result, err);
    }
}

enum mcomp_status capture_cut(struct capture *capture, uint32_t round, uint32_t timeout_ms, bool *done, uint64_t *pause_ns, struct err *err)
{
    struct segment_answer answer;
    enum mcomp_status code = ask(capture, SEGMENT_COMMAND_CUT, round, 0, timeout_ms, &answer, err);
    if (code == MCOMP_OK && answer.result != SEGMENT_ANSWER_CUT && answer.result != SEGMENT_ANSWER_REFUSED)
        code = refuse_answer(answer.result, err);
    if (code != MCOMP_OK)
        return code;
    *done = answer.result == SEGMENT_ANSWER_CUT;
    *pause_ns = *done ? answer.pause_ns : 0;
    return MCOMP_OK;
}

enum mcomp_status capture_unfreeze(struct capture *capture, uint32_t round, uint32_t timeout_ms, struct err *err)
{
    struct segment_answer answer;
    return ask(capture, SEGMENT_COMMAND_UNFREEZE, round, 0, timeout_ms, &answer, err);
}

void capture_end(struct capture *capture, uint32_t round)
{
    preserve_end(capture->header, round, LAYOUT_END_ASKED);
    post(capture, &(struct segment_command){.kind = SEGMENT_COMMAND_END, .round = round});
}

enum mcomp_status capture_mark(struct capture *capture, const struct segment_command *command, uint32_t timeout_ms, bool *done,
                               struct segment_answer *answer, struct err *err)
{
    enum mcomp_status code = ask_command(capture, command, timeout_ms, answer, err);
    *done = code == MCOMP_OK && (answer->result == SEGMENT_ANSWER_FROZEN || answer->result == SEGMENT_ANSWER_CUT || answer->result == SEGMENT_ANSWER_OK);
    if (!*done)
        *answer = (struct segment_answer){0};
    return code;
}

void capture_set_node_count(struct capture *capture, uint32_t count)
{
    capture->node_count = count;
}

uint32_t capture_node_count(const struct capture *capture)
{
    return atomic_load(&capture->header->node_count);
}

uint32_t capture_max_round(const struct capture *capture)
{
    return atomic_load_explicit(&capture->header->max_round, memory_order_acquire);
}

uint32_t capture_lost_before(const struct capture *capture)
{
    return atomic_load_explicit(&capture->header->lost_before, memory_order_acquire);
}

/* ---- capture ---- */

static uint64_t live_word(uint32_t round)
{
    return (uint64_t)round << 1 | 1;
}

bool capture_is_live(const struct capture *capture, uint32_t round)
{
    return atomic_load_explicit(&capture->header->cap_word, memory_order_acquire) == live_word(round);
}

static const char *end_text(uint64_t why)
{
    switch (why) {
    case LAYOUT_END_ASKED:
        return "it was ended, or took too long";
    case LAYOUT_END_LIMIT:
        return "writers changed more pages than preserve_limit has room for";
    case LAYOUT_END_MEMORY:
        return "/dev/shm or the machine had no memory for more preserved pages: free some, or enlarge /dev/shm (docker run --shm-size=…)";
    case LAYOUT_END_GROUP:
        return "the server's memory limit leaves no room for more preserved pages: raise it (MemoryMax=, docker run --memory=…, mem_limit)";
    case LAYOUT_END_POOL:
        return "the restarted server had lost the preserved pages, or has another preserve_limit";
    default:
        return "a page was taken by a capture that did not finish, or the object of preserved pages was deleted";
    }
}

static bool is_pool_missing(const struct capture *capture)
{
    int fd = shm_open(capture->pool_name, O_RDONLY, 0);
    if (fd >= 0)
        close(fd);
    return fd < 0 && errno == ENOENT;
}

static enum mcomp_status refuse_dead(const struct capture *capture, uint32_t round, struct err *err)
{
    uint64_t cap_word = atomic_load_explicit(&capture->header->cap_word, memory_order_acquire);
    uint64_t end = atomic_load_explicit(&capture->header->capture_end, memory_order_acquire);
    if (cap_word >> 1 != round)
        return err_set(err, MCOMP_ABORTED, "the capture of round %08" PRIx32 " is over: the segment was cut for round %08" PRIx64, round, cap_word >> 1);
    if (cap_word & 1u && !capture->pool && is_pool_missing(capture))
        return err_set(err, MCOMP_ABORTED, "/dev/shm%s was deleted: restart this node's server", capture->pool_name);
    bool told = !(cap_word & 1u) && end >> 8 == round;
    bool was_paced = told && (end & 0xffu) == LAYOUT_END_LIMIT && capture_paced_ns(capture, round) > 0;
    return err_set(err, MCOMP_ABORTED, "the capture of round %08" PRIx32 " is over: %s%s", round, end_text(told ? (end & 0xffu) : 0),
                   was_paced ? ", and could not be slowed any further: raise preserve_limit, or use a faster disk" : "");
}

/* Is the capture of the round live, after all that was read before? */
static bool is_live_after_reading(const struct capture *capture, uint32_t round)
{
    copy_fence_after_loads();
    return atomic_load_explicit(&capture->header->cap_word, memory_order_acquire) == live_word(round) || SEGMENT_BROKEN_NO_FINAL;
}

/* Open the object that holds the preserved pages now, up to slot `slot` at least; after a restart of the server it may be another, or longer. */
static bool open_pool(struct capture *capture, uint64_t slot)
{
    struct stat st;
    uint64_t inode = atomic_load_explicit(&capture->header->pool_inode, memory_order_acquire);
    if (capture->pool && capture->pool_inode == inode && slot < capture->pool_bytes / PAGE_BYTES)
        return true;
    close_pool(capture);
    int fd = shm_open(capture->pool_name, O_RDONLY, 0);
    if (fd < 0)
        return false;
    bool found = fstat(fd, &st) == 0 && (uint64_t)st.st_ino == inode && slot < (uint64_t)st.st_size / PAGE_BYTES;
    void *pool = found ? mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_SHARED, fd, 0) : MAP_FAILED;
    close(fd);
    if (pool == MAP_FAILED)
        return false;
    madvise(pool, (size_t)st.st_size, MADV_DONTDUMP);
    madvise(pool, (size_t)st.st_size, MADV_RANDOM); /* as the server does */
    capture->pool = pool;
    capture->pool_bytes = (uint64_t)st.st_size;
    capture->pool_inode = inode;
    return true;
}

/* Copy the preserved page that a slot word names. */
static bool read_slot(struct capture *capture, uint32_t round, uint64_t slot_of, uint8_t *to)
{
    uint64_t slot = slot_of & UINT32_MAX;
    return slot_of >> 32 == round && open_pool(capture, slot) && capture_is_live(capture, round) &&
           guard_copy_out(to, capture->pool + slot * PAGE_BYTES, PAGE_BYTES);
}

/* Copy a page as it was at the cut. False: the capture is not live, or a dead one took the page. */
static bool capture_page(struct capture *capture, uint32_t round, uint64_t page, uint8_t *to)
{
    _Atomic uint32_t *epoch = &capture->page_epoch[page];
    uint32_t old = atomic_load_explicit(epoch, memory_order_acquire);
    for (;;) {
        if (old > round)
            return false;
        if (old == round)
            return read_slot(capture, round, atomic_load_explicit(&capture->slot_of[page], memory_order_acquire), to);
        segment_test_pause();
        copy_page_out(to, capture->bytes + page * PAGE_BYTES, PAGE_BYTES);
        segment_test_pause();
        if (atomic_compare_exchange_strong_explicit(epoch, &old, round, memory_order_acq_rel, memory_order_acquire))
            return true;
    }
}

static bool is_zero(const uint8_t *page)
{
    uint64_t first, any = 0;
    memcpy(&first, page, sizeof first);
    if (first != 0)
        return false;
    for (size_t at = 0; at < PAGE_BYTES; at += 64) {
        uint64_t words[8];
        memcpy(words, page + at, sizeof words);
        any = words[0] | words[1] | words[2] | words[3] | words[4] | words[5] | words[6] | words[7];
        if (any != 0)
            return false;
    }
    return true;
}

static uint32_t count_window_pages(const struct capture *capture, uint64_t offset)
{
    MC_ASSERT(offset % CAPTURE_WINDOW_BYTES == 0 && offset < capture->size);
    uint64_t left = (capture->size - offset) / PAGE_BYTES;
    return left < CAPTURE_WINDOW_PAGES ? (uint32_t)left : CAPTURE_WINDOW_PAGES;
}

uint64_t capture_stamp_token(const struct capture *capture)
{
    const struct layout_header *header = capture->header;
    copy_fence_after_loads();
    uint64_t attach = atomic_load(&header->stamp_attach), token = atomic_load(&header->stamp_token);
    return attach == atomic_load(&header->attach_count) ? token : 0;
}

uint64_t capture_find_changes(const struct capture *capture, uint32_t base_round, uint64_t offset)
{
    const struct layout_writes *writes = capture->writes + offset / PAGE_BYTES;
    uint64_t changed = 0;
    for (uint32_t i = 0, count = count_window_pages(capture, offset); i < count; i++)
        changed |= (uint64_t)(atomic_load_explicit(&writes[i].round, memory_order_relaxed) >= base_round) << i;
    return changed;
}

void capture_skip_window(struct capture *capture, uint32_t round, uint64_t offset)
{
    _Atomic uint32_t *epoch = capture->page_epoch + offset / PAGE_BYTES;
    for (uint32_t i = 0, count = count_window_pages(capture, offset); i < count; i++) {
        uint32_t old = atomic_load_explicit(&epoch[i], memory_order_relaxed);
        if (old < round) /* a plain store could undo the epoch of a later round */
            atomic_compare_exchange_strong(&epoch[i], &old, round);
    }
    atomic_fetch_add_explicit(&capture->header->mailbox.windows, 1, memory_order_relaxed);
}

enum mcomp_status capture_window(struct capture *capture, uint32_t round, uint64_t offset, uint8_t *data, struct capture_window *window,
                                 struct err *err)
{
    uint64_t first = offset / PAGE_BYTES;
    uint32_t count = count_window_pages(capture, offset);
    *window = (struct capture_window){0};
    if (!capture_is_live(capture, round))
        return refuse_dead(capture, round, err);
    for (uint32_t i = 0; i < count; i++) {
        uint8_t *to = data + window->data_bytes;
        if (!capture_page(capture, round, first + i, to))
            return refuse_dead(capture, round, err);
        if (is_zero(to))
            continue;
        window->pages |= UINT64_C(1) << i;
        window->data_bytes += PAGE_BYTES;
    }
    if (!is_live_after_reading(capture, round))
        return refuse_dead(capture, round, err);
    window->crc32c = crc32c(0, data, window->data_bytes);
    atomic_fetch_add_explicit(&capture->header->mailbox.windows, 1, memory_order_relaxed);
    return MCOMP_OK;
}

void capture_report_remainder(struct capture *capture, uint32_t round, uint64_t offset, uint64_t end)
{
    /* The release order puts all reads of the slots before their reuse. */
    uint32_t below = (uint32_t)(offset / CAPTURE_WINDOW_BYTES), from = (uint32_t)((end + CAPTURE_WINDOW_BYTES - 1) / CAPTURE_WINDOW_BYTES);
    atomic_store_explicit(&capture->header->captured_below, layout_tag_round(round, below), memory_order_release);
    atomic_store_explicit(&capture->header->captured_from, layout_tag_round(round, from), memory_order_release);
}

enum mcomp_status capture_finish(struct capture *capture, uint32_t round, struct err *err)
{
    return is_live_after_reading(capture, round) ? MCOMP_OK : refuse_dead(capture, round, err);
}

uint64_t capture_preserved(const struct capture *capture)
{
    uint64_t preserved = atomic_load_explicit(&capture->header->slot_next, memory_order_relaxed);
    return preserved < capture->size / PAGE_BYTES ? preserved : capture->size / PAGE_BYTES;
}

uint64_t capture_slots_saved(const struct capture *capture, uint32_t round)
{
    return layout_value_of_round(atomic_load_explicit(&capture->header->slots_saved, memory_order_relaxed), round, 0);
}

uint64_t capture_paced_ns(const struct capture *capture, uint32_t round)
{
    return layout_value_of_round(atomic_load_explicit(&capture->header->paced_ms, memory_order_relaxed), round, 0) * UINT64_C(1000000);
}

uint64_t capture_server_ns(const struct capture *capture)
{
    return atomic_load_explicit(&capture->header->server_ns, memory_order_relaxed);
}
