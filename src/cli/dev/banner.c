/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/dev/banner.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/units.h"
#include "cli/dev/child.h"
#include "cli/output/output.h"

/* a default dictionary takes at least 1 MiB of one node, and the list of regions takes more */
#define DICTIONARY_SIZE_MIN (UINT64_C(2) << 20)
#define URL_BYTES (2 * CONFIG_HOST_BYTES + WEB_TOKEN_TEXT_BYTES + 32u)

static bool print_json(const struct local_grid *grid, const char *url, const char *web_url, const pid_t *pids)
{
    const struct plan *plan = &grid->plan;
    char name[CHILD_NAME_BYTES];
    json_t *processes = json_object();
    for (uint32_t i = 0; processes && i < plan_count_processes(plan); i++)
        json_object_set_new(processes, child_format_name(plan, i, name),
                            json_pack("{s:i, s:i}", "pid", (int)pids[i], "port", (int)plan->port[i]));
    return output_json_line(
        json_pack("{s:s, s:s, s:o, s:s?, s:s, s:i, s:i, s:o, s:o, s:o, s:o}", "event", "ready", "url", url, "config",
                  output_json_text(grid->config_path), "web", plan->web ? web_url : NULL, "grid", plan->grid, "nodes",
                  (int)plan->nodes, "copies", (int)plan->copies, "segment_size", output_json_number(plan->segment_size),
                  "data", plan->journal ? output_json_text(grid->data.path) : json_null(), "logs",
                  output_json_text(grid->workspace.directory), "processes", processes),
        stdout);
}

static void print_text(const struct local_grid *grid, const char *url, const char *web_url)
{
    const struct plan *plan = &grid->plan;
    char size[UNITS_TEXT_BYTES];
    const char *quote = plan->host[0] == '[' ? "'" : ""; /* brackets are a pattern to the shell */
    printf("A local grid is ready: %" PRIu32 " node%s of %s%s.\n\n", plan->nodes, plan->nodes == 1 ? "" : "s",
           units_format_bytes(plan->segment_size, size), plan->copies > 1 ? ", with two copies" : "");
    printf("  connect   %s\n", url);
    if (plan->web)
        printf("  web page  %s\n", web_url);
    printf("  data      %s\n",
           plan->journal ? OUTPUT_ESCAPED(grid->data.path) : "deleted on exit; --data DIR keeps it");
    printf("  logs      %s\n\n", OUTPUT_ESCAPED(grid->workspace.directory));
    printf("Try this in another terminal:\n\n"
           "  export MCOMP_URL=%s%s%s\n"
           "  mcomp dict put greetings hello world\n"
           "  mcomp dict get greetings hello\n"
           "  mcomp status\n\n"
           "Press Ctrl-C to stop.\n",
           quote, url, quote);
}

/** Reports on standard error what the user may not expect. */
static void print_notices(const struct local_grid *grid, const char *url)
{
    char size[UNITS_TEXT_BYTES], usual[UNITS_TEXT_BYTES];
    if (grid->wanted_shm_mib)
        cli_message(
            grid->cli,
            "/dev/shm is small, so each node has %s instead of %s: enlarge it for more (docker run --shm-size=%" PRIu64
            "m)",
            units_format_bytes(grid->plan.segment_size, size), units_format_bytes(PLAN_DEFAULT_SIZE, usual),
            grid->wanted_shm_mib);
    if (grid->plan.segment_size < DICTIONARY_SIZE_MIN)
        cli_message(grid->cli,
                    "nodes of %s may have no space for a dictionary of the default size: use --size 2MiB or more",
                    units_format_bytes(grid->plan.segment_size, size));
    if (grid->ports.is_shifted)
        cli_message(grid->cli, "the ports from %u are in use, so clients find this grid only with MCOMP_URL=%s",
                    PORTS_DEFAULT_FIRST, url);
    if (grid->plan.is_public)
        cli_message(grid->cli,
                    "not limited to loopback: anyone who can reach these ports may read and change all data");
}

bool banner_print(const struct local_grid *grid, const pid_t *pids)
{
    const struct plan *plan = &grid->plan;
    char url[URL_BYTES], web_url[URL_BYTES];
    if (plan->copies > 1) /* The grid survives the loss of a process, so a new client must not depend on one either. */
        snprintf(url, sizeof url, URL_SCHEME "%s:%u,%s:%u", plan->host, plan->port[0], plan->host, plan->port[1]);
    else
        snprintf(url, sizeof url, URL_SCHEME "%s:%u", plan->host, plan->port[0]);
    snprintf(web_url, sizeof web_url, "http://%s:%u/#token=%s", plan->host, plan->port[plan_count_processes(plan) - 1],
             grid->web_token);
    print_notices(grid, url);
    if (!grid->cli->json)
        print_text(grid, url, web_url);
    else if (!print_json(grid, url, web_url, pids))
        return false;
    return fflush(stdout) == 0;
}
