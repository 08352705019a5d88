/* SPDX-License-Identifier: Apache-2.0 */
/** Randomized lock test, with clients that follow docs/reference/protocol.md, server restarts and memory replacement.
 *  Invariants: holders exclude each other, fencing numbers increase, requests are granted in order, a free lock goes to
 *  the next waiter, and data that replaced a lock word is not overwritten. The model is a list of tickets in arrival
 *  order. */
#include "node.h"

#include <inttypes.h>
#include <stdlib.h>

#include "faults/simulation/rng.h"

#define SEEDS 1000u
#define STEPS 250u
#define CLIENTS 4u
#define TICKETS 64u /* maximum number of tickets outstanding at a time */
#define GRACE ((uint64_t)LOCKMGR_LEASE_MS_MAX * MS)

struct ticket {
    enum { NONE, WAITING, HELD } state;
    uint32_t client;
    uint64_t number, order, value, memory, waits_until_ns, requested_ns;
    uint32_t word;
    uint64_t connection; /* the connection on which the request was last sent */
    bool shared;
    bool late; /* the client was disconnected for too long and lost its queue position */
};

struct client {
    struct lockmgr_conn contact;
    bool connected, claims; /* `claims` is true if the server has restarted since the client's last request */
    uint64_t last_contact_ns, away_ns;
    uint32_t lease_ms;
};

static struct node node;
static struct client client[CLIENTS];
static struct ticket ticket[TICKETS];
static uint64_t orders, connections;
static uint64_t last_number[WORDS], started_ns, replaced_ns;
/* the data that replaced each lock word; 0 if none, or if the lock has been requested since */
static uint64_t replacement[WORDS];
static uint64_t current_seed; /* the current seed, or 0 */

static bool has_valid_lease(const struct client *c)
{
    return node.now_ns < c->last_contact_ns + c->lease_ms * MS;
}

/** Returns true if the client may assume that it holds the lock: its lease is valid, and it has not been disconnected
 *  for too long. */
static bool believes_it_holds(const struct ticket *t)
{
    const struct client *c = &client[t->client];
    bool away = !c->connected && !c->claims && node.now_ns >= c->away_ns + LOCKMGR_RECONNECT_NS;
    /* a KeepOwner would have reported the loss by now */
    bool notified = t->memory != node.memory && node.now_ns >= replaced_ns + LOCKMGR_LEASE_MS_MAX * MS;
    return t->state == HELD && has_valid_lease(c) && !away && !notified;
}

/** Checks and records a grant. `earlier` means that it may have happened while the client was disconnected, so order is
 *  not checked. */
static void record_grant(struct ticket *t, uint64_t value, bool earlier)
{
    uint64_t number = value >> LOCKMGR_HOLDERS_BITS;
    bool others = false;
    for (struct ticket *o = ticket; o < ticket + TICKETS; o++) {
        if (o == t || o->word != t->word || o->state == NONE)
            continue;
        if (believes_it_holds(o)) {
            assert_true(o->shared && t->shared);
            others = true;
        }
        bool waits = o->state == WAITING && o->connection == client[o->client].contact.number &&
                     has_valid_lease(&client[o->client]) && node.now_ns < o->waits_until_ns;
        if (waits && !earlier && !o->late && !t->late)
            /* shared requests are granted as a batch, in any order */
            assert_true(o->order > t->order || (o->shared && t->shared));
    }
    assert_true(others || t->shared || number > last_number[t->word]);
    last_number[t->word] = number;
    t->state = HELD;
    t->value = value;
    t->memory = node.memory;
}

static void taken_cb(void *arg, void *request, enum lockmgr_result result, const struct lockmgr_grant *taken)
{
    struct ticket *t = request;
    (void)arg;
    if (result == LOCKMGR_DISCONNECTED || result == LOCKMGR_RETRY)
        return; /* the client will reconnect */
    if (taken->acquired)
        record_grant(t, taken->value, false);
    else
        t->state = NONE;
}

static const struct lockmgr_callbacks calls = {.on_acquire_result = taken_cb};

static struct lockmgr_request build_request(const struct ticket *t)
{
    struct lockmgr_request request = {
        .ticket = t->number, .address = 8 * t->word, .shared = t->shared, .lease_ms = client[t->client].lease_ms};
    request.id.bytes[0] = (uint8_t)(1 + t->client);
    if (t->state == HELD) {
        request.value = t->value;
        request.memory_id = t->memory;
    }
    request.waited_ns = node.now_ns - t->requested_ns;
    if (t->waits_until_ns > node.now_ns)
        request.wait_ms =
            t->waits_until_ns == UINT64_MAX ? LOCKMGR_NO_LIMIT_MS : (uint32_t)((t->waits_until_ns - node.now_ns) / MS);
    return request;
}

static void send_request(struct ticket *t)
{
    struct client *c = &client[t->client];
    struct lockmgr_request request = build_request(t);
    struct lockmgr_grant taken;
    struct lockmgr_ticket *waits;
    bool had = t->state == HELD, again = t->connection != 0;
    t->connection = c->contact.number;
    enum lockmgr_result result = lockmgr_acquire(node.owners, &c->contact, &request, node.now_ns, &taken, &waits);
    if (result == LOCKMGR_RETRY) { /* a real client would retry, or treat the lock as lost */
        t->state = NONE;
        return;
    }
    c->last_contact_ns = node.now_ns;
    if (!had && result != LOCKMGR_REPLACED)
        replacement[t->word] = 0;
    if (result == LOCKMGR_WAITING) {
        assert_false(had);
        lockmgr_attach_request(waits, t);
        return;
    }
    assert_true(result == LOCKMGR_DONE || (result == LOCKMGR_REPLACED && !had));
    if (result == LOCKMGR_REPLACED || !taken.acquired)
        t->state = NONE;
    else if (had)
        assert_int_equal(taken.value >> LOCKMGR_HOLDERS_BITS, t->value >> LOCKMGR_HOLDERS_BITS);
    else
        record_grant(t, taken.value, again);
}

static void acquire(struct rng *rng, uint32_t client_index)
{
    struct ticket *t = ticket;
    while (t < ticket + TICKETS && t->state != NONE)
        t++;
    if (t == ticket + TICKETS)
        return;
    orders++;
    *t = (struct ticket){.state = WAITING,
                         .client = client_index,
                         .number = orders,
                         .order = orders,
                         .requested_ns = node.now_ns,
                         .word = rng_below(rng, WORDS),
                         .shared = rng_chance(rng, 500)};
    t->waits_until_ns = rng_chance(rng, 300)   ? node.now_ns
                        : rng_chance(rng, 500) ? UINT64_MAX
                                               : node.now_ns + rng_below(rng, 20000) * MS;
    send_request(t);
}

static void release(struct rng *rng, uint32_t client_index)
{
    struct ticket *t = &ticket[rng_below(rng, TICKETS)];
    if (t->state == NONE || t->client != client_index)
        return;
    struct lockmgr_request request = build_request(t);
    uint64_t memory = t->memory;
    bool held, believed = believes_it_holds(t);
    t->state = NONE; /* the release may grant the lock to others immediately */
    enum lockmgr_result result =
        lockmgr_release(node.owners, &client[client_index].contact, &request, node.now_ns, &held);
    assert_int_equal(result, LOCKMGR_DONE);
    assert_true(held || !believed || memory != node.memory);
    client[client_index].last_contact_ns = node.now_ns;
}

static void disconnect(struct client *c)
{
    if (!c->connected)
        return;
    lockmgr_on_disconnect(node.owners, &c->contact, node.now_ns);
    c->contact.number = 0;
    c->connected = false;
    c->away_ns = node.now_ns;
}

/** Reconnects as docs/reference/protocol.md requires: reclaims held locks first, then resends waiting requests. */
static void reconnect(struct client *c)
{
    if (c->connected)
        return;
    bool late = c->claims ? node.now_ns >= started_ns + GRACE : node.now_ns >= c->away_ns + LOCKMGR_RECONNECT_NS;
    c->contact = (struct lockmgr_conn){.number = ++connections};
    c->connected = true;
    c->claims = false;
    for (int state = HELD; state >= (int)WAITING; state--)
        for (struct ticket *t = ticket; t < ticket + TICKETS; t++)
            if ((int)t->state == state && &client[t->client] == c) {
                t->late |= late;
                send_request(t);
            }
}

static void restart(uint64_t grace_ns)
{
    /* A shared lock's word stores only the number of holders. An expired holder that reclaims the lock after a restart
     * would take the place of one that has not reconnected yet, which a writer could then fence off. The model leaves
     * out that case. */
    for (struct ticket *t = ticket; t < ticket + TICKETS; t++)
        if (t->state == HELD && (t->memory != node.memory || (t->shared && !believes_it_holds(t))))
            t->state = NONE;
        else
            t->late |= node.frozen; /* the word may show the lock as free, so the first request gets it */
    lockmgr_shut_down(node.owners);
    started_ns = node.now_ns;
    for (struct client *c = client; c < client + CLIENTS; c++) {
        if (!c->connected)
            continue;
        c->contact = (struct lockmgr_conn){0};
        c->connected = false;
        c->claims = true;
    }
    node_start(&node, calls, grace_ns);
}

/** Replaces the node's memory, with or without a server restart. */
static void replace_memory(struct rng *rng)
{
    bool server_goes_on = rng_chance(rng, 500);
    node.memory++;
    replaced_ns = node.now_ns;
    for (uint32_t i = 0; i < WORDS; i++)
        replacement[i] = node.word[i] =
            node.word[i] >> 16 && rng_chance(rng, 500) ? node.word[i] - (1 << 16) : rng_next(rng) >> 8;
    for (struct ticket *t = ticket; t < ticket + TICKETS; t++)
        if (t->state == HELD && !(server_goes_on && client[t->client].connected))
            t->state = NONE; /* the client finds out on reconnect; until then only fencing protects the data */
    if (server_goes_on) {
        lockmgr_on_restore(node.owners, node.memory, node.now_ns);
        return;
    }
    node.replaced = true;
    restart(0);
    node.replaced = false;
}

static void renew_lease(uint32_t client_index)
{
    uint64_t lost[LOCKMGR_REPLY_MAX];
    struct lock_owner_id id = {.bytes = {(uint8_t)(1 + client_index)}};
    size_t count;
    bool known;
    assert_int_equal(
        lockmgr_renew(node.owners, &client[client_index].contact, &id, false, node.now_ns, &known, lost, &count),
        LOCKMGR_DONE);
    client[client_index].last_contact_ns = known ? node.now_ns : client[client_index].last_contact_ns;
    for (size_t i = 0; i < count; i++)
        for (struct ticket *t = ticket; t < ticket + TICKETS; t++)
            if (t->client == client_index && t->number == lost[i])
                t->state = NONE;
}

/** Drops all tickets of clients whose lease has expired. Those clients may continue with new requests. */
static void expire_leases(void)
{
    for (struct ticket *t = ticket; t < ticket + TICKETS; t++)
        if (!has_valid_lease(&client[t->client]))
            t->state = NONE;
}

static void step(struct rng *rng)
{
    uint32_t client_index = rng_below(rng, CLIENTS), what = rng_below(rng, 1000);
    node_advance(&node, rng_spread(rng, 1, 3000) * MS);
    expire_leases();
    if (what < 3) {
        restart(GRACE);
    } else if (what < 6) {
        replace_memory(rng);
    } else if (what < 60) {
        disconnect(&client[client_index]);
    } else if (what < 80) {
        node.frozen = !node.frozen;
    } else if (what < 300 || !client[client_index].connected) {
        reconnect(&client[client_index]);
    } else if (what < 400) {
        renew_lease(client_index);
    } else if (what < 700) {
        acquire(rng, client_index);
    } else {
        release(rng, client_index);
    }
}

/** Lets the node settle, then checks that each lock word matches its holders and that no request waits for a free
 *  lock. */
static void check_settled_state(void)
{
    node.frozen = false;
    node_advance(&node, 100 * MS);
    expire_leases();
    bool pause =
        node.now_ns < (started_ns > replaced_ns ? started_ns : replaced_ns + LOCKMGR_LEASE_MS_MAX * MS) + 2 * SECOND;
    for (uint32_t word = 0; word < WORDS; word++) {
        uint32_t has = 0, waits = 0;
        bool alone = false;
        for (struct ticket *t = ticket; t < ticket + TICKETS; t++) {
            if (t->word != word || t->state == NONE)
                continue;
            bool holds = believes_it_holds(t) && t->memory == node.memory;
            has += holds;
            alone |= holds && !t->shared;
            waits += t->state == WAITING && client[t->client].connected && has_valid_lease(&client[t->client]);
        }
        uint64_t low = node.word[word] & LOCKMGR_EXCLUSIVE;
        assert_true(alone ? low == LOCKMGR_EXCLUSIVE : low >= has);
        assert_true(waits == 0 || low > 0 || pause);
        assert_true(!replacement[word] || node.word[word] == replacement[word]);
    }
}

static void simulate(uint64_t seed)
{
    struct rng rng = {seed};
    node = (struct node){.now_ns = 5 * SECOND, .memory = 1 + seed, .owners = node.owners};
    orders = connections = 0;
    for (uint32_t i = 0; i < TICKETS; i++)
        ticket[i] = (struct ticket){0};
    started_ns = replaced_ns = 0;
    for (uint32_t i = 0; i < WORDS; i++)
        replacement[i] = last_number[i] = 0;
    for (uint32_t i = 0; i < CLIENTS; i++)
        client[i] = (struct client){.lease_ms = 1000 + rng_below(&rng, 29001)};
    node_start(&node, calls, 0);
    for (uint32_t i = 0; i < STEPS; i++) {
        step(&rng);
        if (i % 10 == 9)
            check_settled_state();
    }
    lockmgr_shut_down(node.owners);
}

/** Set SEED=N to rerun a single seed. */
static void locks_stay_exclusive_under_random_faults(void **state)
{
    (void)state;
    const char *one = getenv("SEED");
    uint64_t last = one ? strtoull(one, NULL, 10) : SEEDS;
    for (current_seed = one ? last : 1; current_seed <= last; current_seed++)
        simulate(current_seed);
    current_seed = 0;
}

static int teardown(void **state)
{
    (void)state;
    if (current_seed)
        print_error("with SEED=%" PRIu64 "\n", current_seed);
    lockmgr_close(node.owners);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(locks_stay_exclusive_under_random_faults)};
    return cmocka_run_group_tests(tests, NULL, teardown);
}
