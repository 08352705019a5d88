/* SPDX-License-Identifier: Apache-2.0 */
/** A segment left by a killed server of release 0.1. test/compat/golden/segment_v1.c describes its contents. */
#ifndef TEST_SEGMENT_GOLDEN_H
#define TEST_SEGMENT_GOLDEN_H

#include "fixture.h"

/** Installs the golden segment in place of the fixture's, which must be closed. Returns its header, mapped with
 *  fixture_map(). */
struct layout_header *golden_load(struct fixture *fixture);
/** Asserts that the open segment has all the golden data, including the two writes that the kill interrupted. */
void golden_assert_intact(struct fixture *fixture);

#endif
