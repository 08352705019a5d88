/* SPDX-License-Identifier: Apache-2.0 */
/** Prints a change as text or as JSON. */
#include <string.h>

#include "base/units.h"
#include "cli/admin/needs.h"
#include "cli/machine/change_state.h"
#include "config/addresses.h"
#include "config/metrics_port.h"

static const char *format_address(const struct config_node *node, uint32_t server)
{
    return node ? config_endpoint_of(node, server % 2 ? CONFIG_SECOND : CONFIG_HOME)->text : NULL;
}

void change_print_plan(const struct change *self)
{
    const struct machine_plan *plan = &self->plan;
    char size[UNITS_TEXT_BYTES];
    if (plan->postponed != NO_MACHINE)
        printf("Removing %s takes two rounds, and this is the first.\n", plan->before.host[plan->postponed]);
    printf("The grid %s %s:\n\n", plan->after.nodes > plan->before.nodes ? "grows to" : "keeps its size of",
           units_format_bytes(self->after.segment_size * plan->after.nodes, size));
    for (uint32_t server = 0; server < SERVERS_MAX; server++) {
        if (!plan_starts(plan, server))
            continue;
        const char *outside = format_address(config_outside_addresses(&self->after, server / 2), server);
        printf("   node %u%s ", server / 2,
               self->after.copies < 2 ? ""
               : server % 2           ? "'s second process"
                                      : "'s home process");
        if (plan_moves(plan, server))
            printf("moves from %s to ", plan->before.host[plan_machine_of(&plan->before, server)]);
        else
            fputs("starts on ", stdout);
        printf("%s%s%s\n", format_address(&self->after.node[server / 2], server), outside ? ", from outside " : "",
               outside ? outside : "");
    }
    if (self->settings->kind == CHANGE_ADD && plan_has_moves(plan))
        puts("\nThis relieves machines with several nodes. For more memory, use --new-node.");
    puts("\nThe grid then needs:\n");
    init_print_needs(&self->after);
    for (uint32_t i = 0, count = 0; i < plan->before.count; i++) {
        const char *host = plan->before.host[i];
        struct machine_needs old = needs_estimate(&self->before, host), now = needs_estimate(&self->after, host);
        if (now.memory_mib > old.memory_mib)
            printf("%s%s needs %.0f%% more memory than now: %u servers instead of %u.\n", count++ ? "" : "\n", host,
                   100.0 * (double)(now.memory_mib - old.memory_mib) / (double)old.memory_mib, now.servers,
                   old.servers);
        if (now.snapshot_mib && !old.snapshot_mib)
            printf("%s%s starts to keep snapshots.\n", count++ ? "" : "\n", host);
    }
    putchar('\n');
    fflush(stdout);
}

static void print_metrics_targets(const struct change *self)
{
    const struct machines *machines = &self->plan.after;
    puts("\nPrometheus's targets are then:");
    for (uint32_t i = 0; i < machines->count; i++) {
        const char *host = machines->host[i], *separator = "\n     ";
        for (uint32_t server = 0; server < 2 * machines->nodes; server++) {
            uint32_t port = plan_machine_of(machines, server) == i
                                ? config_metrics_port(&self->after, server / 2, server % 2, true)
                                : 0;
            if (!port)
                continue;
            printf(strchr(host, ':') ? "%s[%s]:%u" : "%s%s:%u", separator, host, port);
            separator = " ";
        }
    }
    putchar('\n');
}

void change_print_result(const struct change *self)
{
    const char *path = self->before.path;
    char url[INIT_URL_BYTES];
    if (self->input.is_revocation)
        printf("Certificates %s in %s: %u.\n", self->settings->dry_run ? "to revoke" : "newly revoked", path,
               self->revoked);
    else if (self->settings->dry_run)
        puts("This is a dry run, and nothing was written. The steps would be:");
    else
        printf(
            "Wrote %s. To cancel now, run 'mcomp --config %s machine cancel'.\n"
            "These steps are also in %s.steps. If a command fails, remove the\ncause and repeat it before you go on.\n",
            path, path, path);
    steps_print(self->steps, stdout);
    init_format_url(&self->after, url);
    if (plan_has_moves(&self->plan))
        printf("\nRunning programs follow by themselves. For their next start, give them the new\nfile, or %s\n", url);
    if (!self->input.is_revocation && self->after.server.metrics_port)
        print_metrics_targets(self);
}

json_t *change_format_json(const struct change *self)
{
    const struct machine_plan *plan = &self->plan;
    json_t *processes = json_array(), *machines = json_array();
    char url[INIT_URL_BYTES];
    for (uint32_t server = 0; server < SERVERS_MAX; server++)
        if (plan_starts(plan, server))
            json_array_append_new(
                processes,
                json_pack("{s:i, s:s, s:s?, s:s}", "node", (int)(server / 2), "process", server % 2 ? "second" : "home",
                          "from",
                          plan_moves(plan, server) ? format_address(&self->before.node[server / 2], server) : NULL,
                          "to", format_address(&self->after.node[server / 2], server)));
    for (uint32_t i = 0; i < plan->after.count; i++) {
        struct machine_needs needs = needs_estimate(&self->after, plan->after.host[i]);
        if (needs.servers)
            json_array_append_new(machines, json_pack("{s:s, s:i, s:o, s:o}", "host", plan->after.host[i], "servers",
                                                      (int)needs.servers, "memory_bytes",
                                                      output_json_number(needs.memory_mib << 20), "disk_bytes",
                                                      output_json_number(needs.disk_mib << 20)));
    }
    init_format_url(&self->after, url);
    return json_pack("{s:o, s:b, s:s, s:o, s:o, s:i, s:O}", "file", output_json_text(self->before.path), "dry_run",
                     self->settings->dry_run, "url", url, "processes", processes, "machines", machines, "revoked",
                     (int)self->revoked, "steps", self->steps);
}
