/* SPDX-License-Identifier: Apache-2.0 */
/* Goal: whatever is lost, each transaction, add and compare-and-swap happens once or not at all, and its caller is told what is known.
 * Method: fake servers that drop, repeat, forget and keep silent at each step. */
#include "unit/client/fixture.h"

#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "mcomp_txn.h"

static struct fake_server *server(uint32_t node)
{
    return fixture.fake.servers[node];
}

static const enum fake_action losses[] = {FAKE_DROP, FAKE_DROP_AFTER, FAKE_HALF, FAKE_GARBAGE, FAKE_MALFORMED, FAKE_WRONG_ID, FAKE_WRONG_KIND, FAKE_TWICE};
#define LOSSES (sizeof losses / sizeof losses[0])

static uint64_t peek_word(uint64_t address)
{
    uint64_t word;
    fake_server_peek(server((uint32_t)(address / K)), address % K, &word, sizeof word);
    return word;
}

/** A transfer of 1 from node 0 to node 1, with a session open at both. */
static struct mcomp_txn *transfer(void)
{
    struct mcomp_txn *txn;
    ASSERT_OK(mcomp_txn_begin(fixture.grid, &txn, &fixture.error));
    ASSERT_OK(mcomp_txn_add(txn, 0, (uint64_t)-1, NULL, &fixture.error));
    ASSERT_OK(mcomp_txn_add(txn, K, 1, NULL, &fixture.error));
    ASSERT_OK(mcomp_txn_commit(txn, 0, NULL, &fixture.error));
    return txn;
}

static void wait_until_unprepared(void)
{
    uint8_t byte;
    for (uint32_t node = 0; node < NODES; node++) {
        while (fake_server_prepared(server(node)) > 0)
            ASSERT_OK(mcomp_read(fixture.grid, node * K, &byte, 1, 0, &fixture.error));
    }
}

static void lost_words_happen_once(void **state)
{
    uint64_t value, sum = 0, word = 0;
    (void)state;
    for (size_t i = 0; i < LOSSES; i++) {
        for (unsigned times = 1; times <= 3; times++) {
            ASSERT_OK(mcomp_fetch_add(fixture.grid, K, 1, &value, 0, &fixture.error));
            assert_int_equal(value, sum++);
            SCRIPT(1, {.action = losses[i], .times = times});
            ASSERT_OK(mcomp_fetch_add(fixture.grid, K, 1, &value, 0, &fixture.error));
            assert_int_equal(value, sum++);
            SCRIPT(1, {.action = losses[i], .times = times});
            ASSERT_OK(mcomp_compare_and_swap(fixture.grid, K + 8, word, word + 1, &value, 0, &fixture.error));
            assert_int_equal(value, word++);
            SCRIPT(1, {.action = losses[i], .times = times});
            ASSERT_OK(mcomp_compare_and_swap(fixture.grid, K + 8, word + 5, 0, &value, 0, &fixture.error));
            assert_int_equal(value, word);
        }
    }
    assert_int_equal(peek_word(K), sum);
    assert_int_equal(peek_word(K + 8), word);
}

/* At each message to one of the two nodes: the vote, the decision; and with the sessions that are opened first. */
static void lost_messages_of_two_nodes(void **state)
{
    uint64_t count = 1;
    struct mcomp_txn *txn = transfer();
    (void)state;
    for (size_t i = 0; i < LOSSES; i++) {
        for (unsigned before = 0; before < 3; before++) {
            wait_until_unprepared();
            if (before > 0)
                SCRIPT(1, {.action = FAKE_ANSWER, .times = before}, {.action = losses[i], .times = 2});
            else
                SCRIPT(1, {.action = losses[i], .times = 2});
            for (unsigned j = 0; j < 3; j++) {
                ASSERT_OK(mcomp_txn_commit(txn, 0, NULL, &fixture.error));
                count++;
            }
        }
    }
    wait_until_unprepared();
    assert_int_equal(peek_word(0), (uint64_t)-count);
    assert_int_equal(peek_word(K), count);
    mcomp_txn_end(txn);
}

#define TOGETHER 12u /* transactions, each in a lane of the first session */
#define SLOWLY 20u   /* time passes so much more slowly where nothing may be sent twice: that would take steps of a script that are meant for others */

/** Transfers of 1 from node 0 to node 1, the first one done, so that the sessions are open. */
static void begin_transfers(struct mcomp_queue *queue, struct mcomp_txn **txns)
{
    struct record record = {0};
    for (unsigned i = 0; i < TOGETHER; i++) {
        ASSERT_OK(mcomp_txn_begin(fixture.grid, &txns[i], &fixture.error));
        ASSERT_OK(mcomp_txn_add(txns[i], 64 * i, (uint64_t)-1, NULL, &fixture.error));
        ASSERT_OK(mcomp_txn_add(txns[i], K + 64 * i, 1, NULL, &fixture.error));
    }
    ASSERT_OK(mcomp_queue_txn(queue, txns[0], 0, record_completion, &record, &fixture.error));
    run_all(queue);
    settle_all(queue);
}

/** Let node 1 send the votes that it holds, until all are here. Takes two steps of its script. */
static void release_votes(void)
{
    uint8_t byte;
    fake_server_release(server(1), false);
    for (unsigned i = 0; i < 4; i++) /* a node's second answer comes behind all its votes */
        ASSERT_OK(mcomp_read(fixture.grid, i % 2 * K, &byte, 1, 0, &fixture.error));
}

/** Until node 1 has read all that the queue has ever sent: what was said twice may still be on its way, and must take no step of the next script. */
static void wait_until_all_has_come(struct mcomp_queue *queue)
{
    struct record record = {0};
    uint8_t byte;
    do { /* what was answered twice or wrongly may only be found now, and costs the connection */
        ASSERT_OK(mcomp_queue_read(queue, K, &byte, 1, 0, record_completion, &record, &fixture.error));
        run_all(queue);
    } while (record.status == MCOMP_INTERNAL);
    ASSERT_OK(record.status);
    ASSERT_OK(mcomp_read(fixture.grid, K, &byte, 1, 0, &fixture.error));
    assert_true(fake_server_wait_open(server(1), 2)); /* the queue's connection and the handle's */
}

/** Transfers whose votes come all at once, so that they are decided at once. fate: of what node 1 is told of that. Returns how many requests had several. */
static unsigned decide_together(struct mcomp_queue *queue, struct mcomp_txn **txns, const struct fake_step *fate)
{
    struct record records[TOGETHER] = {{0}};
    wait_until_all_has_come(queue);
    unsigned first = fake_server_requests(server(1)), several = 0;
    SCRIPT(1, {.action = FAKE_HOLD, .times = TOGETHER}, {.action = FAKE_ANSWER, .times = 2}, *fate);
    fixture_slow_down(SLOWLY);
    for (unsigned i = 0; i < TOGETHER; i++)
        ASSERT_OK(mcomp_queue_txn(queue, txns[i], 0, record_completion, &records[i], &fixture.error));
    while (fake_server_requests(server(1)) < first + TOGETHER)
        mcomp_queue_run(queue, 1);
    release_votes();
    run_all(queue);
    fixture_slow_down(1);
    while (fake_server_prepared(server(0)) + fake_server_prepared(server(1)) > 0)
        mcomp_queue_run(queue, 1);
    settle_all(queue);
    for (unsigned i = 0; i < TOGETHER; i++) {
        fixture.error = records[i].error;
        ASSERT_OK(records[i].status);
        assert_int_equal(records[i].count, 1);
    }
    for (unsigned i = first; i < fake_server_requests(server(1)); i++)
        several += fake_server_seen(server(1), i).more > 0;
    SCRIPT(1, {.action = FAKE_ANSWER, .times = 1}); /* where the votes came slowly, fate may still wait for a request */
    return several;
}

/* Goal: decisions go to a node together, and each is acknowledged whatever becomes of the request in which they are. */
static void decisions_that_are_lost_together(void **state)
{
    static const struct fake_step fates[] = {{FAKE_ANSWER, 1, 0}, {FAKE_NOT_LAST, 1, 0}, {FAKE_DROP, 2, 0},
                                             {FAKE_DROP_AFTER, 2, 0}, {FAKE_HALF, 1, 0}, {FAKE_IGNORE, 1, 0}, {FAKE_WRONG_KIND, 1, 0},
                                             {FAKE_TWICE, 1, 0}, {FAKE_STATUS, 2, MCOMP_UNAVAILABLE}, {FAKE_STATUS, 1, MCOMP_INTERNAL}};
    struct mcomp_queue *queue;
    struct mcomp_txn *txns[TOGETHER];
    uint64_t count = 0;
    (void)state;
    ASSERT_OK(mcomp_queue_open(fixture.grid, &queue, &fixture.error));
    begin_transfers(queue, txns);
    for (size_t i = 0; i < sizeof fates / sizeof fates[0]; i++) {
        unsigned several = decide_together(queue, txns, &fates[i]);
        assert_true(several > 0);
        count++;
    }
    for (unsigned i = 0; i < TOGETHER; i++) {
        assert_int_equal(peek_word(64 * i), -(count + (i == 0)));
        assert_int_equal(peek_word(K + 64 * i), count + (i == 0));
        mcomp_txn_end(txns[i]);
    }
    mcomp_queue_close(queue);
}

/** Asks for a write as soon as a transaction is done, so that both the decision and the write leave together. */
struct follow_up {
    struct mcomp_queue *queue;
    uint8_t *data; /* of the write */
    unsigned done;
    struct record write;
};

static void write_behind(void *arg, const struct mcomp_completion *completion)
{
    struct follow_up *up = arg;
    assert_int_equal(completion->status, MCOMP_OK);
    if (up->done++ == 0)
        ASSERT_OK(mcomp_queue_write(up->queue, K + MAX_MESSAGE, up->data, MAX_MESSAGE, 0, record_completion, &up->write, &fixture.error));
}

/** From now on the sockets of this process take little at once. */
static void shrink_sockets(void)
{
    int little = 1;
    for (int fd = 3; fd < 256; fd++)
        (void)setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &little, sizeof little);
}

/* Goal: decisions that were refused together, and then not taken by the socket, are sent again, each of them once. */
static void decisions_that_wait_again(void **state)
{
    struct mcomp_txn *txns[TOGETHER];
    struct follow_up up = {.data = calloc(1, MAX_MESSAGE)};
    (void)state;
    fixture_slow_down(SLOWLY);
    ASSERT_OK(mcomp_queue_open(fixture.grid, &up.queue, &fixture.error));
    begin_transfers(up.queue, txns);
    unsigned votes = fake_server_requests(server(1)) + TOGETHER;
    SCRIPT(1, {.action = FAKE_HOLD, .times = TOGETHER}, {.action = FAKE_ANSWER, .times = 2}, {.action = FAKE_STATUS, .times = 2, .status = MCOMP_UNAVAILABLE});
    for (unsigned i = 0; i < TOGETHER; i++)
        ASSERT_OK(mcomp_queue_txn(up.queue, txns[i], 0, write_behind, &up, &fixture.error));
    while (fake_server_requests(server(1)) < votes)
        mcomp_queue_run(up.queue, 1);
    release_votes();
    while (up.done == 0)
        mcomp_queue_run(up.queue, -1);
    assert_true(fake_server_wait_requests(server(1), votes + 4));
    assert_int_equal(fake_server_seen(server(1), votes + 2).more, TOGETHER - 1);
    fake_server_pause(server(1), true);
    shrink_sockets();
    fixture_slow_down(1);
    while (mcomp_queue_run(up.queue, SHORT_MS) > 0) {
    } /* the pause is over, and the write is stuck with the decisions behind it */
    fake_server_pause(server(1), false);
    run_all(up.queue);
    settle_all(up.queue);
    assert_int_equal(up.done, TOGETHER);
    assert_int_equal(up.write.status, MCOMP_OK);
    for (unsigned i = 0; i < TOGETHER; i++)
        mcomp_txn_end(txns[i]);
    mcomp_queue_close(up.queue);
    free(up.data);
}

static void sessions_that_are_lost_are_opened_again(void **state)
{
    struct mcomp_txn_result result;
    struct mcomp_txn *txn = transfer();
    uint64_t value;
    (void)state;
    fixture_slow_down(SLOWLY);
    wait_until_unprepared();
    SCRIPT(0, {.action = FAKE_FORGET});
    ASSERT_OK(mcomp_txn_commit(txn, 0, &result, &fixture.error));
    wait_until_unprepared(); /* what is prepared is never forgotten */
    SCRIPT(0, {.action = FAKE_FORGET});
    ASSERT_OK(mcomp_fetch_add(fixture.grid, 8, 1, &value, 0, &fixture.error));
    wait_until_unprepared();
    assert_int_equal(peek_word(0), (uint64_t)-2);
    assert_int_equal(peek_word(K), 2);
    assert_int_equal(peek_word(8), 1);
    mcomp_txn_end(txn);
}

/* It was done, the answer was lost, and the node forgot: nobody knows. */
static void done_and_forgotten_is_unknown(void **state)
{
    uint64_t value;
    struct mcomp_txn_result result;
    struct mcomp_txn *txn;
    (void)state;
    ASSERT_OK(mcomp_fetch_add(fixture.grid, 8, 1, &value, 0, &fixture.error));
    SCRIPT(0, {.action = FAKE_DROP_AFTER}, {.action = FAKE_FORGET});
    assert_int_not_equal(mcomp_fetch_add(fixture.grid, 8, 1, &value, 0, &fixture.error), MCOMP_OK);
    assert_one_span(&fixture.error, 8, 8, MCOMP_MAYBE);
    ASSERT_OK(mcomp_txn_begin(fixture.grid, &txn, &fixture.error));
    ASSERT_OK(mcomp_txn_add(txn, 8, 1, NULL, &fixture.error));
    ASSERT_OK(mcomp_txn_commit(txn, 0, NULL, &fixture.error));
    SCRIPT(0, {.action = FAKE_DROP_AFTER}, {.action = FAKE_FORGET});
    assert_int_not_equal(mcomp_txn_commit(txn, 0, &result, &fixture.error), MCOMP_OK);
    assert_int_equal(result.outcome, MCOMP_TXN_UNKNOWN);
    assert_one_span(&fixture.error, 8, 8, MCOMP_MAYBE);
    mcomp_txn_end(txn);
}

/* A node that does not answer to a vote is asked what became of it; when it does not answer to that either, nothing is known. */
static void silence_is_unknown(void **state)
{
    struct mcomp_txn_result result;
    struct mcomp_txn *txn = transfer();
    (void)state;
    wait_until_unprepared();
    SCRIPT(1, {.action = FAKE_IGNORE, .times = 1000});
    fixture_stop_clock(1, 1); /* until the vote is asked for */
    assert_int_equal(mcomp_txn_commit(txn, SHORT_MS, &result, &fixture.error), MCOMP_DEADLINE_EXCEEDED);
    assert_int_equal(result.outcome, MCOMP_TXN_UNKNOWN);
    assert_int_not_equal(fixture.error.node, MCOMP_NO_NODE);
    assert_int_equal(fixture.error.span_count, 2);
    assert_span(&fixture.error, 0, 0, 8, MCOMP_MAYBE);
    assert_span(&fixture.error, 1, K, 8, MCOMP_MAYBE);
    SCRIPT(1, {.action = FAKE_ANSWER});
    wait_until_unprepared(); /* what is left of it is aborted behind the caller's back */
    ASSERT_OK(mcomp_txn_commit(txn, 0, &result, &fixture.error));
    wait_until_unprepared();
    assert_int_equal(peek_word(0), (uint64_t)-2);
    assert_int_equal(peek_word(K), 2);
    mcomp_txn_end(txn);
}

/* A vote that was ignored once is known not to be there, as soon as the node answers to the question. */
static void silence_that_ends_is_certain(void **state)
{
    struct mcomp_txn_result result;
    struct mcomp_txn *txn = transfer();
    (void)state;
    wait_until_unprepared();
    SCRIPT(1, {.action = FAKE_IGNORE});
    ASSERT_OK(mcomp_txn_commit(txn, 0, &result, &fixture.error));
    assert_true(result.attempts > 1); /* each may take too long on a slow machine */
    wait_until_unprepared();
    assert_int_equal(peek_word(K), 2);
    mcomp_txn_attempts(txn, 1);
    SCRIPT(1, {.action = FAKE_IGNORE});
    assert_int_equal(mcomp_txn_commit(txn, 0, &result, &fixture.error), MCOMP_ABORTED);
    assert_int_equal(result.outcome, MCOMP_TXN_CONFLICT);
    assert_non_null(strstr(fixture.error.text, "a request was lost"));
    wait_until_unprepared();
    assert_int_equal(peek_word(K), 2);
    mcomp_txn_end(txn);
}

/* Nothing was sent to a node that is away, so nothing can have been done. */
static void node_that_is_away_is_certain(void **state)
{
    struct mcomp_txn_result result;
    struct mcomp_txn *txn = transfer();
    uint64_t value;
    uint8_t byte;
    (void)state;
    wait_until_unprepared();
    fake_server_drop_all(server(1), true);
    SCRIPT(0, {.action = FAKE_IGNORE});
    fixture_stop_clock(0, 1); /* this read, and no later request, is ignored */
    assert_int_equal(mcomp_read(fixture.grid, 0, &byte, 1, 5, &fixture.error), MCOMP_DEADLINE_EXCEEDED); /* idle for long enough to be looked at */
    fixture_stop_clock(0, 1); /* until the client has tried to send to both nodes */
    assert_int_equal(mcomp_txn_commit(txn, SHORT_MS, &result, &fixture.error), MCOMP_UNAVAILABLE);
    assert_int_equal(result.outcome, MCOMP_TXN_NOT_DONE);
    assert_int_equal(fixture.error.node, 1);
    assert_contains(fixture.error.text, "cannot be reached");
    assert_span(&fixture.error, 0, 0, 8, MCOMP_NOT_DONE);
    assert_int_equal(mcomp_fetch_add(fixture.grid, K, 1, &value, SHORT_MS, &fixture.error), MCOMP_UNAVAILABLE);
    assert_one_span(&fixture.error, K, 8, MCOMP_NOT_DONE);
    fake_server_listen(server(1));
    ASSERT_OK(mcomp_txn_commit(txn, 0, &result, &fixture.error));
    wait_until_unprepared();
    assert_int_equal(peek_word(0), (uint64_t)-2);
    assert_int_equal(peek_word(K), 2);
    mcomp_txn_end(txn);
}

static void refusals_are_told(void **state)
{
    static const enum mcomp_status statuses[] = {MCOMP_INVALID_ARGUMENT, MCOMP_OUT_OF_RANGE, MCOMP_WRONG_NODE, MCOMP_UNIMPLEMENTED};
    struct mcomp_txn_result result;
    struct mcomp_txn *txn = transfer();
    uint64_t value;
    (void)state;
    fixture_slow_down(SLOWLY);
    for (size_t i = 0; i < sizeof statuses / sizeof statuses[0]; i++) {
        wait_until_unprepared();
        SCRIPT(0, {.action = FAKE_STATUS, .status = statuses[i]});
        assert_int_equal(mcomp_txn_commit(txn, 0, &result, &fixture.error), statuses[i]);
        assert_int_equal(result.outcome, MCOMP_TXN_NOT_DONE);
        assert_int_equal(fixture.error.node, 0);
        SCRIPT(0, {.action = FAKE_STATUS, .status = statuses[i]});
        assert_int_equal(mcomp_fetch_add(fixture.grid, 8, 1, &value, 0, &fixture.error), statuses[i]);
        assert_one_span(&fixture.error, 8, 8, MCOMP_NOT_DONE);
    }
    SCRIPT(0, {.action = FAKE_STATUS, .status = MCOMP_RESOURCE_EXHAUSTED, .times = 3});
    ASSERT_OK(mcomp_fetch_add(fixture.grid, 8, 1, &value, 0, &fixture.error));
    wait_until_unprepared();
    assert_int_equal(peek_word(8), 1);
    assert_int_equal(peek_word(K), 1);
    mcomp_txn_end(txn);
}

static void no_session_left(void **state)
{
    uint64_t value;
    (void)state;
    SCRIPT(0, {.action = FAKE_STATUS, .status = MCOMP_RESOURCE_EXHAUSTED, .times = 3});
    ASSERT_OK(mcomp_fetch_add(fixture.grid, 8, 1, &value, 0, &fixture.error));
    SCRIPT(1, {.action = FAKE_STATUS, .status = MCOMP_RESOURCE_EXHAUSTED, .times = 1000000});
    enum mcomp_status status = MCOMP_OK;
    GROWING_TIME_OUT(ms, status == MCOMP_RESOURCE_EXHAUSTED) { /* until the node has said so in time */
        status = mcomp_fetch_add(fixture.grid, K, 1, &value, ms, &fixture.error);
        assert_status_or_timeout(status, MCOMP_RESOURCE_EXHAUSTED);
    }
    assert_int_equal(status, MCOMP_RESOURCE_EXHAUSTED);
    assert_one_span(&fixture.error, K, 8, MCOMP_NOT_DONE);
    SCRIPT(1, {.action = FAKE_STATUS, .status = MCOMP_UNIMPLEMENTED});
    assert_int_equal(mcomp_fetch_add(fixture.grid, K, 1, &value, 0, &fixture.error), MCOMP_UNIMPLEMENTED);
    ASSERT_OK(mcomp_fetch_add(fixture.grid, K, 1, &value, 0, &fixture.error));
}

/* A call that comes while the node is not asked for a session, and whose time is over before that changes, hears why. */
static void no_session_for_now(void **state)
{
    struct mcomp_queue *queue;
    struct record first = {0}, second = {0};
    (void)state;
    ASSERT_OK(mcomp_queue_open(fixture.grid, &queue, &fixture.error));
    SCRIPT(0, {.action = FAKE_STATUS, .status = MCOMP_RESOURCE_EXHAUSTED, .times = 1000000});
    unsigned before = fake_server_requests(server(0));
    ASSERT_OK(mcomp_queue_fetch_add(queue, 8, 1, 0, record_completion, &first, &fixture.error));
    while (fake_server_requests(server(0)) < before + 8) /* the pauses have become long */
        mcomp_queue_run(queue, 1);
    while (second.status != MCOMP_RESOURCE_EXHAUSTED) { /* else it came while the node was being asked */
        unsigned count = second.count;
        mcomp_queue_run(queue, 20);
        ASSERT_OK(mcomp_queue_fetch_add(queue, 8, 1, 1, record_completion, &second, &fixture.error));
        while (second.count == count)
            mcomp_queue_run(queue, -1);
        assert_int_not_equal(second.status, MCOMP_OK);
    }
    assert_int_equal(second.error.node, 0);
    mcomp_queue_close(queue);
}

/* The user has been told by then, and has his memory back: there is nothing that could be sent again. */
static void refused_when_it_is_over(void **state)
{
    static const uint8_t one = 1;
    struct mcomp_queue *queue;
    struct mcomp_txn *txn = transfer();
    struct record record = {0};
    (void)state;
    ASSERT_OK(mcomp_queue_open(fixture.grid, &queue, &fixture.error));
    ASSERT_OK(mcomp_queue_txn(queue, txn, 0, record_completion, &record, &fixture.error));
    run_all(queue);
    settle_all(queue);
    ASSERT_OK(mcomp_txn_compare(txn, 512, &one, 1, &fixture.error));
    fake_server_pause(server(1), true);
    SCRIPT(1, {.action = FAKE_STATUS, .times = 2, .status = MCOMP_UNAVAILABLE}); /* to the question and the decision */
    ASSERT_OK(mcomp_queue_txn(queue, txn, 0, record_completion, &record, &fixture.error));
    run_all(queue);
    assert_int_equal(record.status, MCOMP_ABORTED);
    mcomp_txn_end(txn);
    fake_server_pause(server(1), false);
    settle_all(queue);
    assert_int_equal(peek_word(K), 2);
    mcomp_queue_close(queue);
}

/* What is cancelled after it was sent may yet happen, until the node has said what became of it: then it never will. */
static void cancelled_transactions_are_settled(void **state)
{
    uint8_t data[8] = "written", there[8], none[8] = {0};
    struct mcomp_queue *queue;
    struct mcomp_txn *txn;
    struct record record = {0}, read = {0};
    (void)state;
    ASSERT_OK(mcomp_queue_open(fixture.grid, &queue, &fixture.error));
    ASSERT_OK(mcomp_txn_begin(fixture.grid, &txn, &fixture.error));
    ASSERT_OK(mcomp_txn_write(txn, 0, data, sizeof data, &fixture.error));
    ASSERT_OK(mcomp_queue_txn(queue, txn, 0, record_completion, &record, &fixture.error));
    run_all(queue);
    fake_server_poke(server(0), 0, none, sizeof none);
    assert_int_equal(mcomp_queue_settle(queue, 0), 1);

    SCRIPT(0, {.action = FAKE_IGNORE, .times = 1000000});
    unsigned before = fake_server_requests(server(0));
    ASSERT_OK(mcomp_queue_txn(queue, txn, MCOMP_NO_TIMEOUT, record_completion, &record, &fixture.error));
    ASSERT_OK(mcomp_queue_read(queue, 0, there, sizeof there, MCOMP_NO_TIMEOUT, record_completion, &read, &fixture.error));
    while (fake_server_requests(server(0)) < before + 2)
        mcomp_queue_run(queue, 1);
    mcomp_queue_cancel(queue);
    assert_int_equal(mcomp_queue_pending(queue), 0);
    assert_int_equal(record.count, 2);
    assert_int_equal(record.status, MCOMP_CANCELLED);
    assert_one_span(&record.error, 0, sizeof data, MCOMP_MAYBE);
    assert_int_equal(mcomp_txn_outcome(txn).outcome, MCOMP_TXN_UNKNOWN);
    assert_int_equal(read.count, 1);
    assert_int_equal(read.status, MCOMP_CANCELLED);
    assert_int_equal(mcomp_queue_settle(queue, 10), 0);
    SCRIPT(0, {.action = FAKE_ANSWER});
    settle_all(queue);
    fake_server_peek(server(0), 0, there, sizeof there);
    assert_memory_equal(there, none, sizeof none);

    /* The queue goes on, and its lanes are there again. */
    ASSERT_OK(mcomp_queue_txn(queue, txn, 0, record_completion, &record, &fixture.error));
    run_all(queue);
    assert_int_equal(record.count, 3);
    assert_int_equal(record.status, MCOMP_OK);
    fake_server_peek(server(0), 0, there, sizeof there);
    assert_memory_equal(there, data, sizeof data);
    assert_int_equal(fake_server_sessions(server(0)), 1);
    mcomp_queue_close(queue);
    mcomp_txn_end(txn);
}

/* Long data is sent from the caller's memory, which he may use again as soon as he is told anything. */
static void data_sent_in_part_stays_what_it_was(void **state)
{
    enum { COUNT = 8 };
    struct mcomp_txn *txns[COUNT];
    struct record records[COUNT] = {{0}};
    struct mcomp_queue *queue;
    uint8_t *data = malloc(K), *sent = malloc(K), *there = malloc(K), *none = calloc(1, K);
    (void)state;
    fixture_slow_down(SLOWLY); /* where this process stood still for long, the session would be opened anew first */
    fixture_fill(sent, K, 44);
    memcpy(data, sent, K);
    ASSERT_OK(mcomp_queue_open(fixture.grid, &queue, &fixture.error));
    for (unsigned round = 0; round < 2; round++) { /* with the session open, so that all is sent at once */
        for (size_t i = 0; i < COUNT; i++) {
            if (round == 0)
                ASSERT_OK(mcomp_txn_begin(fixture.grid, &txns[i], &fixture.error));
            mcomp_txn_reset(txns[i]);
            ASSERT_OK(mcomp_txn_write(txns[i], i * MAX_MESSAGE, data + i * MAX_MESSAGE, MAX_MESSAGE, &fixture.error));
            if (round == 1 && i == 0)
                fake_server_pause(server(0), true);
            ASSERT_OK(mcomp_queue_txn(queue, txns[i], MCOMP_NO_TIMEOUT, record_completion, &records[i], &fixture.error));
        }
        if (round == 0)
            run_all(queue);
        fake_server_peek(server(0), 0, there, K);
        assert_memory_equal(there, data, K);
    }
    fake_server_poke(server(0), 0, none, K);
    mcomp_queue_flush(queue);
    mcomp_queue_cancel(queue);
    memset(data, 0xee, K);
    fake_server_pause(server(0), false);
    settle_all(queue);
    fake_server_peek(server(0), 0, there, K);
    for (size_t i = 0; i < COUNT; i++) {
        const uint8_t *piece = there + i * MAX_MESSAGE;
        assert_int_equal(records[i].status, MCOMP_CANCELLED);
        if (records[i].error.spans[0].outcome == MCOMP_NOT_DONE || piece[1] == 0)
            assert_memory_equal(piece, none, MAX_MESSAGE);
        else
            assert_memory_equal(piece, sent + i * MAX_MESSAGE, MAX_MESSAGE);
        mcomp_txn_end(txns[i]);
    }
    assert_int_equal(records[0].error.spans[0].outcome, MCOMP_MAYBE);
    assert_int_equal(records[COUNT - 1].error.spans[0].outcome, MCOMP_NOT_DONE);
    mcomp_queue_close(queue);
    free(data);
    free(sent);
    free(there);
    free(none);
}

/* Answers changed at random: the client may believe one that happens to make sense, but it must end, and never be harmed. */
static void mutated_answers_end(void **state)
{
    struct mcomp_txn *txn = transfer();
    uint64_t value;
    (void)state;
    for (unsigned i = 0; i < 25; i++) {
        SCRIPT(0, {.action = FAKE_MUTATED});
        (void)!mcomp_fetch_add(fixture.grid, 8, 1, &value, SHORT_MS, &fixture.error);
        SCRIPT(1, {.action = FAKE_MUTATED});
        (void)!mcomp_txn_commit(txn, SHORT_MS, NULL, &fixture.error);
    }
    mcomp_txn_end(txn);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        FIXTURE_TEST(lost_words_happen_once),
        FIXTURE_TEST(lost_messages_of_two_nodes),
        FIXTURE_TEST(decisions_that_are_lost_together),
        FIXTURE_TEST(decisions_that_wait_again),
        FIXTURE_TEST(sessions_that_are_lost_are_opened_again),
        FIXTURE_TEST(done_and_forgotten_is_unknown),
        FIXTURE_TEST(silence_is_unknown),
        FIXTURE_TEST(silence_that_ends_is_certain),
        FIXTURE_TEST(node_that_is_away_is_certain),
        FIXTURE_TEST(refusals_are_told),
        FIXTURE_TEST(no_session_left),
        FIXTURE_TEST(no_session_for_now),
        FIXTURE_TEST(refused_when_it_is_over),
        FIXTURE_TEST(cancelled_transactions_are_settled),
        FIXTURE_TEST(data_sent_in_part_stays_what_it_was),
        cmocka_unit_test_setup_teardown(mutated_answers_end, fixture_setup, fixture_teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
