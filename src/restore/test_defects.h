/* SPDX-License-Identifier: Apache-2.0 */
/** Bugs that a test can switch on, to verify that it detects them. They exist only in the test's own build of this directory. */
#ifndef RESTORE_TEST_DEFECTS_H
#define RESTORE_TEST_DEFECTS_H

enum placement_defect {
    DEFECT_NONE,
    DEFECT_NO_COPY,     /* a part that has migrated gets only the snapshot's bytes at its new address */
    DEFECT_NO_RANGE,    /* a part keeps the snapshot's hash range */
    DEFECT_NO_ZEROS,    /* a part that has left comes back */
    DEFECT_NO_REPORT,   /* entry copies are ignored */
    DEFECT_NO_OVERLAP,  /* an entry stays although a surviving part has its memory */
    DEFECT_NO_GAP,      /* keys that have migrated to a lost node get no region */
    DEFECT_NO_LENGTHEN, /* an entry keeps its length although the part has grown */
    DEFECT_COUNT,       /* the following ones matter only with rights by name */
    DEFECT_NO_SCRUB,    /* memory that has changed its owner gets the snapshot's bytes */
    DEFECT_NO_VERIFY    /* the snapshot's entries are not checked against the name tables */
};

#ifdef PLACEMENT_TEST_DEFECTS
extern enum placement_defect placement_defect; /* defined by the test */
#define has_defect(defect) (placement_defect == (defect))
#else
#define has_defect(defect) 0
#endif

#endif
