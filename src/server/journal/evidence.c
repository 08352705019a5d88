/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/evidence.h"

#include <pthread.h>
#include <stdatomic.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"

static _Atomic uint64_t version;

static struct {
    pthread_mutex_t lock; /* guards the fields below */
    bool is_loaded;
    struct journal_evidence stored;
    struct journal_point end;
    struct journal_point issued;   /* the last result of evidence_issue() */
    struct journal_point observed; /* value of `issued` when stored.seen was recorded */
} self = {.lock = PTHREAD_MUTEX_INITIALIZER};

static struct journal_point add_salt_locked(struct journal_point point)
{
    return point.stream ? (struct journal_point){point.stream + self.stored.salt, point.position}
                        : (struct journal_point){0};
}

static void void_locked(void)
{
    /* The time only serves as a number that this journal has not used yet. */
    self.stored = (struct journal_evidence){.salt = self.stored.salt + clock_utc_ns()};
    self.end = self.observed = (struct journal_point){0};
}

void evidence_load(const struct journal_evidence *stored, struct journal_point end, bool may_lack)
{
    LOCK_GUARD(&self.lock);
    self.is_loaded = true;
    self.stored = *stored;
    self.end = add_salt_locked(end);
    if (may_lack)
        void_locked();
}

struct journal_point evidence_issue(struct journal_point durable)
{
    LOCK_GUARD(&self.lock);
    self.end = (struct journal_point){0};
    self.issued = add_salt_locked(durable);
    return self.issued;
}

void evidence_observe(const struct journal_point seen[JOURNAL_POINTS])
{
    LOCK_GUARD(&self.lock);
    /* Data that has not changed also fits the other journals as they were before. */
    if (memcmp(&self.issued, &self.observed, sizeof self.issued) == 0)
        return;
    self.observed = self.issued;
    memcpy(self.stored.seen, seen, sizeof self.stored.seen);
    atomic_fetch_add(&version, 1);
}

void evidence_follow(const struct journal_evidence *primary)
{
    LOCK_GUARD(&self.lock);
    self.stored = *primary;
    self.end = self.observed = (struct journal_point){0};
    atomic_fetch_add(&version, 1);
}

void evidence_void(void)
{
    LOCK_GUARD(&self.lock);
    void_locked();
    atomic_fetch_add(&version, 1);
}

uint64_t evidence_version(void)
{
    return atomic_load(&version);
}

struct journal_evidence evidence_get(void)
{
    LOCK_GUARD(&self.lock);
    return self.stored;
}

bool evidence_get_end(struct journal_point *end)
{
    LOCK_GUARD(&self.lock);
    *end = self.end;
    return self.is_loaded;
}
