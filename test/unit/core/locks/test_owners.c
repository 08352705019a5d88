/* SPDX-License-Identifier: Apache-2.0 */
/** Locks on a single node: one test for each rule in docs/reference/protocol.md. */
#include "node.h"

#include <stdlib.h>
#include <string.h>

#define GRACE (30 * SECOND)

static struct node node;
static struct lockmgr_conn contact[4];

static void taken_cb(void *arg, void *request, enum lockmgr_result result, const struct lockmgr_grant *taken)
{
    struct reply *reply = request;
    (void)arg;
    reply->count++;
    reply->result = result;
    reply->taken = *taken;
}

static void seen_cb(void *arg, void *request, enum lockmgr_result result, const struct lockmgr_lock *lock)
{
    struct reply *reply = request;
    static struct lockmgr_holder holders[LOCKMGR_REPLY_MAX];
    (void)arg;
    reply->count++;
    reply->result = result;
    lockmgr_describe_lock(lock, &reply->view, holders);
    memcpy(reply->holders, holders, sizeof reply->holders);
}

static const struct lockmgr_callbacks calls = {.on_acquire_result = taken_cb, .on_watch_result = seen_cb};

static int setup(void **state)
{
    (void)state;
    lockmgr_close(node.owners);
    node = (struct node){.now_ns = 5 * SECOND, .memory = 1};
    for (uint64_t i = 0; i < 4; i++)
        contact[i] = (struct lockmgr_conn){.number = i + 1};
    node_start(&node, calls, 0);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    lockmgr_close(node.owners);
    node.owners = NULL;
    return 0;
}

/** Builds a request for the lock at address 8. `ticket` distinguishes the requests of one owner. */
static struct lockmgr_request build_request(uint32_t owner, uint64_t ticket, bool shared, uint32_t wait_ms)
{
    struct lockmgr_request request = {.ticket = ticket, .address = 8, .shared = shared, .wait_ms = wait_ms};
    request.id.bytes[0] = (uint8_t)(owner + 1);
    return request;
}

static enum lockmgr_result send_request(uint32_t on, const struct lockmgr_request *request, struct reply *reply)
{
    struct lockmgr_ticket *ticket = NULL;
    *reply = (struct reply){0};
    enum lockmgr_result result =
        lockmgr_acquire(node.owners, &contact[on], request, node.now_ns, &reply->taken, &ticket);
    if (result == LOCKMGR_WAITING)
        lockmgr_attach_request(ticket, reply);
    return result;
}

static enum lockmgr_result acquire(uint32_t owner, uint64_t ticket, bool shared, uint32_t wait_ms, struct reply *reply)
{
    struct lockmgr_request request = build_request(owner, ticket, shared, wait_ms);
    return send_request(owner, &request, reply);
}

static bool release(uint32_t owner, uint64_t ticket)
{
    struct lockmgr_request request = build_request(owner, ticket, false, 0);
    bool held;
    assert_int_equal(lockmgr_release(node.owners, &contact[owner], &request, node.now_ns, &held), LOCKMGR_DONE);
    return held;
}

static void renew_lease(uint32_t owner)
{
    struct lockmgr_request request = build_request(owner, 0, false, 0);
    uint64_t lost[LOCKMGR_REPLY_MAX];
    size_t count;
    bool known;
    assert_int_equal(lockmgr_renew(node.owners, &contact[owner], &request.id, false, node.now_ns, &known, lost, &count),
                     LOCKMGR_DONE);
}

static uint64_t holder_count(void)
{
    return node.word[1] & LOCKMGR_EXCLUSIVE;
}

static void release_hands_lock_to_next_waiter_atomically(void **state)
{
    struct reply a, b;
    (void)state;
    assert_int_equal(acquire(0, 1, false, 0, &a), LOCKMGR_DONE);
    assert_true(a.taken.acquired);
    assert_int_equal(node.word[1], a.taken.value);
    assert_int_equal(holder_count(), LOCKMGR_EXCLUSIVE);
    assert_int_equal(acquire(1, 1, false, 0, &b), LOCKMGR_DONE);
    assert_false(b.taken.acquired);
    assert_int_equal(acquire(1, 2, false, LOCKMGR_NO_LIMIT_MS, &b), LOCKMGR_WAITING);
    node.changes = 0;
    assert_true(release(0, 1));
    assert_int_equal(b.count, 1);
    assert_true(b.taken.acquired);
    assert_int_equal(node.changes, 1);
    assert_int_equal(node.word[1], b.taken.value);
    assert_true(b.taken.value >> 16 > a.taken.value >> 16);
    assert_false(release(0, 1));
    assert_true(release(1, 2));
    assert_int_equal(holder_count(), 0);
}

static void readers_do_not_overtake_waiting_writer(void **state)
{
    struct reply reader[3], writer;
    (void)state;
    assert_int_equal(acquire(0, 1, true, 0, &reader[0]), LOCKMGR_DONE);
    assert_int_equal(acquire(0, 2, true, 0, &reader[1]), LOCKMGR_DONE);
    assert_int_equal(holder_count(), 2);
    assert_int_equal(reader[0].taken.value >> 16, reader[1].taken.value >> 16);
    assert_int_equal(acquire(1, 1, false, 1000, &writer), LOCKMGR_WAITING);
    assert_int_equal(acquire(2, 1, true, 5000, &reader[2]), LOCKMGR_WAITING);
    release(0, 1);
    assert_int_equal(writer.count, 0);
    node_advance(&node, 1000 * MS); /* the writer times out, which unblocks the reader queued after it */
    assert_true(writer.count == 1 && !writer.taken.acquired);
    assert_true(reader[2].count == 1 && reader[2].taken.acquired);
    assert_int_equal(holder_count(), 2);
}

static void disconnect_frees_lock_unless_owner_reconnects(void **state)
{
    struct reply a, b, again;
    (void)state;
    acquire(0, 1, false, 0, &a);
    acquire(1, 1, false, LOCKMGR_NO_LIMIT_MS, &b);
    lockmgr_on_disconnect(node.owners, &contact[0], node.now_ns);
    node_advance(&node, LOCKMGR_RECONNECT_NS - 1);
    struct lockmgr_request request = build_request(0, 1, false, 0);
    assert_int_equal(send_request(2, &request, &again), LOCKMGR_DONE);
    assert_int_equal(again.taken.value, a.taken.value);
    node_advance(&node, 2 * SECOND);
    renew_lease(1);
    assert_int_equal(b.count, 0);
    lockmgr_on_disconnect(node.owners, &contact[2], node.now_ns);
    node_advance(&node, LOCKMGR_RECONNECT_NS);
    assert_true(b.count == 1 && b.taken.acquired);
}

static void lease_expiry_frees_lock(void **state)
{
    struct reply a, b;
    struct lockmgr_request request = build_request(0, 1, false, 0);
    (void)state;
    request.lease_ms = 2000;
    send_request(0, &request, &a);
    assert_int_equal(a.taken.lease_ms, 2000);
    acquire(1, 1, false, LOCKMGR_NO_LIMIT_MS, &b);
    for (int i = 0; i < 5; i++) {
        node_advance(&node, 1900 * MS);
        renew_lease(0);
        renew_lease(1);
    }
    assert_int_equal(b.count, 0);
    node_advance(&node, 2000 * MS);
    assert_true(b.count == 1 && b.taken.acquired);
    assert_int_equal(lockmgr_get_counts(node.owners).freed, 1);
}

static void server_stall_does_not_expire_leases(void **state)
{
    struct reply a;
    (void)state;
    acquire(0, 1, false, 0, &a);
    node.now_ns += 60 * SECOND;
    lockmgr_tick(node.owners, node.now_ns);
    assert_int_equal(holder_count(), LOCKMGR_EXCLUSIVE);
    renew_lease(0);
    node_advance(&node, 9 * SECOND);
    assert_int_equal(holder_count(), LOCKMGR_EXCLUSIVE);
    node_advance(&node, 1 * SECOND);
    assert_int_equal(holder_count(), 0);
}

static void late_request_on_old_connection_is_rejected(void **state)
{
    struct reply a, late;
    struct lockmgr_request request = build_request(0, 1, false, 0);
    (void)state;
    assert_int_equal(send_request(0, &request, &a), LOCKMGR_DONE);
    assert_int_equal(send_request(1, &request, &a), LOCKMGR_DONE); /* the client has reconnected */
    bool held;
    assert_int_equal(lockmgr_release(node.owners, &contact[1], &request, node.now_ns, &held), LOCKMGR_DONE);
    /* a delayed request from the old connection */
    assert_int_equal(send_request(0, &request, &late), LOCKMGR_NEWER_CONNECTION);
    assert_int_equal(holder_count(), 0);
    request.address = 16;
    acquire(1, 1, false, 0, &a);
    request = build_request(1, 1, true, 0);
    assert_int_equal(send_request(1, &request, &late), LOCKMGR_MISUSE);
}

static void restarted_server_waits_for_previous_holders(void **state)
{
    struct reply a, b, c;
    struct lockmgr_request mine = build_request(0, 1, false, 0);
    (void)state;
    send_request(0, &mine, &a);
    node_start(&node, calls, GRACE);
    LIST_INIT(&contact[0].owners);
    LIST_INIT(&contact[1].owners);
    assert_true(lockmgr_is_in_use(node.owners, mine.address));
    assert_false(lockmgr_is_in_use(node.owners, 0));
    assert_int_equal(acquire(1, 1, false, LOCKMGR_NO_LIMIT_MS, &b), LOCKMGR_WAITING);
    assert_int_equal(acquire(1, 2, false, 0, &c), LOCKMGR_DONE);
    assert_false(c.taken.acquired);
    mine.value = a.taken.value;
    mine.memory_id = node.memory + 1; /* as if a restore had happened in between */
    assert_int_equal(send_request(0, &mine, &c), LOCKMGR_DONE);
    assert_false(c.taken.acquired);
    mine.memory_id = node.memory;
    assert_int_equal(send_request(0, &mine, &c), LOCKMGR_DONE);
    assert_int_equal(c.taken.value, a.taken.value);
    assert_int_equal(b.count, 0);
    release(0, 1);
    assert_int_equal(b.count, 0); /* earlier waiters may still reconnect */
    node_advance(&node, LOCKMGR_RECONNECT_NS);
    assert_int_equal(b.count, 1);

    node_start(&node, calls, GRACE);
    LIST_INIT(&contact[0].owners);
    LIST_INIT(&contact[1].owners);
    acquire(2, 1, false, LOCKMGR_NO_LIMIT_MS, &c);
    for (int i = 0; i < 4; i++) {
        assert_int_equal(c.count, 0);
        renew_lease(2);
        node_advance(&node, 7 * SECOND + 500 * MS);
    }
    assert_true(c.count == 1 && c.taken.acquired); /* the previous holder never reconnected */
}

static void release_retried_after_restart_counts_once(void **state)
{
    struct reply a, b, writer;
    struct lockmgr_request first = build_request(0, 1, true, 0), second = build_request(1, 1, true, 0);
    bool held;
    (void)state;
    send_request(0, &first, &a);
    send_request(1, &second, &b);
    node_start(&node, calls, GRACE);
    LIST_INIT(&contact[0].owners);
    LIST_INIT(&contact[1].owners);
    acquire(2, 1, false, LOCKMGR_NO_LIMIT_MS, &writer);
    first.value = a.taken.value;
    first.memory_id = second.memory_id = node.memory;
    for (int i = 0; i < 3; i++)
        assert_int_equal(lockmgr_release(node.owners, &contact[0], &first, node.now_ns, &held), LOCKMGR_DONE);
    assert_int_equal(writer.count, 0);
    assert_int_equal(holder_count(), 1);
    second.value = b.taken.value;
    assert_int_equal(lockmgr_release(node.owners, &contact[1], &second, node.now_ns, &held), LOCKMGR_DONE);
    assert_true(held);
    node_advance(&node, LOCKMGR_RECONNECT_NS);
    assert_int_equal(writer.count, 1);
}

static void frozen_lock_word_is_updated_later(void **state)
{
    struct reply a, b;
    (void)state;
    node.frozen = true;
    assert_int_equal(acquire(0, 1, false, 0, &a), LOCKMGR_WAITING); /* waits although the lock is free */
    node_advance(&node, 50 * MS);
    assert_int_equal(a.count, 0);
    node.frozen = false;
    node_advance(&node, 50 * MS);
    assert_true(a.count == 1 && a.taken.acquired);
    acquire(1, 1, false, LOCKMGR_NO_LIMIT_MS, &b);
    node.frozen = true;
    assert_true(release(0, 1));
    assert_int_equal(b.count, 0);
    assert_int_equal(node.word[1], a.taken.value);
    node.frozen = false;
    node_advance(&node, 50 * MS);
    assert_true(b.count == 1 && b.taken.acquired);
}

static size_t get_lost_tickets(uint32_t owner, uint64_t lost[LOCKMGR_REPLY_MAX])
{
    struct lockmgr_request request = build_request(owner, 0, false, 0);
    size_t count;
    bool known;
    assert_int_equal(lockmgr_renew(node.owners, &contact[owner], &request.id, false, node.now_ns, &known, lost, &count),
                     LOCKMGR_DONE);
    return count;
}

static void restore_frees_all_locks_without_writing(void **state)
{
    struct reply a, waits, seen = {0}, late, next;
    uint64_t lost[LOCKMGR_REPLY_MAX];
    struct lockmgr_request before = build_request(2, 2, false, LOCKMGR_NO_LIMIT_MS);
    (void)state;
    acquire(0, 1, false, 0, &a);
    acquire(1, 1, false, LOCKMGR_NO_LIMIT_MS, &waits);
    lockmgr_watch(node.owners, &contact[3], 8, 1, 60000, node.now_ns, &seen);
    memcpy(&node.word[1], "1000EURO", 8);
    node.changes = 0;
    lockmgr_on_restore(node.owners, ++node.memory, node.now_ns);
    assert_true(waits.count == 1 && waits.result == LOCKMGR_REPLACED);
    node_advance(&node, 300 * MS);
    before.waited_ns = 301 * MS; /* the client was briefly disconnected */
    assert_int_equal(send_request(2, &before, &late), LOCKMGR_REPLACED);
    release(1, 1);
    node_advance(&node, 2 * SECOND);
    assert_int_equal(node.changes, 0);
    assert_int_equal(acquire(2, 3, false, 0, &next), LOCKMGR_WAITING); /* the old holder has not been notified yet */
    node_advance(&node, 500 * MS);
    assert_int_equal(next.count, 0);
    assert_true(get_lost_tickets(0, lost) == 1 && lost[0] == 1);
    node_advance(&node, 100 * MS);
    assert_true(next.count == 1 && next.taken.acquired);
    assert_int_equal(get_lost_tickets(0, lost), 0);
    assert_false(release(0, 1));
    assert_int_equal(node.word[1], next.taken.value);
}

static void restart_with_replaced_memory_rejects_old_waiters(void **state)
{
    struct reply reply;
    struct lockmgr_request request = build_request(0, 1, false, LOCKMGR_NO_LIMIT_MS);
    (void)state;
    node.replaced = true;
    node_start(&node, calls, 0);
    node.now_ns += 200 * MS;
    request.waited_ns = 300 * MS;
    assert_int_equal(send_request(0, &request, &reply), LOCKMGR_REPLACED);
    request.waited_ns = 100 * MS;
    assert_int_equal(send_request(0, &request, &reply), LOCKMGR_WAITING);
    assert_int_equal(node.changes, 0);
    node_advance(&node, LOCKMGR_RECONNECT_NS);
    assert_true(reply.count == 1 && reply.taken.acquired);
}

static void overwritten_lock_word_frees_lock_and_fails_waiters(void **state)
{
    struct reply a, b, c, waits;
    uint64_t lost[LOCKMGR_REPLY_MAX];
    (void)state;
    acquire(0, 1, true, 0, &a);
    node.word[1] = 0;
    acquire(1, 1, true, 0, &b);
    assert_true(b.taken.acquired && b.taken.value >> 16 > a.taken.value >> 16);
    assert_int_equal(holder_count(), 1);
    assert_false(release(0, 1));
    node.word[1] = 5 << 16;
    assert_int_equal(acquire(2, 2, false, 0, &c), LOCKMGR_DONE);
    assert_true(c.taken.acquired);
    acquire(2, 1, false, LOCKMGR_NO_LIMIT_MS, &waits);
    acquire(3, 1, false, LOCKMGR_NO_LIMIT_MS, &b);
    lockmgr_on_disconnect(node.owners, &contact[3], node.now_ns);
    node.word[1] = UINT64_MAX; /* the lock's region was dropped and reused */
    node.changes = 0;
    assert_true(get_lost_tickets(2, lost) == 1 && lost[0] == 2);
    assert_true(waits.count == 1 && waits.result == LOCKMGR_REPLACED);
    struct lockmgr_request again = build_request(3, 1, false, LOCKMGR_NO_LIMIT_MS);
    contact[3].number += 10;
    assert_int_equal(send_request(3, &again, &b), LOCKMGR_REPLACED);
    release(2, 2);
    node_advance(&node, SECOND);
    assert_int_equal(node.changes, 0);
    assert_int_equal(acquire(0, 7, false, 0, &a), LOCKMGR_DONE); /* works even though the word held the maximum value */
    assert_true(a.taken.acquired);
}

static void watching_does_not_write(void **state)
{
    struct reply seen = {0};
    (void)state;
    memcpy(&node.word[1], "1000EURO", 8);
    node_start(&node, calls, GRACE);
    contact[3] = (struct lockmgr_conn){.number = 4};
    assert_int_equal(lockmgr_watch(node.owners, &contact[3], 8, 0, 60000, node.now_ns, &seen), LOCKMGR_WAITING);
    assert_int_equal(lockmgr_watch(node.owners, &contact[3], 8, seen.view.version, 60000, node.now_ns, &seen),
                     LOCKMGR_WAITING);
    node_advance(&node, 2 * GRACE);
    assert_int_equal(seen.count, 2);
    assert_int_equal(node.changes, 0);
}

static void fencing_numbers_are_never_reused(void **state)
{
    struct reply reply;
    uint64_t last = 0;
    (void)state;
    for (uint64_t i = 1; i <= 20; i++) {
        assert_int_equal(acquire(0, i, false, 0, &reply), LOCKMGR_DONE);
        assert_true(reply.taken.acquired && reply.taken.value >> 16 > last);
        last = reply.taken.value >> 16;
        release(0, i);
        node.word[1] = 0; /* as after a restore, or after the region was recreated */
        if (i % 5 != 0)
            continue;
        node.now_ns = 5 * SECOND; /* the next machine's clock is behind */
        node_start(&node, calls, i % 10 ? GRACE : 0);
        LIST_INIT(&contact[0].owners);
    }
}

/** The server restarts five times a second. Every other restart loses the memory, or its latest changes. */
static void fencing_numbers_increase_despite_memory_loss(void **state)
{
    struct reply reply;
    uint64_t last = 0;
    (void)state;
    for (uint64_t i = 1; i <= 40; i++) {
        assert_int_equal(acquire(0, i, false, 0, &reply), LOCKMGR_DONE);
        assert_true(reply.taken.acquired && reply.taken.value >> 16 > last);
        last = reply.taken.value >> 16;
        release(0, i);
        node_advance(&node, SECOND / 5);
        if (i % 2 == 0)
            node.numbers = node.word[1] = 0;
        node_start(&node, calls, 0);
        LIST_INIT(&contact[0].owners);
    }
}

static void waiters_keep_their_order_across_restart(void **state)
{
    enum { WAITING = 100 };
    static struct reply reply[WAITING];
    struct reply holder;
    struct lockmgr_request mine = build_request(0, 1, false, 0);
    (void)state;
    send_request(0, &mine, &holder);
    lockmgr_shut_down(node.owners);
    node_start(&node, calls, GRACE);
    for (uint32_t i = 0; i < 4; i++)
        contact[i] = (struct lockmgr_conn){.number = i + 1};
    mine.value = holder.taken.value;
    mine.memory_id = node.memory;
    assert_int_equal(send_request(0, &mine, &holder), LOCKMGR_DONE);
    assert_true(release(0, 1));
    for (uint32_t i = 0; i < WAITING; i++) {
        uint32_t position = i * 37 % WAITING; /* the waiters reconnect in a different order */
        struct lockmgr_request request = build_request(1, 1 + position, false, LOCKMGR_NO_LIMIT_MS);
        request.waited_ns = (WAITING - position) * MS;
        node.now_ns += 1000;
        assert_int_equal(send_request(1, &request, &reply[position]), LOCKMGR_WAITING);
    }
    node_advance(&node, LOCKMGR_RECONNECT_NS);
    for (uint32_t i = 0; i < WAITING; i++) {
        assert_int_equal(reply[i].count, 1);
        assert_true(i + 1 == WAITING || reply[i + 1].count == 0);
        assert_true(release(1, 1 + i));
    }
}

static void watcher_is_notified_of_each_holder(void **state)
{
    struct reply a, seen, next;
    struct lockmgr_request request = build_request(0, 1, false, 0);
    (void)state;
    seen = next = (struct reply){0};
    assert_int_equal(lockmgr_watch(node.owners, &contact[3], 8, 0, 60000, node.now_ns, &seen), LOCKMGR_WAITING);
    assert_true(seen.count == 1 && seen.view.total == 0);
    assert_int_equal(lockmgr_watch(node.owners, &contact[3], 8, seen.view.version, 60000, node.now_ns, &next),
                     LOCKMGR_WAITING);
    assert_int_equal(next.count, 0);
    request.name = "worker 7";
    send_request(0, &request, &a);
    assert_true(next.count == 1 && next.view.total == 1);
    assert_string_equal(next.holders[0].name, "worker 7");
    assert_int_equal(next.holders[0].id, a.taken.holder);
    seen = (struct reply){0};
    assert_int_equal(lockmgr_watch(node.owners, &contact[3], 8, next.view.version, 500, node.now_ns, &seen),
                     LOCKMGR_WAITING);
    node_advance(&node, 500 * MS);
    assert_true(seen.count == 1 && seen.view.version == next.view.version);
    seen = (struct reply){0};
    assert_int_equal(lockmgr_watch(node.owners, &contact[3], 8, next.view.version, 60000, node.now_ns, &seen),
                     LOCKMGR_WAITING);
    lockmgr_on_disconnect(node.owners, &contact[3], node.now_ns);
    assert_true(seen.count == 1 && seen.result == LOCKMGR_DISCONNECTED);
}

static void stopping_server_grants_no_locks(void **state)
{
    struct reply a, b, seen = {0};
    (void)state;
    acquire(0, 1, false, 0, &a);
    acquire(1, 1, false, LOCKMGR_NO_LIMIT_MS, &b);
    lockmgr_watch(node.owners, &contact[1], 16, 1, 60000, node.now_ns, &seen);
    lockmgr_shut_down(node.owners);
    assert_true(b.count == 1 && b.result == LOCKMGR_RETRY && seen.count == 1 && seen.result == LOCKMGR_RETRY);
    assert_int_equal(node.word[1], a.taken.value);
    assert_int_equal(acquire(1, 2, false, LOCKMGR_NO_LIMIT_MS, &b), LOCKMGR_RETRY);
    assert_int_equal(acquire(1, 1, false, LOCKMGR_NO_LIMIT_MS, &b), LOCKMGR_RETRY); /* the same request again */
    assert_true(release(0, 1));
    assert_int_equal(holder_count(), 0); /* the next server grants the lock when the waiters reconnect */
}

static void memory_use_is_bounded(void **state)
{
    struct reply *reply = calloc(20000, sizeof *reply);
    uint32_t i = 0; /* uses four owners, so that the memory limit is reached before the per-owner limit */
    (void)state;
    assert_non_null(reply);
    while (i < 20000 && acquire(i % 4, 1 + i, false, LOCKMGR_NO_LIMIT_MS, &reply[i]) != LOCKMGR_NO_MEMORY)
        i++;
    assert_in_range(i, 1000, 19999);
    assert_int_equal(lockmgr_get_counts(node.owners).held + lockmgr_get_counts(node.owners).waiting, i);
    for (uint32_t j = 0; j < i; j++)
        assert_true(release(j % 4, 1 + j));
    assert_int_equal(lockmgr_get_counts(node.owners).held + lockmgr_get_counts(node.owners).waiting, 0);
    assert_int_equal(acquire(0, 30000, false, 0, &reply[0]), LOCKMGR_DONE);
    free(reply);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(release_hands_lock_to_next_waiter_atomically, setup),
        cmocka_unit_test_setup(readers_do_not_overtake_waiting_writer, setup),
        cmocka_unit_test_setup(disconnect_frees_lock_unless_owner_reconnects, setup),
        cmocka_unit_test_setup(lease_expiry_frees_lock, setup),
        cmocka_unit_test_setup(server_stall_does_not_expire_leases, setup),
        cmocka_unit_test_setup(late_request_on_old_connection_is_rejected, setup),
        cmocka_unit_test_setup(restarted_server_waits_for_previous_holders, setup),
        cmocka_unit_test_setup(release_retried_after_restart_counts_once, setup),
        cmocka_unit_test_setup(frozen_lock_word_is_updated_later, setup),
        cmocka_unit_test_setup(restore_frees_all_locks_without_writing, setup),
        cmocka_unit_test_setup(restart_with_replaced_memory_rejects_old_waiters, setup),
        cmocka_unit_test_setup(overwritten_lock_word_frees_lock_and_fails_waiters, setup),
        cmocka_unit_test_setup(watching_does_not_write, setup),
        cmocka_unit_test_setup(fencing_numbers_are_never_reused, setup),
        cmocka_unit_test_setup(fencing_numbers_increase_despite_memory_loss, setup),
        cmocka_unit_test_setup(waiters_keep_their_order_across_restart, setup),
        cmocka_unit_test_setup(watcher_is_notified_of_each_holder, setup),
        cmocka_unit_test_setup(stopping_server_grants_no_locks, setup),
        cmocka_unit_test_setup(memory_use_is_bounded, setup),
    };
    return cmocka_run_group_tests(tests, NULL, teardown);
}
