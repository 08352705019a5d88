/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/output/decode_word.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/minmax.h"

#define YEAR_2001_S UINT64_C(978307200)
#define YEAR_2100_S UINT64_C(4102444800)

uint64_t decode_integer(const uint8_t *bytes, size_t count)
{
    uint64_t word = 0;
    memcpy(&word, bytes, MIN(count, sizeof word));
    return word;
}

/** Formats the value as a Unix time in s, ms, us or ns, whichever falls in this century. Returns "-" if none does. */
static const char *format_time(uint64_t value, char text[64])
{
    static const struct {
        uint64_t per_second;
        const char *unit;
    } units[] = {{1, "s"}, {1000, "ms"}, {1000000, "us"}, {1000000000, "ns"}};
    for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
        time_t seconds = (time_t)(value / units[i].per_second);
        struct tm tm;
        if ((uint64_t)seconds < YEAR_2001_S || (uint64_t)seconds >= YEAR_2100_S || !gmtime_r(&seconds, &tm))
            continue;
        size_t used = strftime(text, 64, "%Y-%m-%d %H:%M:%S UTC", &tm);
        snprintf(text + used, 64 - used, " (%s)", units[i].unit);
        return text;
    }
    return "-";
}

void decode_word(const uint8_t *bytes, size_t count, char lines[DECODE_LINES][DECODE_LINE_BYTES])
{
    uint64_t little = decode_integer(bytes, count), big = __builtin_bswap64(little);
    uint16_t little16 = (uint16_t)little, big16 = __builtin_bswap16(little16);
    uint32_t little32 = (uint32_t)little, big32 = __builtin_bswap32(little32);
    char time32[64], time64[64];
    float single;
    double wide;
    memcpy(&single, &little32, sizeof single);
    memcpy(&wide, &little, sizeof wide);
    snprintf(lines[0], DECODE_LINE_BYTES, "8 bit   %3u  %4d    16 bit  little %5u %6d   big %5u %6d", bytes[0],
             (int8_t)bytes[0], little16, (int16_t)little16, big16, (int16_t)big16);
    snprintf(lines[1], DECODE_LINE_BYTES, "32 bit  little %" PRIu32 "  %" PRId32 "   big %" PRIu32 "  %" PRId32,
             little32, (int32_t)little32, big32, (int32_t)big32);
    snprintf(lines[2], DECODE_LINE_BYTES, "64 bit  little %" PRIu64 "  %" PRId64 "  0x%" PRIx64, little,
             (int64_t)little, little);
    snprintf(lines[3], DECODE_LINE_BYTES, "        big    %" PRIu64 "  %" PRId64 "   float %g   double %g", big,
             (int64_t)big, (double)single, wide);
    snprintf(lines[4], DECODE_LINE_BYTES, "time    32 bit %s   64 bit %s", format_time(little32, time32),
             format_time(little, time64));
}
