/* SPDX-License-Identifier: Apache-2.0 */
/** Bugs that a test can switch on, to verify that it detects them (test/faults/defects). DEFECT(NAME) is the constant
 *  0, except in the tests' own build of the files that include this header. There the test decides, usually by the
 *  environment variable MCOMP_TEST_DEFECT. */
#ifndef BASE_TEST_DEFECTS_H
#define BASE_TEST_DEFECTS_H

#ifdef MCOMP_TEST_DEFECTS
int test_defect_is_on(const char *name); /* defined by the tests */
#define DEFECT(name) test_defect_is_on(#name)
#else
#define DEFECT(name) 0
#endif

#endif
