/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp lock list: shows the holders and waiters of a lock. */
#include <inttypes.h>
#include <stdio.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/place.h"
#include "client/locks/by_name.h"

#define HOLDERS_MAX 1000u /* Maximum number of holders that a node reports. */
#define WAITERS_MAX 100u

struct list_settings {
    struct arg_place location; /* Its address is ARG_NOT_GIVEN if the operand is missing. */
    uint64_t at;
};

static const struct list_settings defaults = {.location.address = ARG_NOT_GIVEN, .at = ARG_NOT_GIVEN};

static const struct arg_spec options[] = {
    {.name = "at",
     .kind = ARG_BYTES,
     .value = "ADDR",
     .offset = offsetof(struct list_settings, at),
     .help = "instead of PLACE: the lock at this address"},
};

static const struct arg_spec operands[] = {
    {.name = "PLACE",
     .kind = ARG_LOCK,
     .optional = true,
     .offset = offsetof(struct list_settings, location),
     .help = "name of the lock; or NAME+OFFSET of a region, or an\naddress"},
};

enum { COLUMN_NAME, COLUMN_HELD, COLUMN_USER, COLUMNS };
static const struct table_column columns[COLUMNS] = {
    {.title = "HOLDER"}, {.title = "FOR", .right = true}, {.title = "USER", .optional = 1}};
static const struct table_column waiter_columns[COLUMNS] = {
    {.title = "WAITER"}, {.title = "FOR", .right = true}, {.title = "USER", .optional = 1}};

static bool fill_table(struct table *table, const struct mcomp_lock_holder *holders, size_t count)
{
    char held[UNITS_TEXT_BYTES];
    for (size_t i = 0; i < count; i++) {
        struct table_cell *row = table_row(table);
        if (!row)
            return false;
        snprintf(row[COLUMN_NAME].text, TABLE_CELL_BYTES, "%.*s", (int)TABLE_CELL_BYTES - 1,
                 holders[i].name[0] ? holders[i].name : "(unnamed)");
        snprintf(row[COLUMN_HELD].text, TABLE_CELL_BYTES, "%s",
                 units_format_duration(holders[i].held_ms * NS_PER_MS, held));
        snprintf(row[COLUMN_USER].text, TABLE_CELL_BYTES, "%s", holders[i].user);
    }
    return true;
}

static enum cli_exit print_holders(const struct cli *cli, const struct lock_holders *found, size_t count)
{
    const struct mcomp_lock_state *state = found->state;
    struct table table = {.columns = columns, .column_count = COLUMNS};
    struct table waiters = {.columns = waiter_columns, .column_count = COLUMNS};
    if (count > 0 && !cli_print_table(cli, &table, fill_table(&table, found->list, count)))
        return CLI_FAILED;
    if (state->holders > count)
        printf("%" PRIu64 " more\n", (uint64_t)state->holders - count);
    if (state->holders == 0 && state->unclaimed == 0)
        puts("free");
    if (state->unclaimed)
        printf("%" PRIu32 " not back since the server started; free in 5 s at most\n", state->unclaimed);
    if (state->waiting)
        printf("%" PRIu32 " waiting\n", state->waiting);
    if (found->waiter_count > 0 &&
        !cli_print_table(cli, &waiters, fill_table(&waiters, found->waiters, found->waiter_count)))
        return CLI_FAILED;
    return CLI_DONE;
}

static json_t *state_json(const struct lock_holders *found, size_t count)
{
    const struct mcomp_lock_state *state = found->state;
    const struct mcomp_lock_holder *holders = found->list;
    json_t *list = json_array(), *waiters = json_array();
    for (const struct mcomp_lock_holder *waiter = found->waiters; waiter < found->waiters + found->waiter_count;
         waiter++)
        json_array_append_new(waiters, json_pack("{s:o, s:o, s:o}", "name", output_json_text(waiter->name), "user",
                                                 output_json_text(waiter->user), "waited_ms",
                                                 output_json_number(waiter->held_ms)));
    for (size_t i = 0; i < count; i++)
        json_array_append_new(list, json_pack("{s:o, s:o, s:o, s:o}", "name", output_json_text(holders[i].name), "user",
                                              output_json_text(holders[i].user), "id", output_json_value(holders[i].id),
                                              "held_ms", output_json_number(holders[i].held_ms)));
    return json_pack("{s:o, s:o, s:b, s:o, s:o, s:o, s:o, s:o}", "address", output_json_number(found->address),
                     "number", output_json_number(state->number), "shared", state->shared, "holders", list, "total",
                     output_json_number(state->holders), "waiting", output_json_number(state->waiting), "unclaimed",
                     output_json_number(state->unclaimed), "waiters", waiters);
}

static enum cli_exit list_holders(const struct cli *cli, struct mcomp *grid, struct arg_place at)
{
    static struct mcomp_lock_holder holders[HOLDERS_MAX], waiters[WAITERS_MAX];
    struct mcomp_lock_state state;
    struct mcomp_error error;
    struct lock_holders found = {
        .state = &state, .list = holders, .capacity = HOLDERS_MAX, .waiters = waiters, .waiter_capacity = WAITERS_MAX};
    enum mcomp_status status = at.region ? lock_list_holders(grid, at.region, &found, &error) : MCOMP_INVALID_ARGUMENT;
    if (status == MCOMP_INVALID_ARGUMENT) {
        uint64_t length = 8;
        enum cli_exit code = place_resolve(cli, grid, &at, &length);
        if (code != CLI_DONE)
            return code;
        status = lock_list_holders_at(grid, at.address, &found, &error);
        found.address = at.address;
    }
    if (status != MCOMP_OK)
        return cli_fail(cli, &error, false);
    size_t count = MIN(state.holders, HOLDERS_MAX);
    return cli->json ? cli_json_done(cli, output_json(state_json(&found, count))) : print_holders(cli, &found, count);
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct list_settings *settings = opaque;
    const bool has_place = settings->location.address != ARG_NOT_GIVEN;
    struct mcomp *grid;
    if (has_place == (settings->at != ARG_NOT_GIVEN))
        return cli_quit(cli, CLI_USAGE, "give either the name of the lock or --at ADDR");
    if (cli_open(cli, 1, &grid) != MCOMP_OK)
        return CLI_FAILED;
    enum cli_exit code =
        list_holders(cli, grid, has_place ? settings->location : (struct arg_place){.address = settings->at});
    mcomp_close(grid);
    return code;
}

const struct command command_lock_list = {
    .name = "lock list",
    .summary = "show who holds a lock",
    .description = "Show who holds the lock PLACE, the longest first, and who waits for it.",
    .examples = "  mcomp lock list backup\n"
                "  mcomp --json lock list backup | jq -r '.holders[].name'",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof(struct list_settings),
    .run = run,
};
