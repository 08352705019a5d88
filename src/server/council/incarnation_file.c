/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/incarnation_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "base/durable_file.h"
#include "base/log.h"
#include "server/council/files.h"

#define NUMBER_SUFFIX "incarnation"
#define MARKER_SUFFIX "replaced"
#define MARKER_TEXT "Another machine has replaced this one, so the process does not start.\n"
#define TEXT_BYTES 32u

static const char *format_path(const struct incarnation_file *file, const char *suffix, char path[COUNCIL_PATH_BYTES])
{
    snprintf(path, COUNCIL_PATH_BYTES, "%s/%s.%" PRIu32 "%s.%s", file->config->state, file->config->grid, file->node,
             file->side == COUNCIL_SECOND ? ".second" : "", suffix);
    return path;
}

/** Formats the file's content: the number and its CRC-32C. */
static const char *format_number(uint8_t number, char text[TEXT_BYTES])
{
    snprintf(text, TEXT_BYTES, "%u %08" PRIx32 "\n", number, crc32c(0, &number, sizeof number));
    return text;
}

/** Replaces a file atomically. Logs an error and returns false on failure. */
static bool write_file(const struct incarnation_file *file, const char *suffix, const char *text)
{
    char path[COUNCIL_PATH_BYTES];
    struct err err;
    const char *name = strrchr(format_path(file, suffix, path), '/') + 1;
    if (durable_file_write(file->config->state, name, text, strlen(text), &err) == MCOMP_OK)
        return true;
    log_err(LOG_WARN, "council", "incarnation", "", &err);
    return false;
}

enum mcomp_status incarnation_file_open(struct incarnation_file *file, struct err *err)
{
    char path[COUNCIL_PATH_BYTES], text[TEXT_BYTES] = "", expected[TEXT_BYTES];
    if (access(format_path(file, MARKER_SUFFIX, path), F_OK) == 0)
        return incarnation_file_report_replaced(file, err);
    int fd = open(format_path(file, NUMBER_SUFFIX, path), O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        file->state = errno == ENOENT ? INCARNATION_MISSING : INCARNATION_VOID;
        return MCOMP_OK;
    }
    (void)!read(fd, text, sizeof text - 1);
    close(fd);
    file->number = (uint8_t)strtoul(text, NULL, 10);
    file->state = strcmp(text, format_number(file->number, expected)) == 0 ? INCARNATION_STORED : INCARNATION_VOID;
    return MCOMP_OK;
}

static void *store_main(void *arg)
{
    struct incarnation_file *file = arg;
    char text[TEXT_BYTES];
    bool is_stored = write_file(file, NUMBER_SUFFIX, format_number(file->number, text));
    file->state = is_stored ? INCARNATION_STORED : INCARNATION_UNWRITABLE;
    file->written(file->arg);
    return NULL;
}

void incarnation_file_store(struct incarnation_file *file, uint8_t number)
{
    file->number = number;
    file->state = INCARNATION_WRITING;
    file->has_thread = pthread_create(&file->thread, NULL, store_main, file) == 0;
    if (!file->has_thread)
        (void)store_main(file);
}

void incarnation_file_wait(struct incarnation_file *file)
{
    if (file->has_thread)
        pthread_join(file->thread, NULL);
    file->has_thread = false;
}

void incarnation_file_mark_replaced(struct incarnation_file *file)
{
    incarnation_file_wait(file);
    if (write_file(file, MARKER_SUFFIX, MARKER_TEXT))
        (void)write_file(file, NUMBER_SUFFIX, "");
}

enum mcomp_status incarnation_file_report_replaced(const struct incarnation_file *file, struct err *err)
{
    char path[COUNCIL_PATH_BYTES];
    const bool is_second = file->side == COUNCIL_SECOND;
    return err_set(
        err, MCOMP_FAILED_PRECONDITION,
        "this machine was replaced: node %" PRIu32 "'s %s process has since started with another state "
        "directory. If this machine merely started without its disk, delete %s. Otherwise keep mcomp stopped "
        "here, and run 'mcompd --node %" PRIu32 "%s --reset' before you reuse the machine. But if the node has "
        "lost its data and this disk has it, stop the replacement, and delete that file",
        file->node, is_second ? "second" : "home", format_path(file, MARKER_SUFFIX, path), file->node,
        is_second ? " --second" : "");
}

enum mcomp_status incarnation_file_remove(const struct incarnation_file *file, struct err *err)
{
    static const char *const suffixes[] = {NUMBER_SUFFIX, MARKER_SUFFIX};
    char path[COUNCIL_PATH_BYTES];
    for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++) {
        bool is_removed = unlink(format_path(file, suffixes[i], path)) == 0;
        if (is_removed ? !durable_file_sync_directory(file->config->state) : errno != ENOENT && errno != ENOTDIR)
            return err_sys(err, errno, "cannot delete %s", path);
    }
    return MCOMP_OK;
}
