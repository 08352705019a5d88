/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/dictionary.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/units.h"
#include "cli/output/output.h"
#include "core/regions/format.h"

static enum mcomp_status open_dictionary_or_cache(const struct cli *cli, struct mcomp *grid, const char *name,
                                                  bool create, struct mcomp_dict **dict, struct mcomp_error *error)
{
    struct mcomp_dict_options options = {.must_exist = !create};
    enum mcomp_status status = mcomp_dict_open(grid, name, &options, dict, cli_timeout_ms(cli), error);
    if (status == MCOMP_FAILED_PRECONDITION) { /* The name may refer to a cache, which uses the same commands. */
        options = (struct mcomp_dict_options){.must_exist = 1, .cache = 1};
        struct mcomp_error other;
        if (mcomp_dict_open(grid, name, &options, dict, cli_timeout_ms(cli), &other) == MCOMP_OK)
            return MCOMP_OK;
    }
    return status;
}

enum cli_exit dictionary_open(const struct cli *cli, struct mcomp *grid, const char *name, bool create,
                              struct mcomp_dict **dict)
{
    struct mcomp_error error;
    enum mcomp_status status = open_dictionary_or_cache(cli, grid, name, create, dict, &error);
    if (status == MCOMP_NOT_FOUND)
        return cli_quit(cli, CLI_FAILED, "there is no dictionary %s%s", name,
                        region_is_structure_name(name) ? "" : ": 'mcomp dict put' and 'mcomp dict create' create it");
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, false);
}

enum cli_exit dictionary_open_limiter(const struct cli *cli, struct mcomp *grid, const char *name, bool create,
                                      struct mcomp_dict **dict)
{
    struct mcomp_error error;
    enum mcomp_status status = open_dictionary_or_cache(cli, grid, name, create, dict, &error);
    if (status == MCOMP_NOT_FOUND)
        snprintf(error.text, sizeof error.text, "there is no limiter %s%s", name,
                 region_is_structure_name(name) ? "" : ": 'mcomp region list' shows limiters as dict/NAME");
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, false);
}

enum cli_exit dictionary_report_result(const struct cli *cli, const char *name, const char *key,
                                       const struct mcomp_error *error, enum mcomp_status status)
{
    if (status == MCOMP_NOT_FOUND)
        return cli_quit(cli, CLI_FAILED, "%s has no key %s", name, key);
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, error, false);
}

enum cli_exit dictionary_print_state(const struct cli *cli, struct mcomp_dict *dict)
{
    struct mcomp_dict_state state;
    struct mcomp_error error;
    char used[UNITS_TEXT_BYTES], room[UNITS_TEXT_BYTES], parts[48] = "";
    if (mcomp_dict_status(dict, &state, cli_timeout_ms(cli), &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (cli->json)
        return cli_json_done(
            cli,
            output_json(json_pack("{s:b, s:o, s:o, s:o, s:o, s:o}", "cache", state.cache, "entries",
                                  output_json_number(state.entries), "used_bytes", output_json_number(state.used_bytes),
                                  "room_bytes", output_json_number(state.room_bytes), "dropped",
                                  output_json_number(state.dropped), "parts", output_json_number(state.parts))));
    if (state.parts > 1)
        (void)snprintf(parts, sizeof parts, ", in %" PRIu32 " parts", state.parts);
    printf("%s: %" PRIu64 " entries, %s of %s used%s\n", state.cache ? "cache" : "dictionary", state.entries,
           units_format_bytes(state.used_bytes, used), units_format_bytes(state.room_bytes, room), parts);
    if (state.cache)
        printf("%" PRIu64 " dropped to free space\n", state.dropped);
    return CLI_DONE;
}
