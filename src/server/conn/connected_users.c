/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/connected_users.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/text.h"

/* Indices of the fixed entries in the output of connected_users_get_totals(). */
enum { SUM_NODES, SUM_OTHERS, SUM_OWN };

/** A user identified by a certificate. */
struct known_user {
    uint64_t closed[TRAFFIC_KINDS]; /* Traffic of closed connections. */
    uint32_t sum;                   /* Index of the total that this user counts toward. */
    char name[];                    /* never changed */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* Guards the variables below. */
static TAILQ_HEAD(connections, connected_user) connections = TAILQ_HEAD_INITIALIZER(connections); /* newest first */
static uint64_t last_connection;
static struct known_user *known_users[UINT16_MAX]; /* owned; indexed from 1; never freed */
static uint32_t known_count = 1;
static uint32_t sum_count = SUM_OWN;

_Atomic uint32_t connected_users_close_requests;

/* ---- names ---- */

static struct known_user *create_known_user(const struct identity *identity, const char *name)
{
    size_t bytes = strlen(name) + 1;
    struct known_user *known = calloc(1, sizeof *known + bytes);
    if (!known)
        return NULL;
    memcpy(known->name, name, bytes);
    if (identity->role == IDENTITY_NODE)
        known->sum = SUM_NODES;
    else
        known->sum = sum_count < SUM_OWN + USERS_COUNTED_MAX ? sum_count++ : SUM_OTHERS;
    return known;
}

uint16_t connected_users_assign_number(const struct identity *identity)
{
    char text[IDENTITY_TEXT_BYTES];
    identity_text(identity, text);
    LOCK_GUARD(&lock);
    for (uint32_t number = 1; number < known_count; number++)
        if (strcmp(known_users[number]->name, text) == 0)
            return (uint16_t)number;
    struct known_user *known = known_count < UINT16_MAX ? create_known_user(identity, text) : NULL;
    if (!known)
        return 0;
    known_users[known_count] = known;
    return (uint16_t)known_count++;
}

const char *connected_users_name(uint16_t number)
{
    /* no lock needed: an entry never changes once its number is known */
    return number ? known_users[number]->name : "";
}

/* ---- connections ---- */

void connected_users_add(struct connected_user *user, const struct oplog_client *client)
{
    user->client = *client;
    user->since_ns = clock_mono_ns();
    traffic_update_rates(&user->meter, &user->traffic, user->since_ns);
    LOCK_GUARD(&lock);
    user->connection = ++last_connection;
    TAILQ_INSERT_HEAD(&connections, user, link);
}

/** Adds traffic to the user's total for closed connections. */
static void count_closed_locked(const struct connected_user *user, const struct traffic *traffic)
{
    struct known_user *known = known_users[user->client.who];
    for (uint32_t i = 0; known && i < TRAFFIC_KINDS; i++)
        known->closed[i] += stat_get(&traffic->count[i]);
}

void connected_users_remove(struct connected_user *user)
{
    if (user->connection == 0)
        return;
    LOCK_GUARD(&lock);
    TAILQ_REMOVE(&connections, user, link);
    user->connection = 0;
    count_closed_locked(user, &user->traffic);
}

void connected_users_reassign(struct connected_user *user, const struct oplog_client *client)
{
    connected_users_remove(user);
    memset(&user->traffic, 0, sizeof user->traffic);
    memset(&user->meter, 0, sizeof user->meter);
    connected_users_add(user, client);
}

void connected_users_set_hello(struct connected_user *user, const Mcomp__V1__Hello *hello)
{
    const char *library = hello->library[0] ? hello->library : hello->client;
    LOCK_GUARD(&lock);
    text_show(user->program, sizeof user->program, hello->program, strlen(hello->program));
    text_show(user->library, sizeof user->library, library, strlen(library));
    user->process_id = hello->process_id;
}

void connected_users_add_traffic(struct connected_user *user, const struct traffic *traffic)
{
    if (user->connection) { /* no lock needed: only the calling thread can unregister the connection */
        traffic_add(&user->traffic, traffic);
        return;
    }
    LOCK_GUARD(&lock);
    count_closed_locked(user, traffic);
}

void connected_users_for_each(uint64_t after, bool (*visit)(struct connected_user *user, void *arg), void *arg)
{
    struct connected_user *user;
    LOCK_GUARD(&lock);
    TAILQ_FOREACH_REVERSE (user, &connections, connections, link)
        if (user->connection > after && !visit(user, arg))
            return;
}

size_t connected_users_get_totals(struct user_totals sums[USERS_COUNTED_MAX + 2])
{
    const struct connected_user *user;
    LOCK_GUARD(&lock);
    size_t count = known_count > 1 ? sum_count : 0;
    for (size_t i = 0; i < count; i++)
        sums[i] = (struct user_totals){.name = i == SUM_NODES ? "nodes" : "others"};
    for (uint32_t number = 1; number < known_count; number++) {
        const struct known_user *known = known_users[number];
        struct user_totals *sum = &sums[known->sum];
        sum->name = known->sum < SUM_OWN ? sum->name : known->name;
        for (uint32_t i = 0; i < TRAFFIC_KINDS; i++)
            sum->count[i] += known->closed[i];
    }
    TAILQ_FOREACH (user, &connections, link) {
        struct user_totals *sum = user->client.who ? &sums[known_users[user->client.who]->sum] : NULL;
        for (uint32_t i = 0; sum && i < TRAFFIC_KINDS; i++)
            sum->count[i] += stat_get(&user->traffic.count[i]);
        if (sum)
            sum->connections++;
    }
    return count;
}

void connected_users_fill_status(struct arena *arena, Mcomp__V1__StatusResult *result)
{
    Mcomp__V1__ConnectedUser *users = arena_alloc(arena, STATUS_USERS_MAX * sizeof *users),
                             **list = arena_alloc(arena, STATUS_USERS_MAX * sizeof(void *));
    char (*addresses)[OPLOG_CLIENT_TEXT_BYTES] = arena_alloc(arena, STATUS_USERS_MAX * sizeof *addresses);
    size_t count = 0;
    if (!users || !list || !addresses)
        return;
    LOCK_GUARD(&lock);
    for (const struct connected_user *user = TAILQ_FIRST(&connections); user && count < STATUS_USERS_MAX;
         user = TAILQ_NEXT(user, link), count++) {
        users[count] = (Mcomp__V1__ConnectedUser)MCOMP__V1__CONNECTED_USER__INIT;
        users[count].user = user->client.who ? known_users[user->client.who]->name : (char *)"?";
        users[count].address = (char *)(uintptr_t)oplog_client_text(&user->client, addresses[count]);
        list[count] = &users[count];
    }
    result->n_users = count;
    result->users = list;
}
