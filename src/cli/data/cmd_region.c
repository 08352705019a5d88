/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp region: commands for regions, which are named address ranges. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/name.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/data/array_region.h"
#include "cli/data/quota_output.h"
#include "cli/data/region_output.h"
#include "cli/data/suspects.h"
#include "cli/output/output.h"
#include "cli/structures/maintenance.h"
#include "client/end_use.h"

#define NOT_GIVEN UINT64_MAX

struct name_settings {
    const char *name;
};

static const struct arg_spec name_operands[] = {
    {.name = "NAME", .kind = ARG_REGION, .offset = offsetof(struct name_settings, name), .help = "name of the region"},
};

/* ---- list ---- */

struct list_settings {
    const char *user;
};

static const struct arg_spec list_options[] = {
    {.name = "user",
     .kind = ARG_TEXT,
     .value = "NAME",
     .offset = offsetof(struct list_settings, user),
     .help = "only the regions that match this user's names or\nread_names, and its quota"},
};

/** Removes the regions that match none of the user's patterns. Returns how many are left. */
static size_t keep_matching(struct mcomp_region_info *list, size_t count, const struct user_quota *quota)
{
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        if (quota_get_access(quota, list[i].name))
            list[kept++] = list[i];
    }
    return kept;
}

/** Prints the regions and the quota of `user`. If that is NULL, prints all regions, and the caller's quota if it has
 *  one. Reorders `list`. */
static enum cli_exit print_list(const struct cli *cli, struct mcomp *grid, struct mcomp_region_info *list, size_t count,
                                const char *user)
{
    struct quota_report own, requested = {0};
    struct mcomp_error error;
    uint32_t timeout_ms = cli_timeout_ms(cli);
    if (quota_report_fetch_own(grid, &own, timeout_ms, &error) != MCOMP_OK ||
        (user && quota_report_fetch(grid, user, &requested, timeout_ms, &error) != MCOMP_OK)) {
        quota_report_free(&own);
        return cli_fail(cli, &error, false);
    }
    const struct user_quota *quota = requested.count ? requested.users : own.count ? own.users : NULL;
    if (requested.count)
        count = keep_matching(list, count, quota);
    if (requested.count && own.count && strcmp(quota->user, own.users->user) != 0)
        cli_message(cli, "warning: the list has only the regions that user %s may see", own.users->user);
    struct structure *structures = suspects_inspect_regions(cli, grid, list, count);
    enum cli_exit code =
        structures ? region_print_list(cli, list, structures, count, mcomp_segment_size(grid), quota) : CLI_FAILED;
    if (code == CLI_DONE)
        suspects_print_advice(cli, structures, count);
    free(structures);
    quota_report_free(&requested);
    quota_report_free(&own);
    return code;
}

static enum cli_exit run_list(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct list_settings *settings = opaque;
    struct mcomp_region_info *list = NULL;
    struct mcomp_error error;
    uint32_t timeout_ms = cli_timeout_ms(cli);
    size_t capacity = 0, count = 0;
    enum mcomp_status status = MCOMP_OK;
    if (settings->user && !settings->user[0])
        return cli_quit(cli, CLI_USAGE, "--user: the name is empty");
    do { /* Retry if regions were added in the meantime. */
        capacity = count;
        free(list);
        list = calloc(capacity + 1, sizeof *list);
        if (!list)
            return cli_quit(cli, CLI_FAILED, "out of memory");
        status = mcomp_region_list(grid, list, capacity, &count, timeout_ms, &error);
    } while (status == MCOMP_OK && count > capacity);
    enum cli_exit code =
        status == MCOMP_OK ? print_list(cli, grid, list, count, settings->user) : cli_fail(cli, &error, false);
    free(list);
    return code;
}

const struct command command_region_list = {
    .name = "region list",
    .summary = "list the named parts of the grid",
    .description = "List all regions, ordered by address: ranges of the grid that have a name. A\n"
                   "region may hold an array, whose type and shape are then shown, or a dictionary,\n"
                   "a cache, a job queue or a log, whose entry count and usage are shown.\n"
                   "A user with rights by name sees its own regions, and its quota.",
    .examples = "  mcomp region list\n"
                "  mcomp --json region list | jq -r '.regions[].name'",
    .options = ARG_TABLE(list_options),
    .settings_bytes = sizeof(struct list_settings),
    .run_on_grid = run_list,
    .sessions = 1,
};

/* ---- show ---- */

static enum cli_exit run_show(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct name_settings *settings = opaque;
    struct mcomp_error error;
    struct mcomp_region *region;
    if (mcomp_region_open(grid, settings->name, &region, cli_timeout_ms(cli), &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    const struct mcomp_region_info *info = mcomp_region_info(region);
    struct structure *structure = suspects_inspect_regions(cli, grid, info, 1);
    enum cli_exit code = structure ? region_print(cli, info, structure, mcomp_segment_size(grid)) : CLI_FAILED;
    free(structure);
    mcomp_region_close(region);
    return code;
}

const struct command command_region_show = {
    .name = "region show",
    .summary = "show where a region is and what it holds",
    .description = "Print the addresses, size and nodes of region NAME, and type and shape of the\n"
                   "array if it holds one. Of a dictionary, cache or queue, also how full it is.",
    .examples = "  mcomp region show jobs\n"
                "  mcomp --json region show jobs | jq .address",
    .operands = ARG_TABLE(name_operands),
    .settings_bytes = sizeof(struct name_settings),
    .run_on_grid = run_show,
    .sessions = 1,
};

/* ---- create ---- */

struct create_settings {
    const char *name, *type, *shape;
    uint64_t bytes, alignment, at, node;
    bool if_missing, over_disk;
};

static const struct create_settings create_defaults = {.at = NOT_GIVEN, .node = NOT_GIVEN};

static const struct arg_spec create_options[] = {
    {.name = "align",
     .kind = ARG_BYTES,
     .value = "SIZE",
     .offset = offsetof(struct create_settings, alignment),
     .help = "a power of 2 of which the address is a multiple;\ndefault 64, for regions of 4KiB or more 4KiB"},
    {.name = "node",
     .kind = ARG_COUNT,
     .value = "I",
     .min = 0,
     .max = 255,
     .offset = offsetof(struct create_settings, node),
     .help = "keep it on this node; default: on any one node where\nit fits, otherwise across nodes"},
    {.name = "at",
     .kind = ARG_BYTES,
     .value = "ADDR",
     .offset = offsetof(struct create_settings, at),
     .help = "name the bytes that are there already; they are not\nchanged, now or when the region is dropped"},
    {.name = "type",
     .kind = ARG_TEXT,
     .value = "TYPE",
     .offset = offsetof(struct create_settings, type),
     .help = "it holds an array with elements of this type, as\nnumpy names them: f8, uint8, '>i4'"},
    {.name = "shape",
     .kind = ARG_TEXT,
     .value = "NxN...",
     .offset = offsetof(struct create_settings, shape),
     .help = "dimensions of the array: 1000 or 1000x3"},
    {.name = "if-missing",
     .kind = ARG_FLAG,
     .offset = offsetof(struct create_settings, if_missing),
     .help = "succeed if there is such a region already"},
    {.name = "over-disk",
     .kind = ARG_FLAG,
     .offset = offsetof(struct create_settings, over_disk),
     .help = "a disk that used the whole grid is no longer\nneeded, so names may be stored in its last bytes"},
};

static const struct arg_spec create_operands[] = {
    {.name = "NAME",
     .kind = ARG_TEXT,
     .offset = offsetof(struct create_settings, name),
     .help = "any text of up to 255 bytes"},
    {.name = "SIZE",
     .kind = ARG_BYTES,
     .optional = true,
     .offset = offsetof(struct create_settings, bytes),
     .help = "number of bytes; not needed with --type"},
};

/** Parses an array shape such as "1000x3". Returns false if it is malformed. */
static bool parse_shape(const char *text, uint64_t shape[MCOMP_REGION_DIMENSIONS_MAX], uint32_t *dimensions)
{
    for (*dimensions = 0; *dimensions < MCOMP_REGION_DIMENSIONS_MAX; text++) {
        char number[24];
        size_t length = strspn(text, "0123456789");
        struct err ignored;
        if (length == 0 || length >= sizeof number)
            return false;
        snprintf(number, sizeof number, "%.*s", (int)length, text);
        if (units_parse_integer(number, &shape[*dimensions], &ignored) != MCOMP_OK)
            return false;
        (*dimensions)++;
        text += length;
        if (*text == 0)
            return true;
        if (*text != 'x')
            return false;
    }
    return false;
}

static enum cli_exit create_region(const struct cli *cli, const struct create_settings *settings,
                                   const struct mcomp_region_options *options)
{
    struct mcomp_error error;
    struct mcomp_region *region;
    struct mcomp *grid;
    if (cli_open(cli, 1, &grid) != MCOMP_OK)
        return CLI_FAILED;
    enum cli_exit code = CLI_DONE;
    if (settings->over_disk)
        grid_set_end_usage(grid, END_USE_NONE);
    if (mcomp_region_create(grid, settings->name, settings->bytes, options, &region, cli_timeout_ms(cli), &error) !=
        MCOMP_OK) {
        code = cli_fail(cli, &error, false);
    } else {
        const struct mcomp_region_info *info = mcomp_region_info(region);
        char size[UNITS_TEXT_BYTES];
        if (cli->json)
            code = region_print(cli, info, &(struct structure){0}, mcomp_segment_size(grid));
        else
            printf("%s: %s at 0x%" PRIx64 "\n", OUTPUT_NAME(info->name), units_format_bytes(info->bytes, size),
                   info->address);
        mcomp_region_close(region);
    }
    mcomp_close(grid);
    return code;
}

static enum cli_exit run_create(const struct cli *cli, const void *opaque)
{
    const struct create_settings *settings = opaque;
    uint64_t shape[MCOMP_REGION_DIMENSIONS_MAX];
    struct mcomp_region_options options = {
        .alignment = settings->alignment,
        .on_node = settings->node != NOT_GIVEN,
        .node = settings->node != NOT_GIVEN ? (uint32_t)settings->node : 0,
        .in_place = settings->at != NOT_GIVEN,
        .at = settings->at != NOT_GIVEN ? settings->at : 0,
        .or_open = settings->if_missing,
        .type = settings->type,
        .shape = shape,
    };
    if (!settings->type != !settings->shape)
        return cli_quit(cli, CLI_USAGE, "an array needs both --type and --shape");
    if (settings->shape && !parse_shape(settings->shape, shape, &options.dimensions))
        return cli_quit(cli, CLI_USAGE, "--shape: write 1 to %u numbers with x between them: 1000 or 1000x3",
                        MCOMP_REGION_DIMENSIONS_MAX);
    if (!settings->type && settings->bytes == 0)
        return cli_quit(cli, CLI_USAGE, "SIZE is missing: the number of bytes, at least 1");
    return create_region(cli, settings, &options);
}

const struct command command_region_create = {
    .name = "region create",
    .summary = "give a name to free memory, or to memory in use",
    .description = "Create region NAME with SIZE bytes, all zero. Bytes that are not zero are never\n"
                   "taken, but memory that programs use without a name may be zero in part: name it\n"
                   "first, with --at.",
    .examples = "  mcomp region create jobs 1MiB\n"
                "  mcomp region create sessions 8MiB --at 64MiB  # what a program uses already\n"
                "  mcomp region create prices --type f8 --shape 1000x3",
    .options = ARG_TABLE(create_options),
    .operands = ARG_TABLE(create_operands),
    .defaults = &create_defaults,
    .settings_bytes = sizeof create_defaults,
    .run = run_create,
};

/* ---- grow, drop ---- */

struct grow_settings {
    const char *name;
    uint64_t bytes;
    bool all_parts;
};

static const struct arg_spec grow_operands[] = {
    {.name = "NAME", .kind = ARG_REGION, .offset = offsetof(struct grow_settings, name), .help = "name of the region"},
    {.name = "SIZE", .kind = ARG_BYTES, .offset = offsetof(struct grow_settings, bytes), .help = "its new size"},
};

static const struct arg_spec grow_options[] = {
    {.name = "all-parts",
     .kind = ARG_FLAG,
     .offset = offsetof(struct grow_settings, all_parts),
     .help = "divide SIZE among all parts of a dictionary or cache"},
};

static enum mcomp_status grow_region(const struct region_call *call, const char *name, uint64_t bytes)
{
    enum mcomp_status status = mcomp_region_grow(call->grid, name, bytes, call->timeout_ms, call->error);
    /* This fails if the region holds no structure yet, or its node is older. Neither would shrink. */
    if (status == MCOMP_OK && region_is_structure_name(name))
        (void)!maintain_keep_length(call, name, bytes);
    return status;
}

/** Gives each part at least an equal share of `bytes`. Stops at the first part that cannot grow. */
static enum mcomp_status grow_parts(const struct cli *cli, const struct region_call *call,
                                    const struct region_parts *parts, uint64_t bytes)
{
    uint64_t unit = parts->count * REGION_PART_ALIGNMENT, smallest = UINT64_MAX;
    uint64_t share = (bytes / unit + (bytes % unit != 0)) * REGION_PART_ALIGNMENT;
    uint32_t grown = 0;
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < parts->count && status == MCOMP_OK; i++) {
        const struct mcomp_region_info *info = &parts->entry[i]->info;
        smallest = MIN(info->bytes, smallest);
        if (info->bytes <= share)
            status = grow_region(call, info->name, share);
        grown += status == MCOMP_OK && info->bytes < share;
    }
    char size[UNITS_TEXT_BYTES];
    if (status != MCOMP_OK && grown > 0)
        cli_message(cli, "%" PRIu32 " of %" PRIu32 " parts grew to %s: fix the error below, and repeat the command",
                    grown, parts->count, units_format_bytes(share, size));
    if (smallest <= share)
        return status;
    struct err err;
    (void)err_set(&err, MCOMP_INVALID_ARGUMENT, "%s has %" PRIu32 " parts of at least %s: give a larger total size",
                  parts->entry[0]->info.name, parts->count, units_format_bytes(smallest, size));
    return region_set_error(call, &err);
}

/** Lists the parts of the dictionary that region `name` belongs to. Returns false unless there are several. */
static bool find_parts(const struct region_directory *directory, const char *name, struct region_parts *parts)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    const struct region_entry *entry;
    struct err ignored;
    if (region_lookup(directory, name, &entry, &ignored) != MCOMP_OK)
        return false;
    const char *first = region_part_number(&entry->info, base_name) ? base_name : entry->info.name;
    return region_list_parts(directory, first, parts, &ignored) == MCOMP_OK && parts->count > 1;
}

static enum mcomp_status grow_dictionary(const struct cli *cli, const struct region_call *call,
                                         const struct grow_settings *settings)
{
    struct region_directory directory;
    struct region_parts parts;
    enum mcomp_status status = region_load_directory(call, &directory);
    if (status != MCOMP_OK)
        return settings->all_parts ? status : grow_region(call, settings->name, settings->bytes);
    bool has_parts = find_parts(&directory, settings->name, &parts);
    if (has_parts && !settings->all_parts)
        cli_message(cli,
                    "warning: %s is only the first of %" PRIu32
                    " parts: add --all-parts to divide the size among all of them",
                    settings->name, parts.count);
    status = has_parts && settings->all_parts ? grow_parts(cli, call, &parts, settings->bytes)
                                              : grow_region(call, settings->name, settings->bytes);
    region_directory_free(&directory);
    return status;
}

/** Prints region `name` and the other parts of its dictionary in the format of `region list`. */
static enum cli_exit print_parts(const struct cli *cli, const struct region_call *call, const char *name)
{
    struct region_directory directory;
    struct region_parts parts;
    struct err err;
    if (region_load_directory(call, &directory) != MCOMP_OK)
        return cli_fail(cli, call->error, false);
    if (!find_parts(&directory, name, &parts))
        parts.count = region_lookup(&directory, name, &parts.entry[0], &err) == MCOMP_OK;
    struct mcomp_region_info *list = calloc(parts.count + 1, sizeof *list);
    for (uint32_t i = 0; list && i < parts.count; i++)
        list[i] = parts.entry[i]->info;
    region_directory_free(&directory);
    enum cli_exit code =
        list ? print_list(cli, call->grid, list, parts.count, NULL) : cli_quit(cli, CLI_FAILED, "out of memory");
    free(list);
    return code;
}

static enum cli_exit run_grow(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct grow_settings *settings = opaque;
    struct mcomp_error error;
    const struct region_call call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = &error};
    bool needs_parts =
        settings->all_parts || strncmp(settings->name, REGION_DICT_PREFIX, sizeof REGION_DICT_PREFIX - 1) == 0;
    if ((needs_parts ? grow_dictionary(cli, &call, settings) : grow_region(&call, settings->name, settings->bytes)) !=
        MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (cli->json && settings->all_parts)
        return print_parts(cli, &call, settings->name);
    return cli->json ? run_show(cli, grid, &(struct name_settings){settings->name}) : CLI_DONE;
}

const struct command command_region_grow = {
    .name = "region grow",
    .summary = "extend a region into the free space after it",
    .description = "Make region NAME longer: SIZE bytes in all. What it holds stays where it is and\n"
                   "can be used meanwhile; the new bytes are zero. If what follows is in use, the\n"
                   "message says how large the region can become. Of an array, the first dimension\n"
                   "grows. A dictionary, queue or log migrates if it cannot grow in place.",
    .examples = "  mcomp region grow jobs 2MiB",
    .options = ARG_TABLE(grow_options),
    .operands = ARG_TABLE(grow_operands),
    .settings_bytes = sizeof(struct grow_settings),
    .run_on_grid = run_grow,
    .sessions = 1,
};

struct drop_settings {
    const char *name;
    bool erase;
};

static const struct arg_spec drop_options[] = {
    {.name = "erase",
     .kind = ARG_FLAG,
     .offset = offsetof(struct drop_settings, erase),
     .help = "also clear bytes that were named with --at"},
};

static const struct arg_spec drop_operands[] = {
    {.name = "NAME", .kind = ARG_REGION, .offset = offsetof(struct drop_settings, name), .help = "name of the region"},
};

/** Zeroes a region that was created over existing data. Its name keeps other regions out of the memory meanwhile. */
static enum mcomp_status erase_in_place(struct mcomp *grid, const char *name, uint32_t timeout_ms,
                                        struct mcomp_error *error)
{
    static char zeros[256 << 10];
    struct mcomp_region *region;
    enum mcomp_status status = mcomp_region_open(grid, name, &region, timeout_ms, error);
    if (status != MCOMP_OK)
        return status;
    uint64_t bytes = mcomp_region_info(region)->in_place ? mcomp_region_info(region)->bytes : 0;
    for (uint64_t at = 0; at < bytes && status == MCOMP_OK; at += sizeof zeros)
        status = mcomp_region_write(region, at, zeros, MIN(bytes - at, sizeof zeros), timeout_ms, error);
    mcomp_region_close(region);
    return status;
}

static enum cli_exit run_drop(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct drop_settings *settings = opaque;
    struct mcomp_error error;
    if (settings->erase && erase_in_place(grid, settings->name, cli_timeout_ms(cli), &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (mcomp_region_drop(grid, settings->name, cli_timeout_ms(cli), &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (array_region_drop_fields(cli, grid, settings->name) != CLI_DONE)
        return CLI_FAILED;
    return cli->json ? cli_json_done(cli, output_json(json_pack("{s:s}", "dropped", NAME_SHOWN(settings->name))))
                     : CLI_DONE;
}

const struct command command_region_drop = {
    .name = "region drop",
    .summary = "remove a region and clear its bytes",
    .description = "Remove region NAME, without asking, and overwrite its bytes with zeros. Bytes\n"
                   "that were named with 'mcomp region create --at' stay as they are, unless you\n"
                   "give --erase. Programs that have opened the region get an error from then on.\n"
                   "Those that use its addresses, such as disks, do not notice: stop them first.",
    .examples = "  mcomp region drop jobs",
    .options = ARG_TABLE(drop_options),
    .operands = ARG_TABLE(drop_operands),
    .settings_bytes = sizeof(struct drop_settings),
    .run_on_grid = run_drop,
    .sessions = 1,
};
