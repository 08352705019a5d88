/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/board.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/file_permissions.h"
#include "base/text.h"
#include "snapd/exchange.h"
#include "snapd/files/listing.h"

void board_open(struct board *board, uint32_t node, const struct config *config)
{
    *board = (struct board){.node = node, .config = config};
    pthread_mutex_init(&board->lock, NULL);
    board->state.phase = MCOMP__SNAPSHOT__V1__ROUND_STATUS__PHASE__PHASE_IDLE;
}

void board_close(struct board *board)
{
    pthread_mutex_destroy(&board->lock);
}

void board_post(struct board *board, const struct board_state *state)
{
    pthread_mutex_lock(&board->lock);
    board->state = *state;
    pthread_mutex_unlock(&board->lock);
}

void board_post_part(struct board *board, const struct board_part *part)
{
    pthread_mutex_lock(&board->lock);
    board->part = *part;
    pthread_mutex_unlock(&board->lock);
}

void board_post_copies(struct board *board, uint32_t files_without_copy, const char *problem)
{
    pthread_mutex_lock(&board->lock);
    board->files_without_copy = files_without_copy;
    if (problem)
        snprintf(board->copy_problem, sizeof board->copy_problem, "%s", problem);
    pthread_mutex_unlock(&board->lock);
}

void board_post_verified(struct board *board, const char *name)
{
    pthread_mutex_lock(&board->lock);
    snprintf(board->verified_file, sizeof board->verified_file, "%s", name);
    board->verified_utc_ns = clock_utc_ns();
    pthread_mutex_unlock(&board->lock);
}

Mcomp__Snapshot__V1__Verification *board_get_verified(struct board *board, Mcomp__Snapshot__V1__Verification *message, char name[SNAPSHOT_NAME_BYTES])
{
    mcomp__snapshot__v1__verification__init(message);
    pthread_mutex_lock(&board->lock);
    message->file = memcpy(name, board->verified_file, SNAPSHOT_NAME_BYTES);
    message->utc_ns = board->verified_utc_ns;
    pthread_mutex_unlock(&board->lock);
    return name[0] ? message : NULL;
}

void board_get_last_error(struct board *board, char text[ERR_TEXT_BYTES])
{
    pthread_mutex_lock(&board->lock);
    snprintf(text, ERR_TEXT_BYTES, "%s", board->state.leader == board->node ? board->state.last_error : "");
    pthread_mutex_unlock(&board->lock);
}

static Mcomp__Snapshot__V1__NodeRound part_message(const struct board_part *part)
{
    Mcomp__Snapshot__V1__NodeRound message = MCOMP__SNAPSHOT__V1__NODE_ROUND__INIT;
    message.round = part->round;
    message.pause_ns = part->pause_ns;
    message.pages_preserved = part->pages_preserved;
    message.paced_ns = part->paced_ns;
    message.bytes_captured = part->bytes_captured;
    message.capture_ns = part->capture_ns;
    message.complete = part->complete;
    return message;
}

/** The folder, or the one above it as long as no snapshot has made it. */
static void existing_folder(const char *directory, char path[PATH_MAX + 2])
{
    const char *slash = strrchr(directory, '/');
    if (access(directory, F_OK) != 0 && errno == ENOENT)
        snprintf(path, PATH_MAX + 2, "%.*s.", slash ? (int)(slash - directory) + 1 : 0, directory);
    else
        snprintf(path, PATH_MAX + 2, "%s/.", directory);
}

/** Could a snapshot be written now? Returns the free bytes of the disk. */
static uint64_t look_at_directory(const char *directory, char problem[ERR_TEXT_BYTES])
{
    struct statvfs disk;
    char path[PATH_MAX + 2];
    struct err err;
    problem[0] = 0;
    existing_folder(directory, path);
    if (access(path, W_OK | X_OK) != 0 || statvfs(path, &disk) != 0) {
        int sys_errno = errno;
        size_t bytes = strnlen(directory, ERR_TEXT_BYTES / 2);
        if (directory[bytes])
            bytes = text_whole(directory, bytes);
        err_path(&err, sys_errno, path, "%.*s", (int)bytes, directory);
        snprintf(problem, ERR_TEXT_BYTES, "%s", err.text);
        return 0;
    }
    return (uint64_t)disk.f_bavail * disk.f_frsize;
}

struct outgoing *board_answer(struct board *board, uint64_t id, struct snapshot_entry *files, size_t count)
{
    char copy_problem[ERR_TEXT_BYTES];
    pthread_mutex_lock(&board->lock);
    uint32_t files_without_copy = board->files_without_copy;
    memcpy(copy_problem, board->copy_problem, sizeof copy_problem);
    struct board_state state = board->state;
    Mcomp__Snapshot__V1__NodeRound part = part_message(&board->part);
    pthread_mutex_unlock(&board->lock);
    bool runs = state.phase != MCOMP__SNAPSHOT__V1__ROUND_STATUS__PHASE__PHASE_IDLE;
    Mcomp__Snapshot__V1__RoundStatus status = MCOMP__SNAPSHOT__V1__ROUND_STATUS__INIT;
    status.node = board->node;
    status.leader = state.leader;
    status.phase = state.phase;
    status.round = state.round;
    status.elapsed_ns = runs ? clock_mono_ns() - state.started_ns : 0;
    status.n_node_bytes = runs ? state.nodes : 0;
    status.node_bytes = state.node_bytes;
    status.bytes_written = runs ? state.bytes_written : 0;
    status.rounds_done = state.rounds_done;
    status.rounds_failed = state.rounds_failed;
    status.last_error = state.last_error;
    status.last_error_reason = reason_to_wire(state.last_error[0] ? state.last_error_reason : REASON_NONE);
    status.last_file = state.last_file;
    status.last = state.has_last ? &state.last : NULL;
    status.last_bytes = state.last_bytes;
    status.last_commit_ns = state.last_commit_ns;
    status.paced_ns = state.paced_ns;
    status.part = part.round ? &part : NULL;
    status.files_without_copy = files_without_copy;
    status.copy_problem = copy_problem;
    status.clock_utc_ns = clock_utc_ns();
    status.interval_ns = board->config->snapshot.interval_ns;
    status.full_interval_ns = board->config->snapshot.full_interval_ns;
    status.busy_percent = state.busy_percent;
    status.full_overdue = state.full_overdue;
    status.stamps_failed = state.stamps_failed;
    Mcomp__Snapshot__V1__Verification verified;
    char verified_name[SNAPSHOT_NAME_BYTES];
    status.verified = board_get_verified(board, &verified, verified_name);
    for (size_t i = 0; i < count; i++)
        status.damaged_files += !snapshot_entry_is_intact(&files[i]);
    if (count > 0 && !files[0].sound)
        status.damaged_file = files[0].name;
    struct snapshot_entry *newest = NULL;
    for (size_t i = 0; i < count && !newest; i++)
        newest = files[i].sound ? &files[i] : NULL;
    Mcomp__Snapshot__V1__Header header;
    if (newest) {
        listing_fill_header(&header, newest, "");
        status.newest_file = newest->name;
        status.newest_bytes = newest->merged_bytes;
        status.newest = &header;
        status.is_newest_damaged = !snapshot_entry_is_intact(newest);
    }
    char problem[ERR_TEXT_BYTES];
    status.directory_free_bytes = look_at_directory(board->config->snapshot.directory, problem);
    status.directory_problem = problem[0] ? problem : state.write_error;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS;
    response.round_status = &status;
    return exchange_result(id, &response);
}
