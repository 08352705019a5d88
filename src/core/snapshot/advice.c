/* SPDX-License-Identifier: Apache-2.0 */
#include "core/snapshot/advice.h"

#include <string.h>

void snapshot_correct_advice(char *text)
{
    char *wrong = strstr(text, "mcompd --reset");
    if (!wrong)
        return;
    char *end = wrong + strlen(wrong);
    while (wrong > text && !(wrong[0] == ';' && wrong[1] == ' '))
        wrong--;
    if (wrong[0] == ';')
        wrong += 2;
    if ((size_t)(end - wrong) >= sizeof SNAPSHOT_ADVICE - 1)
        memcpy(wrong, SNAPSHOT_ADVICE, sizeof SNAPSHOT_ADVICE);
    else /* the message was truncated */
        *wrong = 0;
}
