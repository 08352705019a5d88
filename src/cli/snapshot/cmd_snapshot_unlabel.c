/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp snapshot unlabel: deletes the label of a snapshot. */
#include <stdio.h>

#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot.h"
#include "snapclient/label.h"

struct unlabel_settings {
    const char *label;
};

static const struct arg_spec operands[] = {
    {.name = "LABEL",
     .kind = ARG_TEXT,
     .offset = offsetof(struct unlabel_settings, label),
     .help = "a label that 'snapshot list' shows"},
};

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct unlabel_settings *settings = opaque;
    char file[SNAPSHOT_NAME_BYTES];
    struct config config;
    struct err err;
    enum cli_exit code = snapshot_configure_snapd(cli, &config);
    if (code != CLI_DONE)
        return code;
    const struct label_request request = {
        .config = &config, .timeout_ns = snapshot_timeout_ns(cli), .label = settings->label, .deletes = true};
    enum mcomp_status status = label_request_run(&request, file, &err);
    config_free(&config);
    if (status != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o, s:o}", "label", output_json_text(settings->label),
                                                        "file", output_json_text(file))));
    printf("deleted the label %s of %s\n", OUTPUT_ESCAPED(settings->label), file);
    return CLI_DONE;
}

const struct command command_snapshot_unlabel = {
    .name = "snapshot unlabel",
    .without_grid = true,
    .summary = "delete the label of a snapshot",
    .description = "Delete a label. Unless its file has another one, it then stays only while it is\n"
                   "among the newest requested snapshots. Every node's snapshot process must be up.",
    .examples = "  mcomp snapshot unlabel best\n"
                "  mcomp snapshot unlabel ana:best",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct unlabel_settings),
    .run = run,
};
