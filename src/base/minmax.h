/* SPDX-License-Identifier: Apache-2.0 */
/** The lesser and the greater of two numbers or pointers. */
#ifndef BASE_MINMAX_H
#define BASE_MINMAX_H

/** Like `a < b ? a : b` and `a > b ? a : b`, with the same type and the same warnings about mixed signedness, but each
 *  argument is evaluated once. If either argument is a NaN, the result is `b`. They are not constant expressions.
 *  Do not include <sys/param.h>, whose macros of these names evaluate an argument twice. */
#define MIN(a, b) MINMAX_NUMBERED(a, <, b, __COUNTER__)
#define MAX(a, b) MINMAX_NUMBERED(a, >, b, __COUNTER__)

/* The variables get a unique number, so that nested uses do not shadow each other. The comparison that never runs is
 * there for -Wsign-compare. */
#define MINMAX_NUMBERED(a, op, b, number) MINMAX_SELECT(a, op, b, number)
#define MINMAX_SELECT(a, op, b, number)                                     \
    ({                                                                      \
        if (false)                                                          \
            (void)((a)op(b));                                               \
        typeof(true ? (a) : (b)) left_##number = (a), right_##number = (b); \
        left_##number op right_##number ? left_##number : right_##number;   \
    })

#endif
