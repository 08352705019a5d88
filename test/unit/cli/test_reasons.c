/* SPDX-License-Identifier: Apache-2.0 */
/** Reason codes: the numbers on the wire, and the codes derived from the messages of version 0.7. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/err.h"
#include "cli/reasons.h"
#include "mcomp.pb-c.h"

#define CHECK_NUMBER(name) assert_int_equal(REASON_##name, MCOMP__V1__REASON_CODE__REASON_CODE_##name)

static void codes_match_the_protocol(void **state UNUSED)
{
    CHECK_NUMBER(OTHER);
    CHECK_NUMBER(DISK_FULL);
    CHECK_NUMBER(JOURNALS_DIFFER);
    CHECK_NUMBER(NEEDS_SALVAGE);
    CHECK_NUMBER(NEEDS_RECOVER);
    CHECK_NUMBER(COPIES_OFF);
    CHECK_NUMBER(PARTNER_ABSENT);
    CHECK_NUMBER(PARTNER_REFUSES);
    CHECK_NUMBER(STANDBY);
    CHECK_NUMBER(PRIMARY_DOWN);
    CHECK_NUMBER(STALE_COPY);
    CHECK_NUMBER(GRID_FULL);
    CHECK_NUMBER(OTHER_RIGHTS);
    CHECK_NUMBER(QUOTA);
    assert_int_equal(reason_to_wire(REASON_REVOKED), REASON_OTHER);
}

static void text_counts_only_without_a_code(void **state UNUSED)
{
    static const struct {
        const char *text;
        enum reason reason;
    } messages[] = {
        {"", REASON_NONE},
        {"the node's other process is getting the bytes", REASON_NONE},
        {"the node's other process does not follow", REASON_PARTNER_ABSENT},
        {"the node's other process refuses to follow: write j: No space left on device", REASON_DISK_FULL},
        {"the journals are of different times: node 0 lacks changes that it had stored. Put "
         "the right files back, or accept the data with 'mcomp recover journal'",
         REASON_JOURNALS_DIFFER},
        {"If it is gone, run 'mcompd --salvage-journal' and start the server. It then uses a snapshot, or waits for 'mcomp recover'",
         REASON_NEEDS_SALVAGE},
        {"node 1 is served by its home process, at a:1", REASON_STANDBY},
        {"node 1 is served by its home process, at a:1, which does not answer: start it, or replace its machine if that will not come back",
         REASON_PRIMARY_DOWN},
        {"This one has older data. Start it, or replace its machine and run 'mcomp recover'", REASON_STALE_COPY},
        {"start it, or run 'mcomp recover' if it will not come back", REASON_OTHER},
        {"node 1 has its data, so you must decide: run 'mcomp recover'", REASON_NEEDS_RECOVER},
        {"dict/a: the grid has no space for more than its 4 MiB: add a node", REASON_GRID_FULL},
        {"dict/a: user ana uses 1 MiB of its quota of 1 MiB", REASON_QUOTA},
    };
    for (size_t i = 0; i < sizeof messages / sizeof *messages; i++) {
        assert_int_equal(reason_resolve(0, messages[i].text), messages[i].reason);
        assert_int_equal(reason_resolve(reason_to_wire(REASON_NONE), messages[i].text), REASON_OTHER);
        assert_int_equal(reason_resolve(REASON_COPIES_OFF, messages[i].text), REASON_COPIES_OFF);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(codes_match_the_protocol),
                                       cmocka_unit_test(text_counts_only_without_a_code)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
