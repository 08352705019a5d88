/* SPDX-License-Identifier: Apache-2.0 */
/** Kills a server at every store to shared memory during an upgrade from the format of release 0.1. */
#include <unistd.h>

#include "golden.h"
#include "stepper.h"

static void act_open(void *arg)
{
    struct fixture *fixture = arg;
    struct err err;
    if (segment_open(&fixture->segment, &fixture->options, &err) != MCOMP_OK)
        _exit(1);
}

/* Watches every range that opening the golden segment modifies. */
static void watch(const struct fixture *fixture)
{
    const uint64_t offsets[] = {24576, 2 * STRIPE_BYTES - 100, 3 * STRIPE_BYTES - 150};
    const struct layout_header *header = (const void *)fixture->map;
    stepper_forget();
    for (uint64_t at = 0; at < 2048; at += 1024)
        stepper_watch((const uint8_t *)header + at, 1024);
    stepper_watch(fixture_stripes(fixture), 5 * sizeof(struct stripe));
    for (uint32_t writer = 0; writer < 3; writer++)
        stepper_watch(fixture_record(fixture, writer), 64);
    for (size_t i = 0; i < sizeof offsets / sizeof offsets[0]; i++)
        stepper_watch(fixture_data(fixture) + offsets[i], 1024);
    for (uint32_t session = 0; session < 4; session++)
        stepper_watch(
            fixture->map +
                layout_section(header->fixed.section, header->fixed.section_count, LAYOUT_TRANSACTIONS)->offset +
                session * sizeof(struct layout_session),
            128);
}

/* Returns true if a server of release 0.1 would find the header valid or too new, rather than corrupt. It checks the
 * version first. */
static bool is_valid_or_newer_for_old_server(const struct layout_header *header)
{
    struct layout_fixed sealed = header->fixed;
    layout_seal(&sealed);
    return header->fixed.version == LAYOUT_VERSION ||
           (header->fixed.version == LAYOUT_VERSION_OLD && sealed.checksum == header->fixed.checksum);
}

/* Checks what lock-free readers rely on: sequences never decrease, and the stripes of the prepared transaction always
 * stay marked. */
static void check_sequences(const struct fixture *fixture, uint64_t last[5])
{
    const struct stripe *stripes = fixture_stripes(fixture);
    for (int i = 0; i < 5; i++) {
        assert_true(stripes[i].sequence >= last[i]);
        last[i] = stripes[i].sequence;
    }
    assert_true((last[1] & 3u) && (last[2] & 3u));
    assert_true(last[0] > 4 && last[1] > 4);
}

/* Checks that the next server can open the segment that the kill left. */
static void check_next_server(struct fixture *fixture)
{
    struct layout_header *header = (void *)fixture->map;
    fixture_open(fixture);
    golden_assert_intact(fixture);
    fixture_close(fixture);
    struct layout_fixed sealed = header->fixed;
    layout_seal(&sealed);
    assert_true(header->fixed.version == LAYOUT_VERSION && sealed.checksum == header->fixed.checksum);
}

static void next_server_completes_interrupted_upgrade(void **state)
{
    struct fixture *fixture = *state;
    const struct layout_header *header = golden_load(fixture);
    size_t old = 0, between = 0;
    uint64_t sequences[5] = {0};
    watch(fixture);
    size_t states = stepper_collect(fixture, act_open, fixture);
    for (size_t i = 0; i < states; i++) {
        stepper_put_back(i);
        if (!is_valid_or_newer_for_old_server(header))
            fail_msg("killed at change %zu: damaged for the former release", i);
        struct layout_fixed sealed = header->fixed;
        layout_seal(&sealed);
        old += header->fixed.version == LAYOUT_VERSION_OLD;
        between += header->fixed.checksum != sealed.checksum;
        check_sequences(fixture, sequences);
        check_next_server(fixture);
    }
    print_message("upgrade: killed at %zu points, %zu before the format changed, %zu in the middle of that\n", states,
                  old, between);
    assert_true(old >= 15 && between == 1 && states > old + 10);
}

static int setup(void **state)
{
    return stepper_setup() == 0 ? fixture_setup(state) : -1;
}

static int teardown(void **state)
{
    stepper_teardown();
    return fixture_teardown(state);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(next_server_completes_interrupted_upgrade, setup, teardown),
    };
    return cmocka_run_group_tests_name("segment-format-steps", tests, NULL, NULL);
}
