/* SPDX-License-Identifier: Apache-2.0 */
#include "server/restore_jobs/restore_spec.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "config/patterns.h"
#include "restore/tables/staging.h"
#include "server/names/quota.h"
#include "snapclient/fetch.h"
#include "storage/snapshot/labels.h"

#define TIMEOUT_MS_DEFAULT 10000u
#define TIMEOUT_MS_MAX 600000u

/* ---- parsing ---- */

static enum mcomp_status check_fields(const Mcomp__V1__RestoreSpec *message, struct err *err)
{
    const char *problem = message->n_tables == 0 && !message->whole_grid
                              ? "tables is empty: name a table, or set whole_grid to replace all data"
                          : message->whole_grid && (message->n_tables || message->weight_type || message->renames)
                              ? "whole_grid replaces all data as it was: leave out the tables and their type"
                          : message->n_tables > RESTORE_TABLES_MAX
                              ? "a restore has at most 64 tables: divide them among several"
                          : (unsigned)message->weight_type > TABLE_BFLOAT16 ? "the type of the weights is unknown"
                          : message->renames && (message->snapshot[0] || message->weight_type)
                              ? "renames takes tables as they are: leave out the snapshot and the type"
                          : message->only_new && !message->renames ? "only_new needs renames"
                                                                   : NULL;
    return problem ? err_set(err, MCOMP_INVALID_ARGUMENT, "%s", problem) : MCOMP_OK;
}

static bool is_label(const char *snapshot)
{
    return strcmp(snapshot, FILE_FETCH_NEWEST) != 0 && label_is_key(snapshot);
}

bool restore_spec_has_label(const struct restore_spec *spec)
{
    return is_label(spec->snapshot);
}

static enum mcomp_status parse_snapshot(struct restore_spec *spec, const char *text, const char *grid,
                                        const struct rights *rights, struct err *err)
{
    static_assert(LABEL_KEY_BYTES <= SNAPSHOT_NAME_BYTES);
    char quoted[TEXT_QUOTE_BYTES];
    uint64_t time_ns;
    if (is_label(text))
        return label_make_key(spec->snapshot, rights && rights->user ? rights->identity.name : "", text, err);
    if (!snapshot_is_name(text, grid) && !snapshot_is_time(text, &time_ns) && strcmp(text, FILE_FETCH_NEWEST) != 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is neither a label nor the name of a snapshot of grid %s",
                       text_quote(text, quoted), grid);
    snprintf(spec->snapshot, sizeof spec->snapshot, "%s", text);
    return MCOMP_OK;
}

static enum mcomp_status parse_name(struct table_name *name, const char *text, struct err *err)
{
    if (table_encode_name(text, name->region, err) != MCOMP_OK)
        return err->code;
    snprintf(name->given, sizeof name->given, "%s", text);
    return patterns_is_restore_name(name->region)
               ? err_set(err, MCOMP_INVALID_ARGUMENT, "the name %s is reserved for temporary tables", text)
               : MCOMP_OK;
}

static enum mcomp_status add_table(struct restore_spec *spec, const Mcomp__V1__RestoreTable *message, struct err *err)
{
    struct restore_table *table = &spec->tables[spec->table_count++];
    if (parse_name(&table->source, message->source, err) != MCOMP_OK ||
        parse_name(&table->target, message->target[0] ? message->target : message->source, err) != MCOMP_OK)
        return err->code;
    if (spec->renames && strcmp(table->source.region, table->target.region) == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "table %s cannot replace itself", table->source.given);
    for (const struct restore_table *other = spec->tables; other < table; other++)
        if (strcmp(other->target.region, table->target.region) == 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is the target of two tables: name it once",
                           table->target.given);
    return MCOMP_OK;
}

enum mcomp_status restore_spec_parse(struct restore_spec **parsed, const Mcomp__V1__RestoreSpec *message,
                                     const char *grid, const struct rights *rights, struct err *err)
{
    if (check_fields(message, err) != MCOMP_OK)
        return err->code;
    struct restore_spec *spec = calloc(1, sizeof *spec + message->n_tables * sizeof *spec->tables);
    if (!spec)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory");
    spec->weight_type = (enum table_weight_type)message->weight_type;
    spec->renames = message->renames;
    spec->only_new = message->only_new;
    spec->timeout_ms =
        message->request_timeout_ms ? MIN(message->request_timeout_ms, TIMEOUT_MS_MAX) : TIMEOUT_MS_DEFAULT;
    enum mcomp_status status = spec->renames ? MCOMP_OK : parse_snapshot(spec, message->snapshot, grid, rights, err);
    for (size_t i = 0; i < message->n_tables && status == MCOMP_OK; i++)
        status = add_table(spec, message->tables[i], err);
    if (status == MCOMP_OK)
        status = restore_spec_authorize(spec, rights, err);
    if (status == MCOMP_OK)
        *parsed = spec;
    else
        free(spec);
    return status;
}

/* ---- rights ---- */

enum mcomp_status restore_spec_authorize(const struct restore_spec *spec, const struct rights *rights, struct err *err)
{
    if (!rights)
        return MCOMP_OK;
    if (spec->table_count == 0)
        return rights_check_privilege(rights, MAY_RESTORE, "restore the whole grid", err) == MCOMP_OK
                   ? rights_check_privilege(rights, MAY_FETCH, "restore a snapshot that the nodes have", err)
                   : err->code;
    if (!spec->renames &&
        (rights_check_privilege(rights, MAY_SNAPSHOT, "restore tables", err) != MCOMP_OK ||
         (!is_label(spec->snapshot) &&
          rights_check_privilege(rights, MAY_FETCH, "restore anything but its own labels", err) != MCOMP_OK)))
        return err->code;
    /* `read_names` is not enough for a source, since a snapshot has rows that were removed since. */
    const bool may_use_any_source = rights->reads_all && (rights->writes_all || !spec->renames);
    for (const struct restore_table *table = spec->tables; table < spec->tables + spec->table_count; table++) {
        if (!may_use_any_source && !rights_match_name(rights, true, table->source.region))
            return rights_deny_name(rights, true, "restore", table->source.region, err);
        if (!rights->writes_all && !rights_match_name(rights, true, table->target.region))
            return rights_deny_name(rights, true, "replace", table->target.region, err);
    }
    return MCOMP_OK;
}

/** Sums the regions of a structure. Errors: FAILED_PRECONDITION if one is suspect. */
static enum mcomp_status measure_structure(const struct region_directory *directory, const char *name,
                                           struct quota_usage *usage, struct err *err)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    *usage = (struct quota_usage){0};
    for (const struct region_entry *entry = directory->entries; entry < directory->entries + directory->count;
         entry++) {
        if (entry->state != REGION_IN_USE ||
            strcmp(region_part_number(&entry->info, base_name) ? base_name : entry->info.name, name) != 0)
            continue;
        if (entry->is_suspect)
            return err_set(err, MCOMP_FAILED_PRECONDITION, REGION_SUSPECT_FORMAT, name, name);
        usage->bytes += quota_round_up(entry->info.bytes);
        usage->names++;
    }
    return MCOMP_OK;
}

enum mcomp_status restore_spec_check_switch(const struct rights *rights, const struct region_directory *directory,
                                            const char *staged, const char *target, struct err *err)
{
    struct quota_usage gained, freed;
    if (measure_structure(directory, staged, &gained, err) != MCOMP_OK ||
        measure_structure(directory, target, &freed, err) != MCOMP_OK)
        return err->code;
    if (!rights || !rights->user) /* An administrator may exceed quotas. */
        return MCOMP_OK;
    const struct config *config = rights->config;
    const struct quota_usage more = {gained.bytes - MIN(gained.bytes, freed.bytes),
                                     gained.names - MIN(gained.names, freed.names)};
    for (size_t i = 0; i < config->users; i++) {
        /* A temporary table counts for nobody, but one that is only renamed counts for its users already. */
        if (!patterns_match(&config->user[i].names, staged) &&
            quota_check(&config->user[i], 1, rights->user, directory, target, more, err) != MCOMP_OK)
            return err->code;
    }
    return MCOMP_OK;
}
