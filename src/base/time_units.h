/* SPDX-License-Identifier: Apache-2.0 */
/** Factors between units of time. They have 64 bits, so that a product with a 32-bit count cannot overflow early. */
#ifndef BASE_TIME_UNITS_H
#define BASE_TIME_UNITS_H

#include <stdint.h>

#define NS_PER_US UINT64_C(1000)
#define NS_PER_MS UINT64_C(1000000)
#define NS_PER_S UINT64_C(1000000000)
#define NS_PER_HOUR (3600 * NS_PER_S)
#define NS_PER_DAY (24 * NS_PER_HOUR)

#define US_PER_MS UINT64_C(1000)

#define S_PER_DAY INT64_C(86400) /* Signed, like time_t. */

#endif
