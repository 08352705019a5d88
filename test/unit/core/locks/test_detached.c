/* SPDX-License-Identifier: Apache-2.0 */
/** Lock owners that belong to no connection. */
#include "node.h"

#include <string.h>

#define LEASE (LOCKMGR_DETACHED_LEASE_MS * MS)
#define CONNECTIONS 3u
#define EXCLUSIVE false
#define SHARED true

static struct node node;
static struct lockmgr_conn conns[CONNECTIONS];

/** An owner with one ticket for the lock at address 8. */
struct client {
    struct lockmgr_request request;
    enum lockmgr_result result;
    struct lockmgr_grant grant;
};

static void on_acquire_result(void *arg, void *request, enum lockmgr_result result, const struct lockmgr_grant *grant)
{
    struct client *client = request;
    (void)arg;
    client->result = result;
    client->grant = *grant;
}

static void start_server(uint64_t grace_ns)
{
    for (uint64_t i = 0; i < CONNECTIONS; i++)
        conns[i] = (struct lockmgr_conn){.number = i + 1};
    node_start(&node, (struct lockmgr_callbacks){.on_acquire_result = on_acquire_result}, grace_ns);
}

static int setup(void **state)
{
    (void)state;
    node = (struct node){.now_ns = 5 * SECOND, .memory = 1, .bytes_max = 64 << 20};
    start_server(0);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    lockmgr_close(node.owners);
    return 0;
}

static struct client new_client(bool shared, uint32_t wait_ms)
{
    static uint64_t owners;
    struct client client = {
        .request = {.ticket = 1, .address = 8, .shared = shared, .detached = true, .wait_ms = wait_ms}};
    owners++;
    memcpy(client.request.id.bytes + 8, &owners, sizeof owners);
    return client;
}

/** Acquires the lock, or renews it if the client has had it. Returns true if the client holds it. */
static bool take(struct client *client, uint32_t conn)
{
    struct lockmgr_ticket *ticket = NULL;
    if (client->grant.acquired) {
        client->request.value = client->grant.value;
        client->request.memory_id = client->grant.memory_id;
    }
    client->grant = (struct lockmgr_grant){0};
    client->result = lockmgr_acquire(node.owners, &conns[conn], &client->request, node.now_ns, &client->grant, &ticket);
    if (client->result == LOCKMGR_WAITING)
        lockmgr_attach_request(ticket, client);
    return client->grant.acquired;
}

static bool release(const struct client *client, uint32_t conn)
{
    const struct lockmgr_request request = {.id = client->request.id, .ticket = 1, .address = 8};
    bool held;
    assert_int_equal(lockmgr_release(node.owners, &conns[conn], &request, node.now_ns, &held), LOCKMGR_DONE);
    return held;
}

static bool is_free(void)
{
    return (node.word[1] & LOCKMGR_EXCLUSIVE) == 0;
}

static void lock_outlives_its_connection_until_the_lease_ends(void **state)
{
    struct client holder = new_client(EXCLUSIVE, 0);
    (void)state;
    assert_true(take(&holder, 2));
    assert_int_equal(holder.grant.lease_ms, LOCKMGR_DETACHED_LEASE_MS);
    assert_int_equal(lockmgr_connection_need(&conns[2]), LOCKMGR_NEED_NOTHING);
    lockmgr_on_disconnect(node.owners, &conns[2], node.now_ns);
    node_advance(&node, LEASE - 1);
    assert_true(take(&holder, 0)); /* an older connection */
    node_advance(&node, LEASE - 1);
    assert_false(is_free());
    node_advance(&node, 1);
    assert_true(is_free());
    assert_false(take(&holder, 1));
    assert_int_equal(lockmgr_get_counts(node.owners).owners, 0);
}

static void late_renewal_does_not_undo_a_release(void **state)
{
    struct client holder = new_client(EXCLUSIVE, 0), first = new_client(SHARED, 0), second = new_client(SHARED, 0);
    (void)state;
    assert_true(take(&holder, 1) && release(&holder, 0));
    assert_false(take(&holder, 1));
    start_server(LEASE);
    assert_false(take(&holder, 1));
    node_advance(&node, LEASE);
    assert_true(take(&first, 1) && take(&second, 1) && release(&first, 0));
    assert_false(take(&first, 1));
}

static void waiter_leaves_the_queue_soon_after_its_connection_closes(void **state)
{
    struct client holder = new_client(EXCLUSIVE, 0), waiter = new_client(EXCLUSIVE, LOCKMGR_NO_LIMIT_MS);
    (void)state;
    assert_true(take(&holder, 0));
    assert_false(take(&waiter, 1));
    lockmgr_on_disconnect(node.owners, &conns[1], node.now_ns);
    assert_int_equal(lockmgr_get_counts(node.owners).waiting, 1);
    node_advance(&node, LOCKMGR_RECONNECT_NS);
    assert_int_equal(lockmgr_get_counts(node.owners).waiting, 0);
}

static void holder_claims_its_lock_after_a_restart(void **state)
{
    struct client holder = new_client(EXCLUSIVE, 0), other = new_client(EXCLUSIVE, 0);
    (void)state;
    assert_true(take(&holder, 0));
    start_server(LEASE);
    node_advance(&node, LEASE - 1);
    assert_false(take(&other, 0));
    assert_true(take(&holder, 1));
    node_advance(&node, LEASE - 1);
    assert_false(take(&other, 0));
    start_server(LEASE);
    node_advance(&node, LEASE);
    assert_false(take(&holder, 1));
    assert_true(take(&other, 0));
}

static void other_user_or_owner_cannot_use_a_grant(void **state)
{
    struct client holder = new_client(EXCLUSIVE, 0);
    (void)state;
    assert_true(take(&holder, 0));
    for (int restarts = 0; restarts < 2; restarts++) {
        struct client other_user = holder, other_owner = holder;
        other_user.request.id.user = 7;
        other_owner.request.id = new_client(EXCLUSIVE, 0).request.id;
        assert_false(take(&other_user, 1) || release(&other_user, 1));
        assert_false(take(&other_owner, 1) || release(&other_owner, 1));
        assert_true(take(&holder, 0));
        start_server(LEASE);
    }
}

static void former_sharer_cannot_give_away_the_place_of_a_current_one(void **state)
{
    struct client former = new_client(SHARED, 0), current = new_client(SHARED, 0),
                  writer = new_client(EXCLUSIVE, LOCKMGR_NO_LIMIT_MS);
    (void)state;
    assert_true(take(&former, 0) && take(&current, 0) && release(&former, 0));
    start_server(LEASE);
    assert_false(take(&writer, 1));
    assert_true(take(&former, 0) && release(&former, 0));
    node_advance(&node, LEASE - SECOND);
    assert_false(writer.grant.acquired || take(&writer, 1));
    assert_true(take(&current, 0));
    node_advance(&node, SECOND);
    assert_false(writer.grant.acquired);
    assert_true(release(&current, 0));
    assert_true(writer.grant.acquired);
}

static void renewal_notices_an_overwritten_word(void **state)
{
    struct client holder = new_client(EXCLUSIVE, 0);
    (void)state;
    assert_true(take(&holder, 0));
    node.word[1] = 0;
    assert_false(take(&holder, 0) || take(&holder, 1));
    assert_int_equal(node.word[1], 0);
}

static void restore_grants_nothing_while_a_lease_runs(void **state)
{
    struct client holder = new_client(EXCLUSIVE, 0), next = new_client(EXCLUSIVE, LOCKMGR_NO_LIMIT_MS);
    (void)state;
    assert_true(take(&holder, 0));
    lockmgr_on_restore(node.owners, ++node.memory, node.now_ns);
    lockmgr_on_disconnect(node.owners, &conns[0], node.now_ns);
    node_advance(&node, SECOND / 2);
    assert_false(take(&next, 1));
    node_advance(&node, LEASE - SECOND / 2 - 1);
    assert_false(next.grant.acquired);
    node_advance(&node, SECOND / 4);
    assert_true(next.grant.acquired);
}

static void owner_keeps_its_kind(void **state)
{
    struct client holder = new_client(EXCLUSIVE, 0);
    (void)state;
    assert_true(take(&holder, 0));
    holder.request.detached = false;
    assert_false(take(&holder, 0));
    assert_int_equal(holder.result, LOCKMGR_MISUSE);
}

static void each_user_has_a_limit(void **state)
{
    struct client client;
    (void)state;
    for (uint32_t i = 0; i < LOCKMGR_DETACHED_MAX; i++) {
        client = new_client(SHARED, 0);
        client.request.address = i % 2 ? 8 : 0;
        assert_true(take(&client, 0));
    }
    struct client refused = new_client(SHARED, 0), other_user = new_client(SHARED, 0);
    other_user.request.user = 1;
    assert_false(take(&refused, 0));
    assert_int_equal(refused.result, LOCKMGR_TOO_MANY_OWNERS);
    assert_true(take(&other_user, 0) && take(&client, 0));
    assert_true(release(&client, 0) && take(&refused, 0));
    node_advance(&node, LEASE);
    assert_int_equal(lockmgr_get_counts(node.owners).owners, 0);
}

static void one_user_cannot_take_all_memory(void **state)
{
    struct client client;
    (void)state;
    node.bytes_max = 1 << 20;
    start_server(0);
    do {
        client = new_client(SHARED, 0);
        client.request.user = 1;
    } while (take(&client, 0));
    assert_int_equal(client.result, LOCKMGR_NO_MEMORY);
    for (uint32_t i = 0; i < 50; i++) {
        client = new_client(SHARED, 0);
        client.request.user = 2;
        assert_true(take(&client, 0));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(lock_outlives_its_connection_until_the_lease_ends, setup, teardown),
        cmocka_unit_test_setup_teardown(late_renewal_does_not_undo_a_release, setup, teardown),
        cmocka_unit_test_setup_teardown(waiter_leaves_the_queue_soon_after_its_connection_closes, setup, teardown),
        cmocka_unit_test_setup_teardown(holder_claims_its_lock_after_a_restart, setup, teardown),
        cmocka_unit_test_setup_teardown(other_user_or_owner_cannot_use_a_grant, setup, teardown),
        cmocka_unit_test_setup_teardown(former_sharer_cannot_give_away_the_place_of_a_current_one, setup, teardown),
        cmocka_unit_test_setup_teardown(renewal_notices_an_overwritten_word, setup, teardown),
        cmocka_unit_test_setup_teardown(restore_grants_nothing_while_a_lease_runs, setup, teardown),
        cmocka_unit_test_setup_teardown(owner_keeps_its_kind, setup, teardown),
        cmocka_unit_test_setup_teardown(each_user_has_a_limit, setup, teardown),
        cmocka_unit_test_setup_teardown(one_user_cannot_take_all_memory, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
