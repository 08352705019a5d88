/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/copies.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/minmax.h"
#include "cli/output/output.h"

uint32_t copies_resync_percent(const struct mcomp_copy_state *primary, uint64_t segment_size)
{
    uint64_t percent = segment_size ? (uint64_t)((double)primary->filled / (double)segment_size * 100) : 0;
    /* Cap at 99 %, since a complete copy would be reported as a backup. */
    return (uint32_t)MIN(percent, 99);
}

const char *copies_format_count(const struct mcomp_copy_state *state, uint64_t segment_size,
                                char text[COPIES_TEXT_BYTES])
{
    if (state->role == MCOMP_COPY_ROLE_NONE)
        return "-";
    if (state->copies == 1 && state->filled > 0)
        snprintf(text, COPIES_TEXT_BYTES, "1/2, %" PRIu32 "%% filled", copies_resync_percent(state, segment_size));
    else
        snprintf(text, COPIES_TEXT_BYTES, "%" PRIu32 "/2", state->copies);
    return text;
}

const char *copies_process_name(const struct mcomp_copy_state *state)
{
    return state->second ? "second" : "home";
}

const char *copies_address(const struct config *config, uint32_t node, const struct mcomp_copy_state *state)
{
    return state->second ? config->node[node].second_address.text : config->node[node].address.text;
}

const char *copies_role_name(enum mcomp_copy_role role)
{
    static const char *const names[] = {[MCOMP_COPY_ROLE_NONE] = "none",
                                        [MCOMP_COPY_ROLE_WAITING] = "waiting",
                                        [MCOMP_COPY_ROLE_PRIMARY] = "primary",
                                        [MCOMP_COPY_ROLE_BACKUP] = "backup",
                                        [MCOMP_COPY_ROLE_FILLING] = "filling"};
    return names[role];
}

void copies_add_json(json_t *object, const struct mcomp_copy_state *state)
{
    if (state->role == MCOMP_COPY_ROLE_NONE)
        return;
    json_object_set_new(object, "copies", json_integer(state->copies));
    json_object_set_new(object, "copy_role", json_string(copies_role_name(state->role)));
    json_object_set_new(object, "copy_process", json_string(copies_process_name(state)));
    json_object_set_new(object, "copy_filled", output_json_number(state->filled));
    json_object_set_new(object, "copy_text", output_json_text(state->text));
}
