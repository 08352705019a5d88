/* SPDX-License-Identifier: Apache-2.0 */
/** Standard CRC-32 (as in zip and PNG), which every language's standard library provides. Meant for short inputs such
 *  as names and keys. */
#ifndef BASE_CRC32_H
#define BASE_CRC32_H

#include <stddef.h>
#include <stdint.h>

uint32_t crc32_compute(const void *bytes, size_t length);

#endif
