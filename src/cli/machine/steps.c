/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/steps.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "cli/admin/init_export.h"
#include "cli/admin/init_plan.h"
#include "cli/output/output.h"
#include "cli/output/shell_word.h"
#include "cli/run/health.h"
#include "config/endpoint.h"

#define PROBE_TIMEOUT_MS 60000u

/** How the grid runs. All but the first are trials on this computer's loopback addresses. */
enum deployment {
    SERVICES,         /* mcomp.service on each machine */
    ONE_RUN,          /* one `mcomp run` for all hosts */
    RUN_PER_HOST,     /* `mcomp run --host` for each, with the same file */
    RUN_PER_DIRECTORY /* the same, with the file in each machine's directory */
};

struct builder {
    const struct steps_input *input;
    const struct machine_plan *plan;
    enum deployment deployment;
    json_t *steps;
    const char *heading; /* of the step that the next command starts, or NULL */
    FILE *line;          /* the unfinished command, in `text` */
    char *text;
    size_t bytes;
    bool has_failed;
};

static bool is_running(const char *path, const char *host)
{
    struct health_report report;
    struct err ignored;
    return health_fetch(&(struct run_instance){path, host}, PROBE_TIMEOUT_MS, &report, &ignored) == MCOMP_OK;
}

static enum deployment detect_deployment(const struct steps_input *input)
{
    const struct machine_plan *plan = input->plan;
    char path[2 * CONFIG_PATH_BYTES];
    if (!endpoint_is_loopback(&plan->config->node[0].address))
        return SERVICES;
    for (uint32_t i = 0; i < plan->before.count; i++) {
        snprintf(path, sizeof path, "%s/machines/%s/mcomp.cfg", input->directory, plan->before.host[i]);
        if (is_running(plan->config->path, plan->before.host[i]))
            return RUN_PER_HOST;
        if (is_running(path, plan->before.host[i]))
            return RUN_PER_DIRECTORY;
    }
    return input->is_production && !is_running(plan->config->path, NULL) ? SERVICES : ONE_RUN;
}

/* ---- building ---- */

static void add_step(struct builder *self, json_t *text)
{
    self->has_failed |= json_array_append_new(self->steps, json_pack("{s:o, s:[]}", "text", text, "commands")) != 0;
    self->heading = NULL;
}

static void end_command(struct builder *self)
{
    if (self->heading)
        add_step(self, json_string(self->heading));
    json_t *commands = json_object_get(json_array_get(self->steps, json_array_size(self->steps) - 1), "commands");
    self->has_failed |= fputc(0, self->line) == EOF || fflush(self->line) != 0 ||
                        json_array_append_new(commands, output_json_text(self->text)) != 0 ||
                        fseek(self->line, 0, SEEK_SET) != 0;
}

/** Appends to the current command, which a newline ends. The format has only %u, and %s for a word to be quoted. */
static void PRINTF_LIKE(2, 3) put(struct builder *self, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    for (; *format; format++) {
        if (*format == '\n')
            end_command(self);
        else if (*format != '%')
            fputc(*format, self->line);
        else if (*++format == 'u')
            fprintf(self->line, "%u", va_arg(args, unsigned));
        else
            shell_word_print(va_arg(args, const char *), self->line);
    }
    va_end(args);
}

static void put_mcomp(struct builder *self, const char *arguments)
{
    const char *directory = self->input->directory;
    if (self->input->names_admin)
        put(self, "MCOMP_CERT=%s/tls/admin-" INIT_ADMIN ".crt MCOMP_KEY=%s/tls/admin-" INIT_ADMIN ".key ", directory,
            directory);
    put(self, "mcomp --config %s ", self->plan->config->path);
    fputs(arguments, self->line);
}

static void add_mcomp(struct builder *self, const char *arguments)
{
    put_mcomp(self, arguments);
    end_command(self);
}

static void put_run(struct builder *self, const char *host)
{
    if (self->deployment == RUN_PER_DIRECTORY)
        put(self, "mcomp --config %s/machines/%s/mcomp.cfg run --host %s", self->input->directory, host, host);
    else
        put(self, "mcomp --config %s run --host %s", self->plan->config->path, host);
}

/* ---- the steps ---- */

static bool is_new(const struct machine_plan *plan, uint32_t machine)
{
    return machine >= plan->before.count || machine == plan->departing;
}

static bool is_up(const struct builder *self, uint32_t machine)
{
    return preflight_is_up(self->input->state, self->plan, machine);
}

/** Returns true if the machine leaves the grid, and no other takes its host. */
static bool is_vacated(const struct machine_plan *plan, uint32_t machine)
{
    return machine != NO_MACHINE && plan_count_servers(&plan->after, machine) == 0;
}

/** Makes the rest of the command depend on a check of the copies, which may have changed since the plan was made. */
static void put_check_before_stop(struct builder *self)
{
    if (self->plan->config->copies > 1 && !self->input->is_unsafe)
        put_mcomp(self, "machine check --can-stop --wait 1h && ");
}

static void install_files(struct builder *self, uint32_t machine, bool starts, bool stops)
{
    const char *host = self->plan->after.host[machine];
    char target[CONFIG_HOST_BYTES + 2];
    snprintf(target, sizeof target, strchr(host, ':') ? "[%s]" : "%s", host);
    if (self->deployment == SERVICES)
        put(self, "scp -r %s/machines/%s %s:\n", self->input->directory, host, target);
    if (stops)
        put_check_before_stop(self);
    if (self->deployment == SERVICES) {
        put(self, "ssh -t %s sudo mcomp-setup %s\n", host, host);
    } else {
        put_run(self, host);
        put(self, starts && !is_up(self, machine) ? " &\n" : " --signal reload\n");
    }
}

static void install_everywhere(struct builder *self)
{
    if (self->deployment == ONE_RUN)
        put(self, "mcomp --config %s run --signal reload\n", self->plan->config->path);
    for (uint32_t i = 0; self->deployment != ONE_RUN && i < self->plan->after.count; i++)
        if (!is_vacated(self->plan, i))
            install_files(self, i, false, false);
}

static void wait_for_grid(struct builder *self)
{
    const struct machine_plan *plan = self->plan;
    /* With one copy, `status` waits neither for a node to join nor for its data to be restored. */
    for (uint32_t node = 0; plan->config->copies < 2 && node < plan->after.nodes; node++) {
        if (!plan_starts(plan, 2 * node))
            continue;
        put(self, "until ");
        put_mcomp(self, "read ");
        fprintf(self->line, "0x%" PRIx64, node * plan->config->segment_size);
        put(self, " 1 >/dev/null; do sleep 1; done\n");
    }
    add_mcomp(self, plan->config->copies > 1 ? "copies --wait 1h" : "status");
}

static void stop_departing(struct builder *self)
{
    const struct machine_plan *plan = self->plan;
    const struct config *config = plan->config;
    const char *host = plan->before.host[plan->departing];
    if (!is_up(self, plan->departing)) {
        add_step(self, json_sprintf("Make sure that the old %s stays off. It does not respond now.", host));
        return;
    }
    if (!is_vacated(plan, plan->departing))
        return;
    bool copies_files = config->copies < 2 && self->deployment == SERVICES;
    if (copies_files && config->journal.mode == CONFIG_JOURNAL_OFF) {
        self->heading = "Stop all programs that write, and save the data:";
        add_mcomp(self, "snapshot now");
    }
    self->heading =
        copies_files
            ? "Stop the old machine, and copy its files. Its nodes are down meanwhile.\nDo not repeat the copy once the new machine has started:"
            : "Stop the old machine:";
    put_check_before_stop(self);
    if (self->deployment == SERVICES) {
        put(self, "ssh -t %s sudo systemctl disable --now mcomp\n", host);
    } else {
        put_run(self, host);
        put(self, " --signal stop\n");
    }
    if (!copies_files)
        return;
    const struct config *installed = self->input->installed;
    const char *others[] = {installed->snapshot.shared ? NULL : installed->snapshot.directory,
                            installed->journal.mode == CONFIG_JOURNAL_OFF ? NULL : installed->journal.directory};
    size_t bytes = strlen(installed->state);
    put(self, "ssh %s sudo tar -cP %s", host, installed->state);
    for (size_t i = 0; i < 2; i++)
        if (others[i] && (strncmp(others[i], installed->state, bytes) != 0 || others[i][bytes] != '/'))
            put(self, " %s", others[i]);
    put(self, " | ssh %s sudo tar -xP\n", plan->after.host[plan->before.count]);
}

/** The order of updates. A process must stop before it starts elsewhere, and others should know its address by then. */
enum turn { GIVES_SERVERS, KEEPS_SERVERS, GETS_SERVERS, IS_NEW, TURNS };

static enum turn choose_turn(const struct machine_plan *plan, uint32_t machine)
{
    uint32_t before = plan_count_servers(&plan->before, machine), after = plan_count_servers(&plan->after, machine);
    return is_new(plan, machine) ? IS_NEW
           : after < before      ? GIVES_SERVERS
           : after == before     ? KEEPS_SERVERS
                                 : GETS_SERVERS;
}

static void update_machines(struct builder *self)
{
    static const char *const headings[TURNS] = {[GIVES_SERVERS] =
                                                    "Update the machines that give up processes, which stops these:",
                                                [KEEPS_SERVERS] = "Update the machines that keep their processes:",
                                                [GETS_SERVERS] = "Update the machines that get more processes:",
                                                [IS_NEW] = "Start each new machine:"};
    const struct machine_plan *plan = self->plan;
    if (plan->departing != NO_MACHINE)
        stop_departing(self);
    for (enum turn turn = 0; turn < TURNS; turn++) {
        self->heading = headings[turn];
        for (uint32_t i = 0; i < plan->after.count; i++)
            if (!is_vacated(plan, i) && choose_turn(plan, i) == turn)
                install_files(self, i, turn == IS_NEW, turn == GIVES_SERVERS);
        if (turn == GIVES_SERVERS && plan->config->copies > 1 && plan_has_moves(plan) && !self->input->is_unsafe) {
            self->heading = "Check that the other copies serve all nodes:";
            add_mcomp(self, "status --timeout 5min");
        }
    }
}

/** Each deletion depends on its own check, in case an earlier failure was overlooked. */
static void delete_old_copies(struct builder *self)
{
    const struct machine_plan *plan = self->plan;
    self->heading = "Free the memory and journals of the processes that have moved:";
    for (uint32_t server = 0; server < SERVERS_MAX; server++) {
        uint32_t machine = plan_machine_of(&plan->before, server);
        if (!plan_moves(plan, server) || machine == plan_machine_of(&plan->after, server) || !is_up(self, machine))
            continue;
        put_mcomp(self, "copies --wait 1h >/dev/null");
        put(self, " && ssh -t %s sudo -u mcomp mcompd --config " INSTALLED_CONFIG " --node %u",
            plan->before.host[machine], server / 2);
        put(self, server % 2 ? " --second --reset\n" : " --reset\n");
    }
}

/** A server keeps its metrics port until it restarts, although a machine with fewer servers has fewer ports. */
static void renumber_metrics_ports(struct builder *self)
{
    const struct machine_plan *plan = self->plan;
    self->heading = "Restart the machines that have given up processes, for their metrics ports:";
    for (uint32_t i = 0; plan->config->server.metrics_port && i < plan->before.count; i++) {
        if (choose_turn(plan, i) != GIVES_SERVERS)
            continue;
        put_mcomp(self, "copies --wait 1h >/dev/null");
        put(self, " && ssh -t %s sudo systemctl restart mcomp\n", plan->before.host[i]);
        wait_for_grid(self);
    }
}

static void warn_of_lost_past(struct builder *self)
{
    const struct steps_input *input = self->input;
    char from[CLOCK_TEXT_BYTES], until[CLOCK_TEXT_BYTES];
    if (input->lost_from_ns < input->lost_until_ns)
        add_step(
            self,
            json_sprintf(
                "This change loses the past from %s until\n%s, which only the moving processes' journals can have.\n"
                "Save what you need with 'mcomp snapshot fetch @TIME FILE'.",
                input->lost_from_ns ? clock_format_utc(input->lost_from_ns, from) : "its start",
                input->lost_until_ns == UINT64_MAX ? "now" : clock_format_utc(input->lost_until_ns, until)));
}

static void apply_plan(struct builder *self)
{
    const struct steps_input *input = self->input;
    const struct machine_plan *plan = self->plan;
    const struct config *config = plan->config;
    warn_of_lost_past(self);
    if (self->deployment == SERVICES)
        add_step(self, json_string("Check each machine's memory, disk and firewall. New ones need mcomp installed."));
    if (self->deployment == SERVICES && plan->departing != NO_MACHINE)
        add_step(
            self,
            json_sprintf(
                "The disks of the old %s keep the grid's data, unencrypted.\nAfter the last step, erase them before you give them away.",
                plan->before.host[plan->departing]));
    if (input->has_foreign_ca)
        add_step(
            self,
            json_string(
                "Issue a new key and certificate for each node above, and install them on its\nmachines. Revoke the old certificates after the last step."));
    if (self->deployment == ONE_RUN) {
        self->heading = "Reload the grid:";
        install_everywhere(self);
    } else {
        update_machines(self);
    }
    self->heading =
        input->is_unsafe
            ? "Wait for the grid. If a node stays lost, or the council has no majority,\n'mcomp recover' shows your choices:"
            : "Wait for the grid:";
    wait_for_grid(self);
    self->heading =
        "Take a snapshot, which can fail while the processes settle. Like any other,\nit replaces the oldest one that snapshot.keep retains:";
    if (config->node[0].snapshot_address.port) {
        put(self, "until ");
        put_mcomp(self, "snapshot now");
        put(self, "; do sleep 5; done\n");
    }
    self->heading = "Give each kept snapshot all its copies:";
    if (config->node[0].snapshot_address.port && !config->snapshot.shared && plan_has_moves(plan))
        add_mcomp(self, "machine check --wait 1h");
    if (self->deployment == SERVICES && config->copies > 1 && !input->is_unsafe) {
        delete_old_copies(self);
        renumber_metrics_ports(self);
    }
    if (plan->postponed != NO_MACHINE) {
        self->heading = "The machine's member of the council now has a place to go. Continue with:";
        put_mcomp(self, input->has_foreign_ca ? "machine remove --no-certificates" : "machine remove");
        put(self, " %s\n", plan->before.host[plan->postponed]);
    } else if (config->security.on && !input->has_foreign_ca && plan->departing != NO_MACHINE) {
        self->heading = "Revoke the old machine's certificates, and distribute that:";
        add_mcomp(self, "machine revoke --quiet");
        install_everywhere(self);
        wait_for_grid(self);
    }
}

json_t *steps_create(const struct steps_input *input, bool *uses_directories)
{
    struct builder self = {.input = input, .plan = input->plan, .deployment = detect_deployment(input)};
    *uses_directories = self.deployment == SERVICES || self.deployment == RUN_PER_DIRECTORY;
    self.line = open_memstream(&self.text, &self.bytes);
    if (!self.line)
        return NULL;
    self.steps = json_array();
    if (input->is_revocation) {
        self.heading = "Update the machines:";
        install_everywhere(&self);
        wait_for_grid(&self);
    } else {
        apply_plan(&self);
    }
    fclose(self.line);
    free(self.text);
    if (!self.has_failed)
        return self.steps;
    json_decref(self.steps);
    return NULL;
}

void steps_print(const json_t *steps, FILE *out)
{
    for (size_t i = 0; i < json_array_size(steps); i++) {
        const json_t *step = json_array_get(steps, i), *commands = json_object_get(step, "commands");
        fprintf(out, "\n%zu. ", i + 1);
        for (const char *c = json_string_value(json_object_get(step, "text")); *c; c++)
            fprintf(out, *c == '\n' ? "%c   " : "%c", *c);
        fputs(json_array_size(commands) ? "\n\n" : "\n", out);
        for (size_t j = 0; j < json_array_size(commands); j++)
            fprintf(out, "     %s\n", json_string_value(json_array_get(commands, j)));
    }
}
