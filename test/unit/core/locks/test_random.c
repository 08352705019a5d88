/* SPDX-License-Identifier: Apache-2.0 */
/** Clients that keep to docs/protocol.md, from a seed, and what must hold whatever they do, and whatever happens to the server and its memory: a lock has one
 *  holder, its numbers grow, requests are served in their order, and a free lock is given to the next one. What replaced a lock stays as it is. The model is a
 *  list of tickets in the order in which they came. */
#include "node.h"

#include <inttypes.h>
#include <stdlib.h>

#include "faults/simulation/rng.h"

#define SEEDS 1000u
#define STEPS 250u
#define CLIENTS 4u
#define TICKETS 64u /* under way at a time */
#define GRACE ((uint64_t)OWNERS_LEASE_MS_MAX * MS)

struct ticket {
    enum { NONE, WAITS, HAS } state;
    uint32_t client;
    uint64_t number, order, value, memory, waits_until_ns, asked_ns;
    uint32_t word;
    uint64_t connection; /* on which it was asked for last */
    bool shared;
    bool late; /* the client was away for too long, and has lost its place */
};

struct client {
    struct owners_contact contact;
    bool connected, claims; /* claims: the server is another since it has last asked */
    uint64_t heard_ns, away_ns;
    uint32_t lease_ms;
};

static struct node node;
static struct client client[CLIENTS];
static struct ticket ticket[TICKETS];
static uint64_t orders, connections;
static uint64_t last_number[WORDS], started_ns, replaced_ns;
static uint64_t other[WORDS]; /* what replaced the lock; 0: nothing, or a client has asked for the lock since */
static uint64_t running; /* seed; 0: none */

static bool is_heard(const struct client *c)
{
    return node.now_ns < c->heard_ns + c->lease_ms * MS;
}

/** As the client sees it: it was heard of within its lease, and the node has not seen it leave for too long. */
static bool believes(const struct ticket *t)
{
    const struct client *c = &client[t->client];
    bool away = !c->connected && !c->claims && node.now_ns >= c->away_ns + OWNERS_AWAY_NS;
    bool told = t->memory != node.memory && node.now_ns >= replaced_ns + OWNERS_LEASE_MS_MAX * MS; /* it should have sent a KeepOwner since */
    return t->state == HAS && is_heard(c) && !away && !told;
}

/** earlier: while its client was away, perhaps; others that waited then may have come in between. */
static void got(struct ticket *t, uint64_t value, bool earlier)
{
    uint64_t number = value >> OWNERS_HOLDERS_BITS;
    bool others = false;
    for (struct ticket *o = ticket; o < ticket + TICKETS; o++) {
        if (o == t || o->word != t->word || o->state == NONE)
            continue;
        if (believes(o)) {
            assert_true(o->shared && t->shared);
            others = true;
        }
        bool waits = o->state == WAITS && o->connection == client[o->client].contact.number && is_heard(&client[o->client]) && node.now_ns < o->waits_until_ns;
        if (waits && !earlier && !o->late && !t->late)
            assert_true(o->order > t->order || (o->shared && t->shared)); /* granted together, one after the other */
    }
    assert_true(others || t->shared || number > last_number[t->word]);
    last_number[t->word] = number;
    t->state = HAS;
    t->value = value;
    t->memory = node.memory;
}

static void taken_cb(void *arg, void *request, enum owners_says says, const struct owners_taken *taken)
{
    struct ticket *t = request;
    (void)arg;
    if (says == OWNERS_GONE || says == OWNERS_LATER)
        return; /* the client comes back */
    if (taken->taken)
        got(t, taken->value, false);
    else
        t->state = NONE;
}

static const struct owners_calls calls = {.taken = taken_cb};

static struct owners_request request_of(const struct ticket *t)
{
    struct owners_request request = {.ticket = t->number, .address = 8 * t->word, .shared = t->shared, .lease_ms = client[t->client].lease_ms};
    request.id.bytes[0] = (uint8_t)(1 + t->client);
    if (t->state == HAS) {
        request.value = t->value;
        request.memory = t->memory;
    }
    request.waited_ns = node.now_ns - t->asked_ns;
    if (t->waits_until_ns > node.now_ns)
        request.wait_ms = t->waits_until_ns == UINT64_MAX ? OWNERS_NO_LIMIT_MS : (uint32_t)((t->waits_until_ns - node.now_ns) / MS);
    return request;
}

static void ask(struct ticket *t)
{
    struct client *c = &client[t->client];
    struct owners_request request = request_of(t);
    struct owners_taken taken;
    struct owners_ticket *waits;
    bool had = t->state == HAS, again = t->connection != 0;
    t->connection = c->contact.number;
    enum owners_says says = owners_take(node.owners, &c->contact, &request, node.now_ns, &taken, &waits);
    if (says == OWNERS_LATER) { /* a client would ask again, or have lost it */
        t->state = NONE;
        return;
    }
    c->heard_ns = node.now_ns;
    if (!had && says != OWNERS_REPLACED)
        other[t->word] = 0;
    if (says == OWNERS_WAITS) {
        assert_false(had);
        owners_attach(waits, t);
        return;
    }
    assert_true(says == OWNERS_DONE || (says == OWNERS_REPLACED && !had));
    if (says == OWNERS_REPLACED || !taken.taken)
        t->state = NONE;
    else if (had)
        assert_int_equal(taken.value >> OWNERS_HOLDERS_BITS, t->value >> OWNERS_HOLDERS_BITS);
    else
        got(t, taken.value, again);
}

static void take(struct rng *rng, uint32_t who)
{
    struct ticket *t = ticket;
    while (t < ticket + TICKETS && t->state != NONE)
        t++;
    if (t == ticket + TICKETS)
        return;
    orders++;
    *t = (struct ticket){.state = WAITS, .client = who, .number = orders, .order = orders, .asked_ns = node.now_ns, .word = rng_below(rng, WORDS),
                         .shared = rng_chance(rng, 500)};
    t->waits_until_ns = rng_chance(rng, 300) ? node.now_ns : rng_chance(rng, 500) ? UINT64_MAX : node.now_ns + rng_below(rng, 20000) * MS;
    ask(t);
}

static void release(struct rng *rng, uint32_t who)
{
    struct ticket *t = &ticket[rng_below(rng, TICKETS)];
    if (t->state == NONE || t->client != who)
        return;
    struct owners_request request = request_of(t);
    uint64_t memory = t->memory;
    bool held, believed = believes(t);
    t->state = NONE; /* others may get it at once */
    enum owners_says says = owners_release(node.owners, &client[who].contact, &request, node.now_ns, &held);
    assert_int_equal(says, OWNERS_DONE);
    assert_true(held || !believed || memory != node.memory);
    client[who].heard_ns = node.now_ns;
}

static void disconnect(struct client *c)
{
    if (!c->connected)
        return;
    owners_disconnected(node.owners, &c->contact, node.now_ns);
    c->contact.number = 0;
    c->connected = false;
    c->away_ns = node.now_ns;
}

/** With all that docs/protocol.md wants: first what it holds, then what it waits for. */
static void connect_again(struct client *c)
{
    if (c->connected)
        return;
    bool late = c->claims ? node.now_ns >= started_ns + GRACE : node.now_ns >= c->away_ns + OWNERS_AWAY_NS;
    c->contact = (struct owners_contact){.number = ++connections};
    c->connected = true;
    c->claims = false;
    for (int state = HAS; state >= (int)WAITS; state--)
        for (struct ticket *t = ticket; t < ticket + TICKETS; t++)
            if ((int)t->state == state && &client[t->client] == c) {
                t->late |= late;
                ask(t);
            }
}

static void restart(uint64_t grace_ns)
{
    /* Of those who share a lock the word has but the number. Who was counted as gone and claims with the next server takes the place of one who has not come
     * yet; should a writer come first, that one's fence has fallen. Here nobody does that. */
    for (struct ticket *t = ticket; t < ticket + TICKETS; t++)
        if (t->state == HAS && (t->memory != node.memory || (t->shared && !believes(t))))
            t->state = NONE;
        else
            t->late |= node.frozen; /* its lock may be free in memory, and given to the first that comes */
    owners_end(node.owners);
    started_ns = node.now_ns;
    for (struct client *c = client; c < client + CLIENTS; c++) {
        if (!c->connected)
            continue;
        c->contact = (struct owners_contact){0};
        c->connected = false;
        c->claims = true;
    }
    node_start(&node, calls, grace_ns);
}

/** Other bytes are there, with the node's server or with the next one. */
static void replace_memory(struct rng *rng)
{
    bool server_goes_on = rng_chance(rng, 500);
    node.memory++;
    replaced_ns = node.now_ns;
    for (uint32_t i = 0; i < WORDS; i++)
        other[i] = node.word[i] = node.word[i] >> 16 && rng_chance(rng, 500) ? node.word[i] - (1 << 16) : rng_next(rng) >> 8;
    for (struct ticket *t = ticket; t < ticket + TICKETS; t++)
        if (t->state == HAS && !(server_goes_on && client[t->client].connected))
            t->state = NONE; /* it learns that when it comes back. Until then, only fences help */
    if (server_goes_on) {
        owners_restored(node.owners, node.memory, node.now_ns);
        return;
    }
    node.replaced = true;
    restart(0);
    node.replaced = false;
}

static void keep(uint32_t who)
{
    uint64_t lost[OWNERS_TOLD_MAX];
    struct owners_id id = {.bytes = {(uint8_t)(1 + who)}};
    size_t count;
    bool known;
    assert_int_equal(owners_keep(node.owners, &client[who].contact, &id, false, node.now_ns, &known, lost, &count), OWNERS_DONE);
    client[who].heard_ns = known ? node.now_ns : client[who].heard_ns;
    for (size_t i = 0; i < count; i++)
        for (struct ticket *t = ticket; t < ticket + TICKETS; t++)
            if (t->client == who && t->number == lost[i])
                t->state = NONE;
}

/** With its lease, a client loses all that it has, though it may go on. */
static void see_leases(void)
{
    for (struct ticket *t = ticket; t < ticket + TICKETS; t++)
        if (!is_heard(&client[t->client]))
            t->state = NONE;
}

static void step(struct rng *rng)
{
    uint32_t who = rng_below(rng, CLIENTS), what = rng_below(rng, 1000);
    node_pass(&node, rng_spread(rng, 1, 3000) * MS);
    see_leases();
    if (what < 3) {
        restart(GRACE);
    } else if (what < 6) {
        replace_memory(rng);
    } else if (what < 60) {
        disconnect(&client[who]);
    } else if (what < 80) {
        node.frozen = !node.frozen;
    } else if (what < 300 || !client[who].connected) {
        connect_again(&client[who]);
    } else if (what < 400) {
        keep(who);
    } else if (what < 700) {
        take(rng, who);
    } else {
        release(rng, who);
    }
}

/** When all is quiet, each word says who has it, and nobody waits for what he could have. */
static void check_quiet(void)
{
    node.frozen = false;
    node_pass(&node, 100 * MS);
    see_leases();
    bool pause = node.now_ns < (started_ns > replaced_ns ? started_ns : replaced_ns + OWNERS_LEASE_MS_MAX * MS) + 2 * SECOND;
    for (uint32_t word = 0; word < WORDS; word++) {
        uint32_t has = 0, waits = 0;
        bool alone = false;
        for (struct ticket *t = ticket; t < ticket + TICKETS; t++) {
            if (t->word != word || t->state == NONE)
                continue;
            bool holds = believes(t) && t->memory == node.memory;
            has += holds;
            alone |= holds && !t->shared;
            waits += t->state == WAITS && client[t->client].connected && is_heard(&client[t->client]);
        }
        uint64_t low = node.word[word] & OWNERS_ALONE;
        assert_true(alone ? low == OWNERS_ALONE : low >= has);
        assert_true(waits == 0 || low > 0 || pause);
        assert_true(!other[word] || node.word[word] == other[word]);
    }
}

static void play(uint64_t seed)
{
    struct rng rng = {seed};
    node = (struct node){.now_ns = 5 * SECOND, .memory = 1 + seed, .owners = node.owners};
    orders = connections = 0;
    for (uint32_t i = 0; i < TICKETS; i++)
        ticket[i] = (struct ticket){0};
    started_ns = replaced_ns = 0;
    for (uint32_t i = 0; i < WORDS; i++)
        other[i] = last_number[i] = 0;
    for (uint32_t i = 0; i < CLIENTS; i++)
        client[i] = (struct client){.lease_ms = 1000 + rng_below(&rng, 29001)};
    node_start(&node, calls, 0);
    for (uint32_t i = 0; i < STEPS; i++) {
        step(&rng);
        if (i % 10 == 9)
            check_quiet();
    }
    owners_end(node.owners);
}

/** SEED=N runs one again. */
static void nobody_has_what_another_believes_to_have(void **state)
{
    (void)state;
    const char *one = getenv("SEED");
    uint64_t last = one ? strtoull(one, NULL, 10) : SEEDS;
    for (running = one ? last : 1; running <= last; running++)
        play(running);
    running = 0;
}

static int teardown(void **state)
{
    (void)state;
    if (running)
        print_error("with SEED=%" PRIu64 "\n", running);
    owners_close(node.owners);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(nobody_has_what_another_believes_to_have)};
    return cmocka_run_group_tests(tests, NULL, teardown);
}
