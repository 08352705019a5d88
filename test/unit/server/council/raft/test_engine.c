/* SPDX-License-Identifier: Apache-2.0 */
/** Orders of Raft's messages that real voters meet too rarely for a test of processes. */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include <stdlib.h>
#include <unistd.h>

#include "server/council/raft/engine.h"

#define LEADER_NODE 0u
#define LEADER_ID 7u

static void drop_frame(void *, uint32_t, struct outgoing *out)
{
    free(out);
}

static void receive(struct engine *engine, struct raft_message message)
{
    struct message_in in = {.message = message};
    engine_receive(engine, LEADER_NODE, LEADER_ID, &in);
    assert_true(engine->running);
}

/** The first leader sends one heartbeat, and restarts before it has replicated the list of voters. */
static void voter_with_empty_log_gives_up_its_leader(void **)
{
    static const struct config config = {.grid = "grid", .nodes = 3};
    const struct raft_message heartbeat = {.type = RAFT_APPEND_ENTRIES,
                                           .append_entries = {.term = 2, .prev_log_index = 1, .prev_log_term = 1}};
    const struct raft_message request = {.type = RAFT_REQUEST_VOTE,
                                         .request_vote = {.term = 3, .last_log_index = 2, .last_log_term = 2}};
    char directory[] = "/dev/shm/mcomp-test-XXXXXX";
    struct err err;
    const struct consensus_options options = {.config = &config, .self = 1, .directory = mkdtemp(directory)};
    struct engine engine = {.options = &options, .send = drop_frame, .store = {.directory_fd = -1, .fd = -1}};
    assert_int_equal(engine_open(&engine, &err), MCOMP_OK);
    engine_start(&engine);

    receive(&engine, heartbeat);
    receive(&engine, request);
    assert_int_equal(engine.store.vote, 0);

    engine_tick(&engine);
    receive(&engine, request);
    assert_int_equal(engine.store.vote, LEADER_ID);

    assert_int_equal(unlinkat(engine.store.directory_fd, "log", 0), 0);
    assert_int_equal(unlinkat(engine.store.directory_fd, "watermark", 0), 0);
    engine_stop(&engine);
    assert_int_equal(rmdir(directory), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(voter_with_empty_log_gives_up_its_leader)};
    return cmocka_run_group_tests_name("council-engine", tests, NULL, NULL);
}
