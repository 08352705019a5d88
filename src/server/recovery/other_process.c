/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/other_process.h"

#include <stdio.h>
#include <string.h>

#include "server/recovery/survey.h"

#define CONTACT_TIMEOUT_MS 1000u
#define LOOK_TIMEOUT_MS 5000u /* its disk may be slow */
#define SILENT_MAX 10u        /* answers that may be missing in a row while it works */

void other_process_describe(const struct other_process *other, char *text, size_t bytes)
{
    const struct config_node *node = &other->config->node[other->self];
    snprintf(text, bytes, "the %s process at %s", other->second ? "home" : "second", other->second ? node->address.text : node->second_address.text);
}

enum mcomp_status other_process_look(const struct other_process *other, const struct note_back *back, struct mcomp_recovery *said, struct mcomp_error *error)
{
    struct mcomp *grid;
    enum mcomp_status status = asking_connect_other(&grid, other->config, other->self, other->second, error);
    if (status == MCOMP_OK) /* is it there? */
        status = mcomp_node_recovery(grid, other->self, 0, said, CONTACT_TIMEOUT_MS, error);
    if (status == MCOMP_OK)
        status = mcomp_node_recovery_back(grid, other->self, back->file, (uint32_t)back->round, said, LOOK_TIMEOUT_MS, error);
    mcomp_close(grid);
    return status;
}

/** Until it is done, or has been silent for long. */
static enum mcomp_status await(struct mcomp *grid, uint32_t self, bool (*pause)(void *arg, const char *doing), void *arg, struct mcomp_error *error)
{
    struct mcomp_recovery said = {.working = 1};
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t silent = 0; said.working && silent < SILENT_MAX;) {
        status = mcomp_node_recovery(grid, self, 0, &said, CONTACT_TIMEOUT_MS, error);
        silent = status == MCOMP_OK ? 0 : silent + 1;
        said.working = said.working || status != MCOMP_OK;
        if (!pause(arg, status == MCOMP_OK ? said.doing : "")) {
            *error = (struct mcomp_error){.status = MCOMP_CANCELLED, .node = MCOMP_NO_NODE, .text = "interrupted"};
            return MCOMP_CANCELLED;
        }
    }
    if (status != MCOMP_OK || !said.failure[0])
        return status;
    *error = (struct mcomp_error){.status = MCOMP_UNAVAILABLE, .node = self};
    snprintf(error->text, sizeof error->text, "%s", said.failure);
    return error->status;
}

enum mcomp_status other_process_restore(const struct other_process *other, enum mcomp_recover_choice choice, uint64_t saved_file,
                                        bool (*pause)(void *arg, const char *doing), void *arg, struct mcomp_error *error)
{
    struct mcomp *grid;
    enum mcomp_status status = asking_connect_other(&grid, other->config, other->self, other->second, error);
    if (status == MCOMP_OK)
        status = mcomp_node_recover(grid, other->self, choice, saved_file, LOOK_TIMEOUT_MS, error);
    if (status == MCOMP_OK)
        status = await(grid, other->self, pause, arg, error);
    mcomp_close(grid);
    return status;
}
