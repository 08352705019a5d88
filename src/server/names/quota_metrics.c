/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/quota_metrics.h"

#include <inttypes.h>
#include <stdlib.h>

#include "net/daemon/rights.h"
#include "server/names/quota.h"

enum { LIMIT_BYTES, USED_BYTES, LIMIT_NAMES, USED_NAMES, FAMILIES };

static void put_header(FILE *out, const char *name, const char *help)
{
    fprintf(out, "# HELP %s %s\n# TYPE %s gauge\n", name, help, name);
}

static void put_directory(FILE *out, const struct region_directory *directory)
{
    size_t suspect = 0;
    for (size_t i = 0; i < directory->count; i++)
        suspect += directory->entries[i].state == REGION_IN_USE && directory->entries[i].is_suspect;
    put_header(out, "mcomp_directory_entries", "Entries that the region directory can hold.");
    fprintf(out, "mcomp_directory_entries %" PRIu32 "\n", directory->header.slots);
    put_header(out, "mcomp_directory_used_entries", "Entries of the region directory that are in use.");
    fprintf(out, "mcomp_directory_used_entries %zu\n", directory->count);
    put_header(out, "mcomp_directory_suspect_entries",
               "Regions that grant no rights by name, because a recovery could not verify whose data they hold.");
    fprintf(out, "mcomp_directory_suspect_entries %zu\n", suspect);
}

/** `usage` has one element for each user. */
static void put_users(FILE *out, const struct config *config, const struct quota_usage *usage)
{
    static const struct {
        const char *name, *help;
    } families[FAMILIES] = {
        [LIMIT_BYTES] = {"mcomp_quota_bytes", "The user's setting quota; +Inf if it is all."},
        [USED_BYTES] = {"mcomp_quota_used_bytes", "Memory of the regions that match the user's names."},
        [LIMIT_NAMES] = {"mcomp_quota_names", "The user's setting max_names."},
        [USED_NAMES] = {"mcomp_quota_used_names", "Directory entries that match the user's names."},
    };
    for (unsigned family = 0; family < FAMILIES; family++) {
        put_header(out, families[family].name, families[family].help);
        for (size_t i = 0; i < config->users; i++) {
            const struct config_user *user = &config->user[i];
            const uint64_t values[FAMILIES] = {user->quota, usage[i].bytes, user->max_names, usage[i].names};
            if (user->names.count == 0)
                continue;
            fprintf(out, "%s{user=\"%s\"} ", families[family].name, user->name); /* user names need no escaping */
            if (values[family] == CONFIG_QUOTA_ALL)
                fputs("+Inf\n", out);
            else
                fprintf(out, "%" PRIu64 "\n", values[family]);
        }
    }
}

void quota_metrics_put(FILE *out, const struct region_directory *directory)
{
    put_directory(out, directory);
    const struct config *config = rights_use_patterns() ? rights_acquire_config() : NULL;
    struct quota_usage *usage = config ? calloc(config->users + 1, sizeof *usage) : NULL;
    for (size_t i = 0; usage && i < config->users; i++)
        usage[i] = quota_get_usage(&config->user[i], directory);
    if (usage)
        put_users(out, config, usage);
    free(usage);
    rights_release_config(config);
}
