/* SPDX-License-Identifier: Apache-2.0 */
#ifndef BASE_HOT_PATH_H
#define BASE_HOT_PATH_H

/** Marks a function that runs for nearly every request, and inlines what it calls. gcc would otherwise guess that code
 *  after many checks is rarely reached, and optimize it for size: it then stops inlining, and divides by constants with
 *  the slow instruction. */
#define HOT_PATH __attribute__((hot, flatten))

#endif
