/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/reasons.h"

#include <string.h>

#include "client/handle.h"

/** Phrases in the messages of versions up to 0.7. The first match counts. Do not adapt them to today's messages. */
static const struct {
    const char *phrase;
    enum reason reason;
} legacy_phrases[] = {
    {"the journals are of different times", REASON_JOURNALS_DIFFER},
    {"No space left on device", REASON_DISK_FULL},
    {"Disk quota exceeded", REASON_DISK_FULL},
    {"--salvage", REASON_NEEDS_SALVAGE},
    {"two copies are switched off", REASON_COPIES_OFF},
    {"other process does not follow", REASON_PARTNER_ABSENT},
    {"other process refuses to follow", REASON_PARTNER_REFUSES},
    {"has acknowledged changes that this one lacks", REASON_PARTNER_REFUSES},
    {"replace its machine if", REASON_PRIMARY_DOWN},
    {"replace its machine and", REASON_STALE_COPY},
    {"is served by its", REASON_STANDBY},
    {"does not serve node", REASON_STANDBY},
    {"finds no segment", REASON_STANDBY},
    {"if it will not come back", REASON_OTHER}, /* The node may still recover by itself. */
    {"mcomp recover", REASON_NEEDS_RECOVER},
    {"the grid has no space for more than", REASON_GRID_FULL},
    {"no free memory with the same rights of all users", REASON_OTHER_RIGHTS},
    {" its quota of ", REASON_QUOTA},
};

enum reason reason_resolve(uint32_t code, const char *text)
{
    for (size_t i = 0; !code && i < sizeof legacy_phrases / sizeof *legacy_phrases; i++)
        if (strstr(text, legacy_phrases[i].phrase))
            return legacy_phrases[i].reason;
    return (enum reason)code;
}

enum reason reason_of_error(const struct mcomp *grid, uint32_t node, const struct mcomp_error *error)
{
    return error->status == MCOMP_OK ? REASON_NONE : reason_resolve(grid->connect_reasons[node], error->text);
}

bool reason_names_region(const char *problem, const char *region)
{
    size_t length = strlen(region);
    return strncmp(problem, region, length) == 0 && problem[length] == ':' && problem[length + 1] == ' ';
}

bool reason_find_revoked_serial(const char *text, char serial[CONFIG_SERIAL_BYTES])
{
    const char *subject = strstr(text, "the certificate ");
    return subject && strstr(subject, " was revoked") && sscanf(subject, "the certificate %64[0-9a-f]", serial) == 1;
}
