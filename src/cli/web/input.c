/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/input.h"

#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/output/output.h"
#include "cli/snapshot/past_time.h"

#define TIME_BYTES 256u
#define ZONES_NS UINT64_C(172800000000000) /* exceeds the difference between any two zones */

static json_t *result_json(enum mcomp_status status, double value, const struct err *problem)
{
    return status == MCOMP_OK ? json_pack("{s:f}", "value", value)
                              : json_pack("{s:o}", "problem", output_json_text(problem->text));
}

enum mcomp_status input_parse_bytes(struct mcomp *grid UNUSED, const struct web_query *query, json_t **json,
                                    struct err *err)
{
    const char *text = query_require(query, "text", err);
    uint64_t bytes = 0;
    if (!text)
        return err->code;
    const enum mcomp_status status = units_parse_bytes(text, &bytes, err);
    *json = result_json(status, (double)bytes, err);
    return MCOMP_OK;
}

enum mcomp_status input_parse_time(struct mcomp *grid UNUSED, const struct web_query *query, json_t **json,
                                   struct err *err)
{
    static const char *const joints[] = {" ", " 00:00 "}; /* a zone needs a time of day */
    const char *text = query_require(query, "text", err), *zone = query_require(query, "zone", err);
    const uint64_t now_ns = clock_utc_ns();
    char zoned[TIME_BYTES];
    uint64_t utc_ns = 0;
    if (!text || !zone)
        return err->code;
    const bool is_blank = !text[strspn(text, " \t")]; /* with a joint, that would be midnight */
    for (size_t i = 0; i < sizeof joints / sizeof *joints && !is_blank; i++) {
        /* "Z" fits only after a time without a zone, whereas an offset would also fit after "UTC". */
        if (snprintf(zoned, sizeof zoned, "%s%sZ", text, joints[i]) < (int)sizeof zoned &&
            past_time_parse(zoned, now_ns + ZONES_NS, &utc_ns, err) == MCOMP_OK &&
            snprintf(zoned, sizeof zoned, "%s%s%s", text, joints[i], zone) < (int)sizeof zoned) {
            text = zoned;
            break;
        }
    }
    const enum mcomp_status status = past_time_parse(text, now_ns, &utc_ns, err);
    const uint64_t utc_ms = utc_ns / NS_PER_MS;
    *json = result_json(status, (double)utc_ms, err);
    return MCOMP_OK;
}
