/* SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "history.h"

#define LINE_MAX_BYTES 2048u

bool log_open(struct log *log, const char *path)
{
    log->used = 0;
    log->file = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
    if (log->file < 0)
        fprintf(stderr, "history: %s: %s\n", path, strerror(errno));
    return log->file >= 0;
}

/** A history with a hole proves nothing: end at once. */
static void flush(struct log *log)
{
    for (size_t at = 0; at < log->used;) {
        ssize_t n = write(log->file, log->text + at, log->used - at);
        if (n <= 0) {
            fprintf(stderr, "history: cannot write the log: %s\n", strerror(errno));
            _exit(1);
        }
        at += (size_t)n;
    }
    log->used = 0;
}

void log_close(struct log *log)
{
    flush(log);
    close(log->file);
}

static void __attribute__((format(printf, 2, 3))) say(struct log *log, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    log->used += (size_t)vsnprintf(log->text + log->used, sizeof log->text - log->used, format, args);
    va_end(args);
}

static void say_call(struct log *log, uint64_t client, uint32_t lane, uint64_t time_ns, const struct item *items, size_t count)
{
    static const char *const names[] = {[ITEM_READ] = "read", [ITEM_WRITE] = "write", [ITEM_ADD] = "add", [ITEM_COMPARE] = "compare"};
    if (log->used > sizeof log->text - 2 * LINE_MAX_BYTES)
        flush(log);
    say(log, "%" PRIu64 ".%" PRIu32 " call %" PRIu64, client, lane, time_ns);
    for (size_t i = 0; i < count; i++) {
        say(log, " %s %#" PRIx64, names[items[i].kind], items[i].address);
        if (items[i].kind != ITEM_READ)
            say(log, " %#" PRIx64, items[i].value);
    }
    say(log, "\n");
}

static void say_end(struct log *log, uint64_t client, uint32_t lane, uint64_t time_ns, enum end end, const struct item *items, size_t count)
{
    static const char *const names[] = {[END_OK] = "ok", [END_DIFFERS] = "differs", [END_FAILED] = "failed", [END_UNKNOWN] = "unknown"};
    say(log, "%" PRIu64 ".%" PRIu32 " %s %" PRIu64, client, lane, names[end], time_ns);
    for (size_t i = 0; i < count && (end == END_OK || end == END_DIFFERS); i++) {
        bool wanted = end == END_DIFFERS ? items[i].kind == ITEM_COMPARE : items[i].kind == ITEM_READ || items[i].kind == ITEM_ADD;
        if (!wanted)
            continue;
        if (items[i].result == RESULT_VALUE)
            say(log, " %#" PRIx64, items[i].found);
        else
            say(log, " %s", items[i].result == RESULT_HELD ? "held" : items[i].result == RESULT_DIFFERED ? "differed" : "?");
    }
    say(log, "\n");
}

void log_call(struct log *log, uint64_t client, uint32_t lane, const struct item *items, size_t count)
{
    say_call(log, client, lane, clock_mono_ns(), items, count);
    flush(log);
}

void log_end(struct log *log, uint64_t client, uint32_t lane, enum end end, const struct item *items, size_t count)
{
    if (log->used > sizeof log->text - LINE_MAX_BYTES)
        flush(log);
    say_end(log, client, lane, clock_mono_ns(), end, items, count);
}

void log_reads(struct log *log, uint64_t client, uint64_t from_ns, uint64_t until_ns, const struct item *items, size_t count)
{
    say_call(log, client, 0, from_ns, items, count);
    say_end(log, client, 0, until_ns, END_OK, items, count);
}
