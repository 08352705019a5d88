/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/process_status.h"

#include <pthread.h>
#include <stdatomic.h>
#include <string.h>

#include "base/lock_guard.h"
#include "base/minmax.h"
#include "base/text.h"
#include "server/journal/downgrade.h"
#include "net/tls/context.h"

static struct {
    pthread_mutex_t lock; /* Guards the fields below. */
    uint32_t members;
    enum reason reason;
    char problem[ERR_TEXT_BYTES], old_disk_marker[ERR_TEXT_BYTES];
} council = {.lock = PTHREAD_MUTEX_INITIALIZER};

static _Atomic bool is_state_unsafe;

void process_status_set_state_unsafe(bool is_unsafe)
{
    atomic_store(&is_state_unsafe, is_unsafe);
}

void process_status_set_council(uint32_t members, enum reason reason, const char *problem)
{
    LOCK_GUARD(&council.lock);
    council.members = members;
    council.reason = reason;
    text_show(council.problem, sizeof council.problem, problem, strlen(problem));
}

void process_status_set_old_disk_marker(const char *path)
{
    LOCK_GUARD(&council.lock);
    text_show(council.old_disk_marker, sizeof council.old_disk_marker, path, strlen(path));
}

void process_status_fill(Mcomp__V1__StatusResult *status)
{
    static _Thread_local char problem[ERR_TEXT_BYTES], marker[ERR_TEXT_BYTES];
    struct tls_context *tls = tls_context_get_default();
    status->logs_updates = !downgrade_is_requested();
    status->state_unsafe = atomic_load(&is_state_unsafe);
    if (tls) {
        struct identity self;
        tls_context_get_identity(tls, &self);
        status->secure = true;
        status->certificate_end_s = (uint64_t)MAX(self.not_after_s, 0);
        status->ca_end_s = tls_context_get_ca_expiry(tls);
    }
    LOCK_GUARD(&council.lock);
    status->old_disk_marker = memcpy(marker, council.old_disk_marker, sizeof marker);
    status->council_members = council.members;
    status->council_reason = reason_to_wire(council.reason);
    status->council_problem = memcpy(problem, council.problem, sizeof problem);
}
