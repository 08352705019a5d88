/* SPDX-License-Identifier: Apache-2.0 */
/** The tables of the commands hold what parsing and help rely on. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "cli/cli.h"

static size_t target_bytes(enum arg_kind kind)
{
    switch (kind) {
    case ARG_FLAG:
        return sizeof(bool);
    case ARG_TEXT:
    case ARG_FILE:
    case ARG_FOLDER:
    case ARG_REGION:
        return sizeof(const char *);
    case ARG_PLACE:
        return sizeof(struct arg_place);
    case ARG_LIST:
        return sizeof(struct arg_list);
    case ARG_CHOICE:
        return sizeof(unsigned);
    default:
        return sizeof(uint64_t);
    }
}

static void assert_spec(const struct arg_spec *spec, size_t settings_bytes, bool option)
{
    assert_true(spec->name && *spec->name);
    assert_true(spec->help && *spec->help);
    assert_true(spec->offset + target_bytes(spec->kind) <= settings_bytes);
    if (option)
        assert_int_equal(spec->value == NULL, spec->kind == ARG_FLAG);
    if (spec->kind == ARG_COUNT)
        assert_true(spec->min < spec->max);
}

static bool is_name_of(const char *name, const struct arg_spec *specs, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (strcmp(specs[i].name, name) == 0)
            return true;
    }
    return false;
}

static void every_command_is_complete(void **state)
{
    (void)state;
    for (size_t i = 0; cli_commands[i]; i++) {
        const struct command *command = cli_commands[i];
        assert_true(command->name && command->summary && command->description && command->examples);
        assert_true(!command->run != !command->run_on_grid);
        assert_true(command->settings_bytes <= CLI_SETTINGS_BYTES_MAX);
        assert_true(command->settings_bytes > 0 || !command->defaults);
        assert_true(command->options.count <= ARG_OPTIONS_MAX && command->operands.count <= ARG_OPERANDS_MAX);
        for (size_t n = 0; n < command->options.count; n++)
            assert_spec(&command->options.specs[n], command->settings_bytes, true);
        for (size_t n = 0; n < command->operands.count; n++)
            assert_spec(&command->operands.specs[n], command->settings_bytes, false);
    }
}

static void common_options_are_complete(void **state)
{
    (void)state;
    for (size_t i = 0; i < cli_common_options.count; i++)
        assert_spec(&cli_common_options.specs[i], sizeof(struct cli), true);
    for (size_t i = 0; i < cli_first_options.count; i++)
        assert_spec(&cli_first_options.specs[i], sizeof(struct cli), true);
}

/* Goal: getopt would take the first of two options of one name, silently. */
static void no_option_has_the_name_of_another(void **state)
{
    (void)state;
    for (size_t i = 0; cli_commands[i]; i++) {
        const struct command *command = cli_commands[i];
        for (size_t n = 0; n < command->options.count; n++) {
            assert_false(is_name_of(command->options.specs[n].name, cli_common_options.specs, cli_common_options.count));
            assert_false(is_name_of(command->options.specs[n].name, command->options.specs, n));
            for (size_t c = 0; command->options.specs[n].letter && c < cli_common_options.count; c++)
                assert_int_not_equal(command->options.specs[n].letter, cli_common_options.specs[c].letter);
        }
    }
}

static void optional_operands_stand_last(void **state)
{
    (void)state;
    for (size_t i = 0; cli_commands[i]; i++) {
        const struct command *command = cli_commands[i];
        for (size_t n = 1; n < command->operands.count; n++)
            assert_true(command->operands.specs[n].optional || !command->operands.specs[n - 1].optional);
    }
}

static void no_command_hides_another(void **state)
{
    (void)state;
    for (size_t i = 0; cli_commands[i]; i++) {
        assert_string_not_equal(cli_commands[i]->name, "help");
        for (size_t n = 0; n < i; n++)
            assert_string_not_equal(cli_commands[i]->name, cli_commands[n]->name);
    }
}

static void timeouts_are_rounded_up_and_zero_means_none(void **state)
{
    (void)state;
    struct cli cli = {.timeout_ns = UINT64_MAX, .usual_timeout_ms = 77};
    assert_int_equal(cli_timeout_ms(&cli), 77);
    cli.timeout_ns = 1;
    assert_int_equal(cli_timeout_ms(&cli), 1);
    cli.timeout_ns = 1000001;
    assert_int_equal(cli_timeout_ms(&cli), 2);
    cli.timeout_ns = 0;
    assert_true(cli_timeout_ms(&cli) == MCOMP_NO_TIMEOUT);
    cli.timeout_ns = UINT64_MAX - 1;
    assert_true(cli_timeout_ms(&cli) == MCOMP_NO_TIMEOUT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_command_is_complete),
        cmocka_unit_test(common_options_are_complete),
        cmocka_unit_test(no_option_has_the_name_of_another),
        cmocka_unit_test(optional_operands_stand_last),
        cmocka_unit_test(no_command_hides_another),
        cmocka_unit_test(timeouts_are_rounded_up_and_zero_means_none),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
