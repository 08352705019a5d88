/* SPDX-License-Identifier: Apache-2.0 */
#include "nbdkit/disk.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/limits.h"
#include "base/time_units.h"
#include "client/regions/range.h"
#include "mcomp_txn.h"

#define PIECES 16u              /* of a request, at once: as many as a node gives lanes to a session */
#define READ_BYTES (256u << 10) /* of a piece; longer ones leave the cache on their way */
#define WRITE_BYTES (60u << 10) /* of a piece of a long write: four of them with their headers are what a node receives at a time, and none is cut */
#define LOOK_MS 500             /* how often a request that waits looks around */
#define SILENCE_NS 5000000000u  /* from then on people are told */
#define GREETING_MS 2000u
#define CHECK_MS 2000u
#define TEXT_BYTES (MCOMP_ERROR_TEXT_BYTES + 128u)

struct piece {
    struct transfer *transfer;
    struct mcomp_txn *txn; /* owned; NULL until it is needed */
    uint32_t node;
    bool under_way;
};

/** A queue with connections of its own. One request uses it at a time; so nobody waits behind a node that is of no concern to him. */
struct line {
    struct line *next; /* in disk->idle, disk->writing or disk->doubtful */
    struct mcomp_queue *queue;
    struct piece pieces[PIECES];

    uint64_t address; /* of the request */
    uint32_t length;
    bool settling; /* some thread asks */
};

struct disk {
    struct mcomp *grid;
    struct mcomp_region *region;
    struct disk_host host;
    uint32_t timeout_ms;
    atomic_bool *silent; /* owned; by node: people were told that it does not answer */

    pthread_mutex_t lock;    /* guards what follows; not held while anything is waited for */
    pthread_cond_t changed;  /* monotonic clock; a line has left `writing`, or is no longer `settling` */
    struct line *idle;       /* last used first, since its memory is the most likely to be in the cache */
    struct line *writing;
    struct line *doubtful; /* their writes failed, and a node has not said yet what became of them */
};

/** One request. */
struct transfer {
    struct disk *disk;
    struct line *line;
    enum disk_action action;
    uint64_t address; /* of what no piece has yet */
    uint64_t left;
    uint64_t piece_bytes; /* at most */
    uint8_t *buffer;
    uint32_t under_way;
    bool in_doubt;
    enum mcomp_status status; /* of the first failure */
    struct mcomp_error *error;
};

static const uint8_t zeros[DISK_PIECE_BYTES];

/* ---- lines ---- */

static void close_lines(struct line *line)
{
    for (struct line *next; line; line = next) {
        next = line->next;
        mcomp_queue_close(line->queue); /* before its transactions, which may be under way */
        for (uint32_t i = 0; i < PIECES; i++)
            mcomp_txn_end(line->pieces[i].txn);
        free(line);
    }
}

static enum mcomp_status set_error(struct mcomp_error *error, enum mcomp_status status, const char *text)
{
    *error = (struct mcomp_error){.status = status, .node = MCOMP_NO_NODE};
    snprintf(error->text, sizeof error->text, "%s", text);
    return status;
}

static enum mcomp_status take_line(struct disk *disk, struct line **line, struct mcomp_error *error)
{
    pthread_mutex_lock(&disk->lock);
    *line = disk->idle;
    if (*line)
        disk->idle = (*line)->next;
    pthread_mutex_unlock(&disk->lock);
    if (*line)
        return MCOMP_OK;
    struct line *made = calloc(1, sizeof *made);
    if (!made)
        return set_error(error, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status status = mcomp_queue_open(disk->grid, &made->queue, error);
    if (status != MCOMP_OK) {
        free(made);
        return status;
    }
    *line = made;
    return MCOMP_OK;
}

static void give_line_locked(struct disk *disk, struct line *line)
{
    line->next = disk->idle;
    disk->idle = line;
}

/* ---- nodes that keep silent ---- */

static void say_silent(const struct transfer *transfer)
{
    struct disk *disk = transfer->disk;
    char text[TEXT_BYTES];
    for (uint32_t i = 0; i < PIECES; i++) {
        const struct piece *piece = &transfer->line->pieces[i];
        if (!piece->under_way || atomic_exchange(&disk->silent[piece->node], true))
            continue;
        snprintf(text, sizeof text, "node %" PRIu32 " (%s) has not answered for %u s: what is for it waits", piece->node,
                 mcomp_node_address(disk->grid, piece->node), (unsigned)(SILENCE_NS / 1000000000u));
        disk->host.say(text);
    }
}

static void hear(struct disk *disk, uint32_t node)
{
    char text[TEXT_BYTES];
    if (!atomic_load_explicit(&disk->silent[node], memory_order_relaxed) || !atomic_exchange(&disk->silent[node], false))
        return;
    snprintf(text, sizeof text, "node %" PRIu32 " (%s) answers again", node, mcomp_node_address(disk->grid, node));
    disk->host.say(text);
}

/* ---- pieces ---- */

static void start_piece(struct piece *piece);

static void fail(struct transfer *transfer, enum mcomp_status status, const struct mcomp_error *error)
{
    if (transfer->status != MCOMP_OK)
        return;
    transfer->status = status;
    *transfer->error = *error;
}

static void piece_done(void *arg, const struct mcomp_completion *completion)
{
    struct piece *piece = arg;
    struct transfer *transfer = piece->transfer;
    piece->under_way = false;
    transfer->under_way--;
    if (completion->status == MCOMP_OK) {
        hear(transfer->disk, piece->node);
    } else {
        bool changes = transfer->action != DISK_READ;
        transfer->in_doubt = transfer->in_doubt || (changes && mcomp_txn_outcome(piece->txn).outcome == MCOMP_TXN_UNKNOWN);
        fail(transfer, completion->status, completion->error);
    }
    if (transfer->left > 0 && transfer->status == MCOMP_OK)
        start_piece(piece);
}

/** Writes are transactions, since those happen once, and at the latest before mcomp_queue_settle() says so, however often connections are lost. */
static enum mcomp_status start_write(struct piece *piece, uint64_t address, const uint8_t *data, uint32_t length, struct mcomp_error *error)
{
    struct transfer *transfer = piece->transfer;
    enum mcomp_status status = MCOMP_OK;
    if (piece->txn)
        mcomp_txn_reset(piece->txn);
    else
        status = mcomp_txn_begin(transfer->disk->grid, &piece->txn, error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(piece->txn, address, data, length, error);
    if (status == MCOMP_OK)
        region_guard(transfer->disk->region, piece->txn);
    if (status == MCOMP_OK)
        status = mcomp_queue_txn(transfer->line->queue, piece->txn, transfer->disk->timeout_ms, piece_done, piece, error);
    return status;
}

/** Take over the next bytes of the request, which has some left. */
static void start_piece(struct piece *piece)
{
    struct transfer *transfer = piece->transfer;
    const struct disk *disk = transfer->disk;
    uint64_t segment = mcomp_segment_size(disk->grid), address = transfer->address, length = segment - address % segment;
    length = length < transfer->piece_bytes ? length : transfer->piece_bytes;
    length = length < transfer->left ? length : transfer->left;
    struct mcomp_error error;
    enum mcomp_status status;
    if (transfer->action == DISK_READ)
        status = mcomp_queue_region_read(transfer->line->queue, disk->region, address - mcomp_region_info(disk->region)->address, transfer->buffer, length,
                                         disk->timeout_ms, piece_done, piece, &error);
    else
        status = start_write(piece, address, transfer->action == DISK_ZERO ? zeros : transfer->buffer, (uint32_t)length, &error);
    if (status != MCOMP_OK) {
        fail(transfer, status, &error);
        return;
    }
    piece->node = (uint32_t)(address / segment);
    piece->under_way = true;
    transfer->under_way++;
    transfer->address += length;
    transfer->left -= length;
    if (transfer->buffer)
        transfer->buffer += length;
}

static void wait_for_pieces(struct transfer *transfer)
{
    const struct disk_host *host = &transfer->disk->host;
    uint64_t heard_ns = clock_mono_ns(), looked_ns = heard_ns;
    while (transfer->under_way > 0) {
        bool heard = mcomp_queue_run(transfer->line->queue, LOOK_MS) > 0;
        uint64_t now_ns = clock_mono_ns();
        heard_ns = heard ? now_ns : heard_ns;
        if (now_ns - looked_ns < LOOK_MS * NS_PER_MS)
            continue;
        looked_ns = now_ns;
        if (!host->wanted())
            mcomp_queue_cancel(transfer->line->queue);
        else if (now_ns - heard_ns >= SILENCE_NS)
            say_silent(transfer);
    }
}

/* ---- requests for the same bytes ---- */

/** The first of these lines that is about some of these bytes. */
static struct line *find(struct line *line, uint64_t address, uint32_t length)
{
    while (line && (line->address < address ? address - line->address >= line->length : line->address - address >= length))
        line = line->next;
    return line;
}

static void take_out(struct line **at, const struct line *line)
{
    while (*at != line)
        at = &(*at)->next;
    *at = line->next;
}

static void settle_locked(struct disk *disk, struct line *line)
{
    line->settling = true;
    pthread_mutex_unlock(&disk->lock);
    bool settled = mcomp_queue_settle(line->queue, LOOK_MS);
    pthread_mutex_lock(&disk->lock);
    line->settling = false;
    if (settled) {
        take_out(&disk->doubtful, line);
        give_line_locked(disk, line);
    }
    pthread_cond_broadcast(&disk->changed);
}

static void wait_changed_locked(struct disk *disk)
{
    (void)clock_cond_wait(&disk->changed, &disk->lock, clock_mono_ns() + LOOK_MS * NS_PER_MS);
}

static bool is_late(const struct disk *disk, uint64_t begin_ns)
{
    return disk->timeout_ms != MCOMP_NO_TIMEOUT && clock_mono_ns() - begin_ns >= (uint64_t)disk->timeout_ms * NS_PER_MS;
}

/** Wait until no write of these bytes is under way, and no failed one can happen any more; then a write is under way itself. A client that has lost its
 *  connection comes back on another and sends again what was not answered, while its first request is still being done. */
static enum mcomp_status enter(struct disk *disk, struct line *line, enum disk_action action, struct mcomp_error *error)
{
    uint64_t begin_ns = clock_mono_ns();
    enum mcomp_status status = MCOMP_OK;
    struct line *failed = NULL;
    pthread_mutex_lock(&disk->lock);
    while (status == MCOMP_OK) {
        failed = find(disk->doubtful, line->address, line->length);
        if (!failed && !find(disk->writing, line->address, line->length))
            break;
        if (is_late(disk, begin_ns)) {
            status = MCOMP_UNAVAILABLE;
        } else if (failed && !failed->settling) {
            settle_locked(disk, failed);
        } else {
            wait_changed_locked(disk);
        }
        pthread_mutex_unlock(&disk->lock);
        if (!disk->host.wanted())
            status = MCOMP_CANCELLED;
        pthread_mutex_lock(&disk->lock);
    }
    if (status != MCOMP_OK) {
        give_line_locked(disk, line);
    } else if (action != DISK_READ) {
        line->next = disk->writing;
        disk->writing = line;
    }
    pthread_mutex_unlock(&disk->lock);
    if (status != MCOMP_OK)
        set_error(error, status, failed ? "an earlier write of these bytes failed, and its outcome is not known yet"
                                        : "an earlier write of these bytes is still in progress");
    return status;
}

static void leave(struct disk *disk, struct line *line, enum disk_action action, bool in_doubt)
{
    in_doubt = in_doubt && !mcomp_queue_settle(line->queue, 0);
    pthread_mutex_lock(&disk->lock);
    if (action != DISK_READ)
        take_out(&disk->writing, line);
    if (in_doubt) {
        line->next = disk->doubtful;
        disk->doubtful = line;
    } else {
        give_line_locked(disk, line);
    }
    pthread_cond_broadcast(&disk->changed);
    pthread_mutex_unlock(&disk->lock);
}

/* ---- opening and closing ---- */

enum mcomp_status disk_open(struct disk **disk, struct mcomp *grid, struct mcomp_region *region, uint32_t timeout_ms, const struct disk_host *host,
                            struct mcomp_error *error)
{
    struct disk *made = calloc(1, sizeof *made);
    atomic_bool *silent = calloc(GRID_NODES_MAX, sizeof *silent); /* a region may be on an added node */
    if (!made || !silent) {
        free(made);
        free(silent);
        return set_error(error, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    }
    *made = (struct disk){.grid = grid, .region = region, .host = *host, .timeout_ms = timeout_ms, .silent = silent};
    pthread_mutex_init(&made->lock, NULL);
    clock_cond_init(&made->changed);
    *disk = made;
    return MCOMP_OK;
}

void disk_close(struct disk *disk)
{
    if (!disk)
        return;
    close_lines(disk->idle);
    close_lines(disk->doubtful);
    pthread_cond_destroy(&disk->changed);
    pthread_mutex_destroy(&disk->lock);
    free(disk->silent);
    free(disk);
}

/** The first byte of the range on one node. */
struct greeting {
    struct disk *disk;
    uint32_t node;
    uint8_t byte;
    enum mcomp_status *status; /* of the first failure that does not pass */
    struct mcomp_error *error;
};

static void greeted(void *arg, const struct mcomp_completion *completion)
{
    struct greeting *greeting = arg;
    struct disk *disk = greeting->disk;
    if (completion->status == MCOMP_OK) {
        hear(disk, greeting->node);
    } else if (completion->status == MCOMP_UNAVAILABLE || completion->status == MCOMP_DEADLINE_EXCEEDED) {
        if (!atomic_exchange(&disk->silent[greeting->node], true))
            disk->host.say(completion->error->text);
    } else if (*greeting->status == MCOMP_OK) {
        *greeting->status = completion->status;
        *greeting->error = *completion->error;
    }
}

enum mcomp_status disk_greet(struct disk *disk, uint64_t address, uint64_t length, struct mcomp_error *error)
{
    uint64_t segment = mcomp_segment_size(disk->grid);
    uint32_t first = (uint32_t)(address / segment), count = (uint32_t)((address + length - 1) / segment) - first + 1;
    struct greeting *greetings = calloc(count, sizeof *greetings);
    struct line *line;
    enum mcomp_status status = greetings ? take_line(disk, &line, error) : set_error(error, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    if (status != MCOMP_OK) {
        free(greetings);
        return status;
    }
    for (uint32_t i = 0; i < count && status == MCOMP_OK; i++) {
        greetings[i] = (struct greeting){.disk = disk, .node = first + i, .status = &status, .error = error};
        uint64_t at = i == 0 ? address : (first + i) * segment;
        if (atomic_load(&disk->silent[first + i]))
            continue; /* this client need not wait for it */
        enum mcomp_status submitted = mcomp_queue_read(line->queue, at, &greetings[i].byte, 1, GREETING_MS, greeted, &greetings[i], error);
        status = submitted == MCOMP_OK ? status : submitted;
    }
    while (mcomp_queue_pending(line->queue) > 0)
        mcomp_queue_run(line->queue, -1);
    pthread_mutex_lock(&disk->lock);
    give_line_locked(disk, line);
    pthread_mutex_unlock(&disk->lock);
    free(greetings);
    return status;
}

/* ---- requests ---- */

static enum mcomp_status attempt(struct disk *disk, enum disk_action action, uint64_t address, void *buffer, uint32_t length, struct mcomp_error *error)
{
    struct line *line;
    enum mcomp_status status = take_line(disk, &line, error);
    if (status != MCOMP_OK)
        return status;
    line->address = address;
    line->length = length;
    status = enter(disk, line, action, error);
    if (status != MCOMP_OK)
        return status;
    struct transfer transfer = {
        .disk = disk, .line = line, .action = action, .address = address, .left = length, .buffer = buffer, .error = error};
    transfer.piece_bytes = action == DISK_READ ? READ_BYTES : length <= DISK_PIECE_BYTES ? DISK_PIECE_BYTES : WRITE_BYTES;
    for (uint32_t i = 0; i < PIECES && transfer.left > 0 && transfer.status == MCOMP_OK; i++) {
        line->pieces[i].transfer = &transfer;
        start_piece(&line->pieces[i]);
    }
    wait_for_pieces(&transfer);
    leave(disk, line, action, transfer.in_doubt);
    return transfer.status;
}

/** See whether the region still has these bytes, for as long as nodes may keep silent about it. */
static enum mcomp_status find_region(struct disk *disk, uint64_t address, uint32_t length, uint64_t begin_ns, struct mcomp_error *error)
{
    uint64_t offset = address - mcomp_region_info(disk->region)->address;
    for (;;) {
        enum mcomp_status status = region_check_part(disk->region, offset, length, CHECK_MS, error);
        bool passes = status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED || status == MCOMP_RESOURCE_EXHAUSTED;
        if (!passes || is_late(disk, begin_ns))
            return status;
        if (!disk->host.wanted())
            return set_error(error, MCOMP_CANCELLED, "cancelled before it was known whether the disk still has its bytes");
    }
}

/** Want of memory or of descriptors passes, and clients take any error for a broken disk: so it is tried again, for as long as a node may keep silent. So is
 *  what a node has refused because bytes there may have changed hands. A request may be done twice, since others for its bytes wait. */
enum mcomp_status disk_do(struct disk *disk, enum disk_action action, uint64_t address, void *buffer, uint32_t length, struct mcomp_error *error)
{
    uint64_t begin_ns = clock_mono_ns();
    for (;;) {
        enum mcomp_status status = attempt(disk, action, address, buffer, length, error);
        bool refused = status == MCOMP_ABORTED;
        if ((!refused && status != MCOMP_RESOURCE_EXHAUSTED) || is_late(disk, begin_ns) || !disk->host.wanted())
            return status;
        if (refused) {
            status = find_region(disk, address, length, begin_ns, error);
            if (status != MCOMP_OK)
                return status;
            continue;
        }
        pthread_mutex_lock(&disk->lock);
        wait_changed_locked(disk);
        pthread_mutex_unlock(&disk->lock);
    }
}
