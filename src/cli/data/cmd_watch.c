/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp watch: changes as they happen. */
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "cli/commands.h"
#include "cli/data/source.h"
#include "cli/interrupt.h"
#include "cli/output/out.h"
#include "cli/output/output.h"
#include "cli/place.h"
#include "client/regions/range.h"
#include "core/regions/format.h"
#include "mcomp_look.h"
#include "mcomp_region.h"

#define SHOWN_BYTES 8u /* of each side, in text */

struct watch_settings {
    struct arg_place at;
    uint64_t length;
    uint64_t count;    /* 0: any number */
    const char *until; /* hexadecimal digits; NULL: for ever */
};

static const struct arg_spec options[] = {
    {.name = "count", .letter = 'n', .kind = ARG_COUNT, .value = "N", .min = 1, .max = UINT32_MAX, .offset = offsetof(struct watch_settings, count),
     .help = "stop after N changes"},
    {.name = "until", .kind = ARG_TEXT, .value = "HEX", .offset = offsetof(struct watch_settings, until),
     .help = "stop when the range begins with these bytes, at once\n"
             "if it already does"},
};

static const struct arg_spec operands[] = {
    {.name = "ADDR", .kind = ARG_PLACE, .offset = offsetof(struct watch_settings, at),
     .help = "address, or NAME or NAME+OFFSET of a region"},
    {.name = "LEN", .kind = ARG_LENGTH, .offset = offsetof(struct watch_settings, length), .help = "number of bytes, at most 16 MiB; a region needs none"},
};

struct watching {
    const struct cli *cli;
    const struct watch_settings *settings;
    struct mcomp_watch *watch;
    struct interrupt interrupt;
    struct source until; /* length 0: none */
    uint64_t seen;       /* changes */
    struct mcomp *grid;
    struct mcomp_region *region; /* owned; NULL for plain addresses */
    uint64_t address, length;    /* the watched range */
    bool is_unconfirmed;         /* the last check of the region got no response */
};

/* ---- printing ---- */

#define TIME_BYTES 40u

/** "12:34:56.789", local time. */
static const char *clock_text(char text[TIME_BYTES])
{
    uint64_t now_ns = clock_utc_ns();
    time_t seconds = (time_t)(now_ns / 1000000000u);
    struct tm tm;
    size_t used = strftime(text, TIME_BYTES, "%H:%M:%S", localtime_r(&seconds, &tm));
    snprintf(text + used, TIME_BYTES - used, ".%03u", (unsigned)(now_ns / 1000000u % 1000u));
    return text;
}

/** "2026-01-31T12:34:56.789Z". */
static const char *utc_text(char text[TIME_BYTES])
{
    uint64_t now_ns = clock_utc_ns();
    time_t seconds = (time_t)(now_ns / 1000000000u);
    struct tm tm;
    size_t used = strftime(text, TIME_BYTES, "%Y-%m-%dT%H:%M:%S", gmtime_r(&seconds, &tm));
    snprintf(text + used, TIME_BYTES - used, ".%03uZ", (unsigned)(now_ns / 1000000u % 1000u));
    return text;
}

static void put_hex(const uint8_t *bytes, uint64_t length)
{
    for (uint64_t i = 0; i < length && i < SHOWN_BYTES; i++)
        printf("%s%02x", i ? " " : "", bytes[i]);
    if (length > SHOWN_BYTES)
        printf(" ..");
}

static char *hex_text(const uint8_t *bytes, uint64_t length)
{
    static const char digits[] = "0123456789abcdef";
    char *text = malloc(2 * length + 1);
    for (uint64_t i = 0; text && i < length; i++) {
        text[2 * i] = digits[bytes[i] >> 4];
        text[2 * i + 1] = digits[bytes[i] & 15];
    }
    if (text)
        text[2 * length] = 0;
    return text;
}

static json_t *json_head(const char *event, const struct mcomp_change *change)
{
    char time[TIME_BYTES];
    return json_pack("{s:s, s:s, s:i, s:o, s:o}", "time", utc_text(time), "event", event, "node", (int)change->node, "address",
                     output_json_number(change->address), "length", output_json_number(change->length));
}

static bool tell_bytes(const struct watching *watching, const struct mcomp_change *change)
{
    if (watching->cli->json) {
        char *before = hex_text(change->before, change->length), *after = hex_text(change->after, change->length);
        json_t *document = json_head("change", change);
        int failed = !before || !after || !document || json_object_set_new(document, "before", json_string(before)) != 0 ||
                     json_object_set_new(document, "after", json_string(after)) != 0 ||
                     json_object_set_new(document, "writes", output_json_number(change->writes)) != 0;
        free(before);
        free(after);
        if (failed) {
            json_decref(document);
            document = NULL;
        }
        return output_json_line(document, stdout);
    }
    char time[TIME_BYTES];
    printf("%s  0x%08" PRIx64 "  %6" PRIu64 " B  ", clock_text(time), change->address, change->length);
    put_hex(change->before, change->length);
    printf("  ->  %s", watching->cli->out_colour ? COLOUR_GREEN : "");
    put_hex(change->after, change->length);
    printf("%s", watching->cli->out_colour ? COLOUR_OFF : "");
    if (change->writes > 1)
        printf("  (%" PRIu64 " writes to the page since the last check)", change->writes);
    return putchar('\n') != EOF;
}

static bool tell_node(const struct watching *watching, const struct mcomp_change *change)
{
    static const char *const events[] = {[MCOMP_CHANGE_BEGIN] = "begin", [MCOMP_CHANGE_LOST] = "lost", [MCOMP_CHANGE_BACK] = "back"};
    if (change->kind == MCOMP_CHANGE_LOST)
        cli_message(watching->cli, "%s; changes from 0x%" PRIx64 " to 0x%" PRIx64 " may be missed until it is back", change->error->text, change->address,
                    change->address + change->length - 1);
    else if (change->kind == MCOMP_CHANGE_BACK)
        cli_message(watching->cli, "node %" PRIu32 " is back: changes made in the meantime are shown as one", change->node);
    return !watching->cli->json || output_json_line(json_head(events[change->kind], change), stdout);
}

/* ---- watching ---- */

static bool is_reached(const struct watching *watching)
{
    const struct source *until = &watching->until;
    return until->length > 0 && memcmp(mcomp_watch_bytes(watching->watch), until->memory, until->length) == 0;
}

/** Wait for something to tell, or a signal (false). */
static bool wait_for_news(struct watching *watching)
{
    struct pollfd fds[] = {{.fd = mcomp_watch_fd(watching->watch), .events = POLLIN}, {.fd = watching->interrupt.fd, .events = POLLIN},
                           {.fd = STDOUT_FILENO, .events = 0}};
    while (poll(fds, 3, -1) < 0 && errno == EINTR)
        ;
    return !(fds[1].revents && interrupt_take(&watching->interrupt)) && !(fds[2].revents & OUT_GONE); /* nobody reads our output any more */
}

/** Moves the watch to the new address of a structure that has migrated. Returns NOT_FOUND if the region was dropped instead. */
static enum mcomp_status follow_migration(struct watching *watching, struct mcomp_error *error)
{
    const struct mcomp_region_info *before = mcomp_region_info(watching->region);
    struct mcomp_region *region;
    struct mcomp_watch *moved;
    uint64_t address;
    enum mcomp_status status = mcomp_region_open(watching->grid, before->name, &region, cli_timeout_ms(watching->cli), error);
    if (status != MCOMP_OK)
        return status;
    bool is_same = mcomp_region_info(region)->id == before->id && mcomp_region_info(region)->created_ns == before->created_ns;
    status = is_same ? mcomp_region_address(region, watching->settings->at.address, watching->length, &address, error) : MCOMP_NOT_FOUND;
    if (status == MCOMP_OK)
        status = mcomp_watch_open(watching->grid, address, watching->length, &moved, error);
    if (status != MCOMP_OK) {
        mcomp_region_close(region);
        return status;
    }
    cli_message(watching->cli, "%s has moved: now watching from 0x%" PRIx64 "; changes during the move are not shown", before->name, address);
    region_guard_watch(region, moved);
    mcomp_watch_close(watching->watch);
    mcomp_region_close(watching->region);
    watching->watch = moved;
    watching->region = region;
    watching->address = address;
    return MCOMP_OK;
}

/** Checks the region after error->node has refused the watch. Returns OK if the watch may go on. It is refused again if the check got no response. */
static enum mcomp_status confirm_region(struct watching *watching, struct mcomp_error *error)
{
    uint64_t node_end = (error->node + UINT64_C(1)) * mcomp_segment_size(watching->grid), end = watching->address + watching->length;
    enum mcomp_status status = place_confirm(watching->region, (end < node_end ? end : node_end) - 1, 1, cli_timeout_ms(watching->cli), error);
    if (status == MCOMP_NOT_FOUND && region_is_structure_name(mcomp_region_info(watching->region)->name))
        status = follow_migration(watching, error);
    bool is_unconfirmed = status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
    if (is_unconfirmed && !watching->is_unconfirmed)
        cli_message(watching->cli, "%s; changes may be missed until it is back", error->text);
    watching->is_unconfirmed = is_unconfirmed;
    return is_unconfirmed ? MCOMP_OK : status;
}

/** All that there is to tell now. true: go on. */
static bool tell_all(struct watching *watching, enum cli_exit *code)
{
    for (;;) {
        struct mcomp_change change;
        struct mcomp_error error;
        enum mcomp_status status = mcomp_watch_next(watching->watch, 0, &change, &error);
        if (status == MCOMP_ABORTED && watching->region && (status = confirm_region(watching, &error)) == MCOMP_OK) {
            if (!interrupt_take(&watching->interrupt))
                continue;
            *code = CLI_INTERRUPTED;
            return false;
        }
        if (status == MCOMP_DEADLINE_EXCEEDED)
            return true;
        *code = status == MCOMP_OK ? CLI_DONE : cli_fail(watching->cli, &error, false);
        if (status != MCOMP_OK)
            return false;
        bool told = change.kind == MCOMP_CHANGE_BYTES ? tell_bytes(watching, &change) : tell_node(watching, &change);
        *code = told ? cli_finish_output(watching->cli, CLI_DONE) : CLI_FAILED; /* main() says why */
        if (*code != CLI_DONE)
            return false;
        watching->seen += change.kind == MCOMP_CHANGE_BYTES;
        if (watching->seen > 0 && watching->seen == watching->settings->count)
            return false;
    }
}

static enum cli_exit watch_range(struct watching *watching)
{
    enum cli_exit code = CLI_DONE;
    while (tell_all(watching, &code)) {
        if (is_reached(watching))
            return CLI_DONE;
        if (!wait_for_news(watching))
            return watching->interrupt.taken ? CLI_INTERRUPTED : cli_end_by_sigpipe();
    }
    return code;
}

static enum cli_exit open_and_watch(struct watching *watching, struct mcomp *grid)
{
    const struct watch_settings *settings = watching->settings;
    struct mcomp_error error;
    struct err err;
    struct arg_place at = settings->at;
    uint64_t length = settings->length;
    enum cli_exit placed = place_open(watching->cli, grid, &at, &length, &watching->region);
    if (placed != CLI_DONE)
        return placed;
    if (watching->until.length > length)
        return cli_quit(watching->cli, CLI_USAGE, "--until has %" PRIu64 " bytes, but only %" PRIu64 " are watched", watching->until.length, length);
    if (mcomp_watch_open(grid, at.address, length, &watching->watch, &error) != MCOMP_OK)
        return cli_fail(watching->cli, &error, false);
    if (watching->region)
        region_guard_watch(watching->region, watching->watch);
    watching->grid = grid;
    watching->address = at.address;
    watching->length = length;
    enum cli_exit code = CLI_FAILED;
    if (interrupt_open(&watching->interrupt, &err) == MCOMP_OK) {
        code = watch_range(watching);
        interrupt_close(&watching->interrupt);
    } else {
        code = cli_fail_err(watching->cli, &err);
    }
    mcomp_watch_close(watching->watch);
    return code;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    struct watching watching = {.cli = cli, .settings = opaque};
    const char *until = watching.settings->until;
    struct mcomp *grid;
    struct err err;
    if (until && source_check_hex(until, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "--until: %s", err.text);
    if (until && source_open_hex(&watching.until, until, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    enum cli_exit code = CLI_FAILED;
    if (cli_open(cli, 0, &grid) == MCOMP_OK) {
        code = open_and_watch(&watching, grid);
        mcomp_region_close(watching.region);
        mcomp_close(grid);
    }
    if (until)
        source_close(&watching.until);
    return code;
}

const struct command command_watch = {
    .name = "watch",
    .timeout_ms = 3000, /* after which mcomp_watch_next() reports that a node does not answer */
    .summary = "print changes to a range as they happen",
    .description = "Print each change to the LEN bytes at ADDR, with the old and new bytes, until\n"
                   "interrupted. Does not slow down writers. Changes less than 200 ms apart may be\n"
                   "reported as one. When a node that was unreachable returns, changes made in the\n"
                   "meantime are reported as one.\n"
                   "With --json, each change is an object on a line of its own.",
    .examples = "  mcomp watch 0x1000 8                  # follow a counter\n"
                "  mcomp watch 0 1MiB --count 1          # wait until anything changes\n"
                "  mcomp watch 64 4 --until 01000000     # wait for a flag\n"
                "  mcomp --json watch 0 4KiB | jq -r .after",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct watch_settings),
    .run = run,
};
