/* SPDX-License-Identifier: Apache-2.0 */
/** Reason codes: the numbers on the wire, and what the doctor derives from them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/err.h"
#include "cli/inspect/findings.h"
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

static void the_code_decides_whether_a_message_has_a_remedy(void **state UNUSED)
{
    assert_string_equal(MARK_REMEDY(REASON_NODE_EXPIRED, "a: b: do c"), "a: b" REMEDY ": do c");
    assert_string_equal(MARK_REMEDY(REASON_NODE_EXPIRED, "expired at 12:00"), "expired at 12:00");
    assert_string_equal(MARK_REMEDY(REASON_OTHER, "a: make a new one"), "a: make a new one");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(codes_match_the_protocol),
                                       cmocka_unit_test(the_code_decides_whether_a_message_has_a_remedy)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
