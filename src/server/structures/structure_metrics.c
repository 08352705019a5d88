/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/structure_metrics.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/name.h"
#include "core/regions/place.h"
#include "server/names/local_directory.h"
#include "server/names/name_fetcher.h"
#include "server/names/quota_metrics.h"

/* ---- names ---- */

#define REGION_INFO_HELP                                                                                 \
    "# HELP mcomp_region_info Names of dictionaries, queues and logs, by the address of their region.\n" \
    "# TYPE mcomp_region_info gauge\n"

/** Writes the size and the free memory of the nodes that structures may migrate to. */
static void write_capacity(FILE *out, const struct config *config, struct region_directory *directory)
{
    uint32_t nodes = config->migration == CONFIG_MIGRATION_FULL ? config_node_count(config) : config->nodes;
    uint64_t free_bytes = 0;
    directory->added_nodes = nodes - config->nodes;
    for (uint32_t i = 0; i < nodes; i++)
        free_bytes += region_free_bytes(directory, i);
    fprintf(
        out,
        "# HELP mcomp_capacity_bytes Memory of the nodes that dictionaries and queues may grow into.\n# TYPE mcomp_capacity_bytes gauge\n"
        "mcomp_capacity_bytes %" PRIu64 "\n",
        nodes * config->segment_size);
    fprintf(
        out,
        "# HELP mcomp_capacity_free_bytes The part of it that belongs to no region.\n# TYPE mcomp_capacity_free_bytes gauge\n"
        "mcomp_capacity_free_bytes %" PRIu64 "\n",
        free_bytes);
}

/** Writes a sample of mcomp_region_info. Leaves a hashed name to the structure's node, which has the full one. */
static void write_name(FILE *out, const struct node *node, const struct mcomp_region_info *region)
{
    char label[NAME_LABEL_BYTES], shown[MCOMP_FULL_NAME_BYTES];
    uint64_t offset = region->address - node->base;
    if (name_has_label(region->name)) {
        if (offset > node->size - REGION_PAGE_BYTES)
            return;
        if (segment_read(node->segment, offset + NAME_LABEL_AT, sizeof label, label, true) == SEGMENT_DONE)
            name_learn(label);
    }
    fprintf(out, "mcomp_region_info{address=\"0x%08" PRIx64 "\",name=\"", region->address);
    for (const char *at = name_show(region->name, shown); *at; at++) {
        if (*at == '"' || *at == '\\')
            fputc('\\', out);
        fputc(*at, out);
    }
    fputs("\"} 1\n", out);
}

/** Writes the names that the directory's node leaves to this one. */
static void write_hashed_names(FILE *out, const struct node *node)
{
    const struct name_table *table = name_fetcher_lock_any_table(node->names);
    struct mcomp_region_info *regions = table ? calloc(table->listing.count + 1, sizeof *regions) : NULL;
    size_t count = 0;
    for (size_t i = 0; regions && i < table->listing.count; i++) {
        const struct region_entry *entry = &table->listing.region[i].entry;
        if (entry->state == REGION_IN_USE && name_has_label(entry->info.name))
            regions[count++] = entry->info;
    }
    name_fetcher_unlock_table(node->names);
    if (count > 0)
        fputs(REGION_INFO_HELP, out);
    for (size_t i = 0; i < count; i++)
        write_name(out, node, &regions[i]);
    free(regions);
}

/** Writes mcomp_region_info, which maps addresses to names. Also registers this node's structures, so that they are
 *  counted even if no client has used them yet. */
static void write_names(FILE *out, const struct node *node)
{
    const struct executor executor = {.node = node, .may_sleep = true};
    struct region_directory directory;
    struct err err;
    if (!node_holds_directory(node)) {
        write_hashed_names(out, node);
        return;
    }
    enum mcomp_status status = local_directory_read(&directory, node, &err);
    if (status == MCOMP_NOT_FOUND) /* nothing has been created yet */
        quota_metrics_put(out, &(struct region_directory){.header.slots = region_default_slots(node->size)});
    if (status != MCOMP_OK)
        return;
    write_capacity(out, node->config, &directory);
    quota_metrics_put(out, &directory);
    fputs(REGION_INFO_HELP, out);
    for (size_t i = 0; i < directory.count; i++) {
        const struct region_entry *entry = &directory.entries[i];
        const struct mcomp_region_info *region = &entry->info;
        if (entry->state != REGION_IN_USE || !region_is_structure_name(region->name))
            continue;
        write_name(out, node, region);
        const struct structure_ref structure = {
            .offset = region->address - node->base, .length = region->bytes, .kind = DICTIONARY_ANY};
        struct dict dict;
        if (region->address >= node->base && region->bytes >= DICT_HEADER_BYTES &&
            region->address + region->bytes <= node->base + node->size)
            (void)!dictionary_read_header(&executor, &structure, &dict, &err);
    }
    region_directory_free(&directory);
}

/* ---- counts ---- */

static const char *kind_of(const struct structure_counts *counts)
{
    return counts->is_log ? "log" : counts->is_queue ? "queue" : counts->is_cache ? "cache" : "dictionary";
}

static uint64_t get_refused(const struct structure_counts *counts)
{
    return counts->refused;
}

static uint64_t get_damaged(const struct structure_counts *counts)
{
    return counts->is_damaged;
}

#define GETTER(member)                                                  \
    static uint64_t get_##member(const struct structure_counts *counts) \
    {                                                                   \
        return counts->usage.member;                                    \
    }
GETTER(entries)
GETTER(used_bytes)
GETTER(room_bytes)
GETTER(dropped)

static void write_job_counts(FILE *out, const struct structure_counts *list, size_t count)
{
    fputs("# HELP mcomp_queue_jobs Jobs by their state.\n# TYPE mcomp_queue_jobs gauge\n", out);
    for (size_t i = 0; i < count; i++) {
        const struct job_counts *jobs = &list[i].usage.jobs;
        const struct {
            const char *state;
            uint64_t count;
        } states[] = {
            {"waiting", jobs->waiting}, {"delayed", jobs->delayed}, {"taken", jobs->taken}, {"failed", jobs->failed}};
        for (size_t at = 0; list[i].is_queue && at < sizeof states / sizeof *states; at++)
            fprintf(out, "mcomp_queue_jobs{address=\"0x%08" PRIx64 "\",state=\"%s\"} %" PRIu64 "\n", list[i].address,
                    states[at].state, states[at].count);
    }
}

void structure_metrics_put(FILE *out, const struct node *node, struct structure_counter *counter)
{
    static const struct {
        const char *name, *type, *help;
        uint64_t (*get)(const struct structure_counts *counts);
    } families[] = {
        {"mcomp_structure_entries", "gauge", "Entries of dictionaries, caches and logs, and jobs of queues.",
         get_entries},
        {"mcomp_structure_used_bytes", "gauge", "Memory that they use.", get_used_bytes},
        {"mcomp_structure_room_bytes", "gauge", "Memory that there is for them.", get_room_bytes},
        {"mcomp_structure_dropped_total", "counter", "Entries that caches and logs dropped to make room.", get_dropped},
        {"mcomp_structure_refused_total", "counter", "Changes that were refused since there was no room.", get_refused},
        {"mcomp_structure_damaged", "gauge", "1: a program wrote over it.", get_damaged},
    };
    write_names(out, node);
    struct structure_counts *list = malloc(STRUCTURES_MAX * sizeof *list);
    size_t count = list ? structure_counter_run(counter, node, list) : 0;
    for (size_t family = 0; count > 0 && family < sizeof families / sizeof *families; family++) {
        const char *name = families[family].name;
        fprintf(out, "# HELP %s %s\n# TYPE %s %s\n", name, families[family].help, name, families[family].type);
        for (size_t i = 0; i < count; i++)
            fprintf(out, "%s{address=\"0x%08" PRIx64 "\",kind=\"%s\"} %" PRIu64 "\n", name, list[i].address,
                    kind_of(&list[i]), families[family].get(&list[i]));
    }
    if (count > 0)
        write_job_counts(out, list, count);
    free(list);
}
