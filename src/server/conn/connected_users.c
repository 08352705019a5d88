/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/connected_users.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/text.h"

/* Fixed indices in the output of connected_users_sum(). */
enum { SUM_NODES, SUM_OTHERS, SUM_OWN };

/** A user identified by a certificate. */
struct person {
    uint64_t gone[TRAFFIC_KINDS]; /* Traffic of closed connections. */
    uint32_t sum;                 /* Index of the total that this user counts toward. */
    char name[];                  /* never changed */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* Guards the variables below. */
static TAILQ_HEAD(connections, connected_user) connections = TAILQ_HEAD_INITIALIZER(connections); /* newest first */
static uint64_t last_connection;
static struct person *people[UINT16_MAX]; /* owned; indexed from 1; never freed */
static uint32_t people_count = 1;
static uint32_t sum_count = SUM_OWN;

_Atomic uint32_t connected_users_endings;

/* ---- names ---- */

static struct person *make_person(const struct identity *who, const char *name)
{
    size_t bytes = strlen(name) + 1;
    struct person *person = calloc(1, sizeof *person + bytes);
    if (!person)
        return NULL;
    memcpy(person->name, name, bytes);
    if (who->role == IDENTITY_NODE)
        person->sum = SUM_NODES;
    else
        person->sum = sum_count < SUM_OWN + USERS_COUNTED_MAX ? sum_count++ : SUM_OTHERS;
    return person;
}

uint16_t connected_users_number(const struct identity *who)
{
    char text[IDENTITY_TEXT_BYTES];
    identity_text(who, text);
    LOCK_GUARD(&lock);
    for (uint32_t number = 1; number < people_count; number++)
        if (strcmp(people[number]->name, text) == 0)
            return (uint16_t)number;
    struct person *person = people_count < UINT16_MAX ? make_person(who, text) : NULL;
    if (!person)
        return 0;
    people[people_count] = person;
    return (uint16_t)people_count++;
}

const char *connected_users_name(uint16_t number)
{
    return number ? people[number]->name : ""; /* no lock needed: an entry never changes once its number is known */
}

/* ---- connections ---- */

void connected_users_enter(struct connected_user *user, const struct oplog_client *client)
{
    user->client = *client;
    user->since_ns = clock_mono_ns();
    traffic_measure(&user->meter, &user->traffic, user->since_ns);
    LOCK_GUARD(&lock);
    user->connection = ++last_connection;
    TAILQ_INSERT_HEAD(&connections, user, link);
}

/** Adds traffic to the user's total for closed connections. */
static void count_gone_locked(const struct connected_user *user, const struct traffic *traffic)
{
    struct person *person = people[user->client.who];
    for (uint32_t i = 0; person && i < TRAFFIC_KINDS; i++)
        person->gone[i] += stat_get(&traffic->count[i]);
}

void connected_users_leave(struct connected_user *user)
{
    if (user->connection == 0)
        return;
    LOCK_GUARD(&lock);
    TAILQ_REMOVE(&connections, user, link);
    user->connection = 0;
    count_gone_locked(user, &user->traffic);
}

void connected_users_introduce(struct connected_user *user, const Mcomp__V1__Hello *hello)
{
    const char *library = hello->library[0] ? hello->library : hello->client;
    LOCK_GUARD(&lock);
    text_show(user->program, sizeof user->program, hello->program, strlen(hello->program));
    text_show(user->library, sizeof user->library, library, strlen(library));
    user->process_id = hello->process_id;
}

void connected_users_count(struct connected_user *user, const struct traffic *traffic)
{
    if (user->connection) { /* only the calling thread can unregister it */
        traffic_add(&user->traffic, traffic);
        return;
    }
    LOCK_GUARD(&lock);
    count_gone_locked(user, traffic);
}

void connected_users_each(uint64_t after, bool (*visit)(struct connected_user *user, void *arg), void *arg)
{
    struct connected_user *user;
    LOCK_GUARD(&lock);
    TAILQ_FOREACH_REVERSE(user, &connections, connections, link)
        if (user->connection > after && !visit(user, arg))
            return;
}

size_t connected_users_sum(struct user_sum sums[USERS_COUNTED_MAX + 2])
{
    const struct connected_user *user;
    LOCK_GUARD(&lock);
    size_t count = people_count > 1 ? sum_count : 0;
    for (size_t i = 0; i < count; i++)
        sums[i] = (struct user_sum){.name = i == SUM_NODES ? "nodes" : "others"};
    for (uint32_t number = 1; number < people_count; number++) {
        const struct person *person = people[number];
        struct user_sum *sum = &sums[person->sum];
        sum->name = person->sum < SUM_OWN ? sum->name : person->name;
        for (uint32_t i = 0; i < TRAFFIC_KINDS; i++)
            sum->count[i] += person->gone[i];
    }
    TAILQ_FOREACH(user, &connections, link) {
        struct user_sum *sum = user->client.who ? &sums[people[user->client.who]->sum] : NULL;
        for (uint32_t i = 0; sum && i < TRAFFIC_KINDS; i++)
            sum->count[i] += stat_get(&user->traffic.count[i]);
        if (sum)
            sum->connections++;
    }
    return count;
}

void connected_users_fill(struct arena *arena, Mcomp__V1__StatusResult *result)
{
    Mcomp__V1__ConnectedUser *users = arena_alloc(arena, GUESTS_TOLD_MAX * sizeof *users), **list = arena_alloc(arena, GUESTS_TOLD_MAX * sizeof(void *));
    char(*addresses)[OPLOG_CLIENT_TEXT_BYTES] = arena_alloc(arena, GUESTS_TOLD_MAX * sizeof *addresses);
    size_t count = 0;
    if (!users || !list || !addresses)
        return;
    LOCK_GUARD(&lock);
    for (const struct connected_user *user = TAILQ_FIRST(&connections); user && count < GUESTS_TOLD_MAX; user = TAILQ_NEXT(user, link), count++) {
        users[count] = (Mcomp__V1__ConnectedUser)MCOMP__V1__CONNECTED_USER__INIT;
        users[count].user = user->client.who ? people[user->client.who]->name : (char *)"?";
        users[count].address = (char *)(uintptr_t)oplog_client_text(&user->client, addresses[count]);
        list[count] = &users[count];
    }
    result->n_users = count;
    result->users = list;
}
