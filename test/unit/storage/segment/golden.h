/* SPDX-License-Identifier: Apache-2.0 */
/** The segment that a killed server of release 0.1 left: test/compat/golden/segment_v1.c says what is in it. */
#ifndef TEST_SEGMENT_GOLDEN_H
#define TEST_SEGMENT_GOLDEN_H

#include "fixture.h"

/** Put it in place of the fixture's segment, which is closed, under the fixture's name. Returns its header, mapped as fixture_map() does. */
struct layout_header *golden_load(struct fixture *fixture);
/** Assert that the open segment has all that was in it, and two writes finished that the server was killed in. */
void golden_assert_whole(struct fixture *fixture);

#endif
