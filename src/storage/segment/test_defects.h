/* SPDX-License-Identifier: Apache-2.0 */
/** Compile-time switches for tests. They inject bugs, to verify that the tests detect them, or pauses, to provoke
 *  races. All are off in installed builds. */
#ifndef STORAGE_SEGMENT_TEST_DEFECTS_H
#define STORAGE_SEGMENT_TEST_DEFECTS_H

#ifndef SEGMENT_BROKEN_CAS_ONCE
/* a writer treats a page as saved for the snapshot after any failed compare-and-swap */
#define SEGMENT_BROKEN_CAS_ONCE 0
#endif
#ifndef SEGMENT_BROKEN_NO_FINAL
#define SEGMENT_BROKEN_NO_FINAL 0 /* a capture is not revalidated after its pages are read */
#endif
#ifndef SEGMENT_BROKEN_NO_DRAIN
#define SEGMENT_BROKEN_NO_DRAIN 0 /* the closed write gate counts as drained although writers are still active */
#endif
#ifndef SEGMENT_BROKEN_IN_DOUBT
#define SEGMENT_BROKEN_IN_DOUBT                                                           \
    0 /* the closed write gate counts as drained although transactions are still prepared \
       */
#endif

#ifndef SEGMENT_BROKEN_STALE_WINDOW
#define SEGMENT_BROKEN_STALE_WINDOW 0 /* an update in place overwrites saved elements that are still needed */
#endif

#ifdef SEGMENT_TEST_PAUSE
void segment_test_pause(void); /* defined by the test */
#else
#define segment_test_pause() ((void)0)
#endif

#endif
