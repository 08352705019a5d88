/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp region repair: moves a structure that extends beyond its region to a region that is long enough. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/minmax.h"
#include "base/name.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/overrun.h"

struct repair_settings {
    const char *name;
};

static const struct arg_spec operands[] = {
    {.name = "NAME",
     .kind = ARG_REGION,
     .offset = offsetof(struct repair_settings, name),
     .help = "name of the region"},
};

struct repair {
    const struct cli *cli;
    struct region_call call;
    struct overrun overrun;
    char staging[MCOMP_REGION_NAME_BYTES]; /* name of the new region until it is complete, and then of the old one */
    uint64_t target;                       /* address of the new region */
    bool *is_intact;                       /* owned; by block */
};

/** Creates the new region, preferably on the same node. Replaces that of an interrupted run. */
static enum mcomp_status create_staging(struct repair *repair)
{
    const struct region_call *call = &repair->call;
    const struct mcomp_region_info *old = &repair->overrun.region;
    uint32_t nodes = mcomp_total_nodes(call->grid), home = (uint32_t)(old->address / mcomp_segment_size(call->grid));
    struct mcomp_region *region = NULL;
    enum mcomp_status status = MCOMP_RESOURCE_EXHAUSTED;
    snprintf(repair->staging, sizeof repair->staging, "repair/%016" PRIx64, old->created_ns);
    (void)!mcomp_region_drop(call->grid, repair->staging, call->timeout_ms, call->error);
    for (uint32_t i = 0; i < nodes && status == MCOMP_RESOURCE_EXHAUSTED; i++) {
        const struct mcomp_region_options options = {
            .alignment = REGION_PART_ALIGNMENT, .on_node = 1, .node = (home + i) % nodes};
        status = mcomp_region_create(call->grid, repair->staging, repair->overrun.bytes, &options, &region,
                                     call->timeout_ms, call->error);
    }
    if (status == MCOMP_OK)
        repair->target = mcomp_region_info(region)->address;
    mcomp_region_close(region);
    return status;
}

static enum mcomp_status report_change(const struct repair *repair)
{
    struct err err;
    (void)err_set(&err, MCOMP_ABORTED, "%s has changed during the repair: run the command again",
                  repair->overrun.region.name);
    return region_set_error(&repair->call, &err);
}

/** Gives the new region the name and hash range of the old one, and the old one the staging name. */
static enum mcomp_status exchange_names(const struct repair *repair, const struct region_directory *directory,
                                        bool *raced)
{
    const struct region_entry *old = region_find(directory, repair->overrun.region.name),
                              *staging = region_find(directory, repair->staging);
    if (!old || !staging || old->info.address != repair->overrun.region.address ||
        staging->info.address != repair->target)
        return report_change(repair);
    struct region_entry retired = *old, repaired = *staging;
    memcpy(repaired.info.name, old->info.name, sizeof old->info.name);
    repaired.range = old->range;
    repaired.is_suspect = old->is_suspect;
    memcpy(retired.info.name, staging->info.name, sizeof staging->info.name);
    retired.range = (struct hash_range){0};
    return region_store_entries(&repair->call, directory, (const struct region_entry *[]){&retired, &repaired}, 2,
                                raced);
}

/** Zeroes the copied blocks that are outside all regions, because such data keeps structures from growing. */
static enum mcomp_status erase_stray_blocks(const struct repair *repair, const struct region_directory *directory)
{
    static const uint8_t zeros[DICT_BLOCK_BYTES];
    const struct region_call *call = &repair->call;
    const struct overrun *overrun = &repair->overrun;
    uint64_t old_end = overrun->region.address + overrun->region.bytes;
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < overrun->dict.used && status == MCOMP_OK; i++) {
        uint64_t from = overrun->region.address + dict_block_offset(&overrun->dict, i), to = from + DICT_BLOCK_BYTES;
        from = MAX(from, old_end);
        if (repair->is_intact[i] && from < to && !region_find_overlap(directory, from, to, NULL))
            status = mcomp_write(call->grid, from, zeros, to - from, call->timeout_ms, call->error);
    }
    return status;
}

/** Values have no checksums, so a neighbour's write within one cannot be detected. */
static void warn_of_neighbours(const struct repair *repair, const struct region_directory *directory)
{
    const struct mcomp_region_info *old = &repair->overrun.region;
    for (size_t i = 0; i < directory->count; i++) {
        const struct mcomp_region_info *other = &directory->entries[i].info;
        if (other->address > old->address && other->address < old->address + repair->overrun.bytes &&
            other->address != repair->target)
            cli_message(repair->cli,
                        "%s shared memory with %s, so each may hold bytes of the other: check the values of both",
                        old->name, other->name);
    }
}

static enum mcomp_status move_structure(struct repair *repair)
{
    const struct region_call *call = &repair->call;
    uint64_t bytes = repair->overrun.bytes;
    enum mcomp_status status = create_staging(repair);
    if (status == MCOMP_OK)
        status = overrun_stop_clients(call, &repair->overrun);
    if (status == MCOMP_OK)
        status = repair->overrun.bytes == bytes
                     ? overrun_copy(call, &repair->overrun, repair->target, repair->is_intact)
                     : report_change(repair);
    for (bool raced = true; raced && status == MCOMP_OK;) {
        struct region_directory directory;
        if ((status = region_load_directory(call, &directory)) != MCOMP_OK)
            break;
        status = exchange_names(repair, &directory, &raced);
        if (status == MCOMP_OK && !raced) {
            warn_of_neighbours(repair, &directory);
            status = erase_stray_blocks(repair, &directory);
        }
        region_directory_free(&directory);
    }
    return status == MCOMP_OK ? mcomp_region_drop(call->grid, repair->staging, call->timeout_ms, call->error) : status;
}

static enum cli_exit print_result(const struct cli *cli, const char *name, uint32_t blocks, uint32_t lost)
{
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:s, s:b, s:o}", "name", NAME_SHOWN(name), "repaired",
                                                        blocks > 0, "lost_blocks", output_json_number(lost))));
    if (blocks == 0)
        printf("%s does not extend beyond its region: nothing was changed\n", OUTPUT_NAME(name));
    else if (lost == 0)
        printf("%s is repaired, with all of its %" PRIu32 " blocks\n", OUTPUT_NAME(name), blocks);
    else
        printf("%s is repaired, but %" PRIu32 " of its %" PRIu32
               " blocks had been overwritten, and their entries are lost\n",
               OUTPUT_NAME(name), lost, blocks);
    return CLI_DONE;
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct repair_settings *settings = opaque;
    struct mcomp_error error;
    struct repair repair = {.cli = cli, .call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = &error}};
    struct region_entry entry;
    mcomp_set_protect_structures(grid, false);
    if (region_read_entry(&repair.call, settings->name, &entry) != MCOMP_OK ||
        region_check_reachable(&repair.call, &entry) != MCOMP_OK ||
        overrun_find(&repair.call, &entry.info, &repair.overrun) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (repair.overrun.bytes == 0)
        return print_result(cli, entry.info.name, 0, 0);
    uint32_t blocks = repair.overrun.dict.used, lost = 0;
    repair.is_intact = calloc(blocks, sizeof *repair.is_intact);
    if (!repair.is_intact)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    enum mcomp_status status = move_structure(&repair);
    for (uint32_t i = 0; i < blocks; i++)
        lost += !repair.is_intact[i];
    free(repair.is_intact);
    return status == MCOMP_OK ? print_result(cli, entry.info.name, blocks, lost) : cli_fail(cli, &error, false);
}

const struct command command_region_repair = {
    .name = "region repair",
    .summary = "save a structure that extends beyond its region",
    .description = "Moves a dictionary, queue or log that has entries beyond the end of its region\n"
                   "to a region that is long enough. 'mcomp doctor' finds such structures. Calls\n"
                   "on the structure fail until the command has succeeded. Entries that another\n"
                   "program has overwritten are lost. Other regions are left as they are.",
    .examples = "  mcomp region repair dict/sessions",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct repair_settings),
    .run_on_grid = run,
    .sessions = 1,
};
