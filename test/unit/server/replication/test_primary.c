/* SPDX-License-Identifier: Apache-2.0 */
/** A primary with a fake backup and a mock council: when replies wait, what they wait for, and when they must not be
 *  sent. */
#include "follower.h"

#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>

#include "base/clock.h"
#include "base/log.h"
#include "backup_peer.h"
#include "lease_clock.h"
#include "storage/segment/internal.h"
#include "server/request/feed.h"
#include "server/replication/primary.h"
#include "server/replication/record_sender.h"

#define WRITES (UNDER_TSAN || UNDER_ASAN ? 200u : 5000u) /* maximum number of writes between two events */
#define WAIT_S 60u                                       /* generous, because the machine may be busy */

struct env {
    struct follower follower;
    struct config config;
    struct config_node node[3];
    struct peer peer;
    struct feed *feed;
    struct primary *primary;
    struct council_row row;
    sem_t event; /* posted on each confirmation and each proposal */
    _Atomic enum council_kind wish;
    _Atomic uint64_t seen; /* the council entry that the proposal is based on */
};

static void confirmed_cb(void *arg)
{
    struct env *env = arg;
    sem_post(&env->event);
}

static void proposal_cb(void *arg, enum council_kind wish, uint64_t seen)
{
    struct env *env = arg;
    atomic_store(&env->seen, seen);
    atomic_store(&env->wish, wish);
    sem_post(&env->event);
}

/** Waits for an event, but at most 1 ms, so that callers can also poll. */
static void wait_for_event(struct env *env)
{
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_nsec += 1000000;
    until.tv_sec += until.tv_nsec / 1000000000;
    until.tv_nsec %= 1000000000;
    (void)sem_timedwait(&env->event, &until);
}

/** If true, health checks count the peer as responsive until its response is in the primary's socket, however long it
 *  is descheduled. */
static _Atomic bool ignore_peer_delay;

uint64_t __real_record_sender_last_progress_ns(const struct record_sender *sender);
uint64_t __wrap_record_sender_last_progress_ns(const struct record_sender *sender);

uint64_t __wrap_record_sender_last_progress_ns(const struct record_sender *sender)
{
    int unread = 0; /* poll() would not report a response that is shorter than the socket's SO_RCVLOWAT */
    (void)ioctl(dialler_stream(&sender->dialler, sender->node)->channel.fd, FIONREAD, &unread);
    return atomic_load(&ignore_peer_delay) && unread == 0 ? clock_mono_ns()
                                                          : __real_record_sender_last_progress_ns(sender);
}

/* ---- mock council ---- */

static void set_row(struct env *env, bool has_backup)
{
    env->row.entry++;
    env->row.has_backup = has_backup;
    primary_set_row(env->primary, &env->row);
}

/** Waits until the condition has been true once. It may be false again on return. */
#define WAIT_FOR(condition)                                                  \
    do {                                                                     \
        uint64_t until_ns = clock_mono_ns() + WAIT_S * UINT64_C(1000000000); \
        while (!(condition)) {                                               \
            if (clock_mono_ns() >= until_ns)                                 \
                fail_msg("timed out waiting for %s", #condition);            \
            wait_for_event(env);                                             \
        }                                                                    \
    } while (0)

static void expect_proposal(struct env *env, enum council_kind wish)
{
    WAIT_FOR(atomic_load(&env->wish) == wish && atomic_load(&env->seen) == env->row.entry);
}

/* ---- setup and teardown ---- */

static int setup(void **state)
{
    struct env *env = calloc(1, sizeof *env);
    struct follower *follower = &env->follower;
    struct err err;
    if (fixture_setup_open((void **)&follower->fixture) != 0)
        return -1;
    follower->options = follower->fixture->options;
    follower->options.second = follower->options.copies = follower->options.follow = true;
    follower->options.redo_bytes = changes_record_max(FIXTURE_REDO_BYTES);
    if (segment_open(&follower->copy, &follower->options, &err) != MCOMP_OK)
        return -1;
    peer_open(&env->peer, follower->copy);
    snprintf(env->config.grid, sizeof env->config.grid, "%s", follower->fixture->grid);
    env->config.nodes = 3;
    env->config.node = env->node;
    env->config.segment_size = FIXTURE_BYTES;
    env->config.server.max_message = FIXTURE_REDO_BYTES;
    env->config.copies = 2;
    struct config_endpoint here = {.host = "127.0.0.1", .port = env->peer.port};
    snprintf(here.text, sizeof here.text, "127.0.0.1:%u", here.port);
    env->node[1].second_address = here;
    env->row = (struct council_row){.entry = 5, .primary_epoch = FOLLOWER_EPOCH, .side = COUNCIL_HOME};
    sem_init(&env->event, 0, 0);
    atomic_store(&ignore_peer_delay, false);
    *state = env;
    return 0;
}

static void open_primary(struct env *env, const struct council_row *row)
{
    struct err err;
    struct segment *segment = env->follower.fixture->segment;
    const struct feed_options feed = {
        .config = &env->config, .segment = segment, .confirmed = confirmed_cb, .arg = env};
    assert_int_equal(feed_open(&env->feed, &feed, &err), MCOMP_OK);
    const struct primary_options options = {.config = &env->config,
                                            .node = 1,
                                            .side = COUNCIL_HOME,
                                            .row = *row,
                                            .segment = segment,
                                            .feed = env->feed,
                                            .propose = proposal_cb,
                                            .arg = env};
    assert_int_equal(primary_open(&env->primary, &options, &err), MCOMP_OK);
    assert_int_equal(primary_start(env->primary, &err), MCOMP_OK);
}

static void close_primary(struct env *env)
{
    primary_free(env->primary);
    feed_close(env->feed);
}

static void stop_primary(struct env *env)
{
    feed_begin_stop(env->feed);
    primary_begin_stop(env->primary);
    primary_stop(env->primary);
}

static int teardown(void **state)
{
    struct env *env = *state;
    struct fixture *fixture = env->follower.fixture;
    struct err err;
    peer_resume(&env->peer);
    stop_primary(env);
    close_primary(env);
    peer_close(&env->peer);
    sem_destroy(&env->event);
    segment_close(env->follower.copy);
    free(env);
    return segment_remove(fixture->grid, fixture->options.node | SEGMENT_SECOND, &err) |
           fixture_teardown((void **)&fixture);
}

/** Starts the primary and the peer, and waits until the peer is the backup. */
static void start_paired(struct env *env)
{
    peer_start(&env->peer);
    open_primary(env, &env->row);
    expect_proposal(env, COUNCIL_BACKUP);
    set_row(env, true);
    assert_int_equal(primary_mode(env->primary), PARTNER_PAIRED);
}

static struct feed_ticket request_confirmation(struct env *env, bool spins)
{
    return feed_request(env->feed, feed_position(env->feed), spins);
}

static bool is_confirmed(struct env *env)
{
    struct feed_ticket ticket = request_confirmation(env, false);
    return feed_has_confirmed(env->feed, &ticket);
}

static void write_word(struct env *env, uint64_t word)
{
    DONE(segment_write(env->follower.fixture->segment, 0, 8 * (word % 1000), sizeof word, &word, true));
}

static void assert_copies_equal(struct env *env)
{
    struct follower *follower = &env->follower;
    uint64_t reign;
    assert_true(feed_wait(env->feed));
    peer_stop(&env->peer);
    follower->applied = segment_applied_position(follower->copy, &reign);
    follower->was_corrupted = true; /* unused bytes may differ */
    follower_assert_equal(follower);
    assert_false(segment_is_resyncing(follower->copy));
}

/* ---- tests ---- */

static void lone_primary_neither_waits_nor_records(void **state)
{
    struct env *env = *state;
    struct segment *segment = env->follower.fixture->segment;
    open_primary(env, &env->row);
    for (uint64_t i = 0; i < 1000; i++) {
        write_word(env, i);
        assert_true(is_confirmed(env));
        assert_true(feed_wait(env->feed));
    }
    assert_int_equal(segment_changes_end(segment), 0);
    assert_int_equal(primary_mode(env->primary), PARTNER_ALONE);
    assert_int_equal(atomic_load(&env->wish), COUNCIL_NOTHING);
    assert_int_equal(segment->header->needs & LAYOUT_NEEDS_COPY, 0);
}

static void resync_waits_for_council_row(void **state)
{
    struct env *env = *state;
    const struct council_row none = {0};
    peer_start(&env->peer);
    open_primary(env, &none);
    assert_true(is_confirmed(env));
    primary_set_row(env->primary, &env->row);
    expect_proposal(env, COUNCIL_BACKUP);
    assert_false(atomic_load(&env->peer.saw_no_epoch));
    assert_false(feed_is_deposed(env->feed));
}

static void peer_becomes_backup_once_in_sync(void **state)
{
    struct env *env = *state;
    for (uint64_t i = 0; i < 1000; i++)
        write_word(env, i * 77);
    start_paired(env);
    assert_true(env->follower.fixture->segment->header->needs & LAYOUT_NEEDS_COPY);
    assert_int_equal(atomic_load(&env->peer.reign), FOLLOWER_EPOCH);
    assert_int_equal(atomic_load(&env->peer.row), 5);
    assert_false(atomic_load(&env->peer.second));
    write_word(env, 5);
    assert_true(feed_wait(env->feed));
    assert_copies_equal(env);
}

/* Polls for confirmations as an I/O thread does, instead of relying on the replication thread. */
static void caller_can_poll_for_confirmation(void **state)
{
    struct env *env = *state;
    start_paired(env);
    for (uint64_t i = 0; i < 3000; i++) {
        write_word(env, i);
        struct feed_ticket ticket = request_confirmation(env, true);
        while (!feed_has_confirmed(env->feed, &ticket))
            primary_poll_acks(env->primary);
    }
    /* The caller may stop polling at any time; the replication thread then takes over. */
    for (uint64_t i = 0; i < 300; i++) {
        write_word(env, i);
        struct feed_ticket ticket = request_confirmation(env, true);
        for (uint64_t polls = 0; polls < i % 3; polls++)
            primary_poll_acks(env->primary);
        primary_stop_polling(env->primary);
        WAIT_FOR(feed_has_confirmed(env->feed, &ticket));
    }
    /* The connection is lost during polling. */
    uint32_t connections = atomic_load(&env->peer.connections);
    atomic_store(&env->peer.paused, true);
    write_word(env, 1);
    struct feed_ticket ticket = request_confirmation(env, true);
    WAIT_FOR(atomic_load(&env->peer.stalls) > 0);
    atomic_store(&env->peer.disconnect, true);
    peer_resume(&env->peer);
    while (atomic_load(&env->peer.connections) == connections || !feed_has_confirmed(env->feed, &ticket))
        primary_poll_acks(env->primary);
    write_word(env, 2);
    ticket = request_confirmation(env, true);
    while (!feed_has_confirmed(env->feed, &ticket))
        primary_poll_acks(env->primary);
    assert_copies_equal(env);
}

/* The I/O thread may never poll if its clients have left. The backup must not appear unresponsive because of that. */
static void confirmation_arrives_without_polling(void **state)
{
    struct env *env = *state;
    atomic_store(&ignore_peer_delay, true);
    start_paired(env);
    for (uint64_t i = 0; i < 10; i++) {
        wait_for_event(env); /* usually lets the replication thread fall asleep; otherwise it polls anyway */
        write_word(env, i);
        struct feed_ticket ticket = request_confirmation(env, true);
        WAIT_FOR(feed_has_confirmed(env->feed, &ticket));
    }
    assert_int_equal(atomic_load(&env->wish), COUNCIL_BACKUP);
    assert_copies_equal(env);
}

/* Replies wait for the backup as soon as it is proposed, before the council's decision is known. */
static void replies_wait_once_backup_is_proposed(void **state)
{
    struct env *env = *state;
    peer_start(&env->peer);
    open_primary(env, &env->row);
    expect_proposal(env, COUNCIL_BACKUP);
    uint32_t connections = atomic_load(&env->peer.connections); /* more than 1 if a handshake timed out */
    atomic_store(&env->peer.paused, true);
    struct feed_ticket ticket = request_confirmation(env, false);
    WAIT_FOR(atomic_load(&env->peer.stalls) > 0);
    assert_false(feed_has_confirmed(env->feed, &ticket));
    atomic_store(&env->peer.disconnect, true);
    peer_resume(&env->peer);
    WAIT_FOR(atomic_load(&env->peer.connections) > connections);
    assert_int_equal(primary_mode(env->primary), PARTNER_HOLDING);
    WAIT_FOR(feed_has_confirmed(env->feed, &ticket));
    assert_int_equal(atomic_load(&env->peer.resyncs), 1); /* replication resumed without a resync */
}

static void unresponsive_backup_is_removed_and_replies_resume(void **state)
{
    struct env *env = *state;
    start_paired(env);
    atomic_store(&env->peer.paused, true);
    write_word(env, 1);
    struct feed_ticket ticket = request_confirmation(env, false);
    assert_false(feed_has_confirmed(env->feed, &ticket));
    expect_proposal(env, COUNCIL_OUT);
    assert_false(feed_has_confirmed(env->feed, &ticket));
    set_row(env, false);
    assert_true(feed_has_confirmed(env->feed, &ticket)); /* immediately */
    assert_true(feed_wait(env->feed));
    WAIT_FOR(!env->follower.fixture->segment->changes);
    peer_resume(&env->peer);
    expect_proposal(env, COUNCIL_BACKUP); /* the backup is resynced */
    assert_int_equal(atomic_load(&env->peer.resyncs), 2);
    set_row(env, true);
    assert_copies_equal(env);
}

/* The backup completes every handshake, so it looks healthy after each reconnect. */
static void backup_out_of_memory_is_removed(void **state)
{
    struct env *env = *state;
    start_paired(env);
    atomic_store(&env->peer.out_of_memory, true);
    write_word(env, 1);
    struct feed_ticket ticket = request_confirmation(env, false);
    expect_proposal(env, COUNCIL_OUT);
    assert_false(feed_has_confirmed(env->feed, &ticket));
    set_row(env, false);
    assert_true(feed_has_confirmed(env->feed, &ticket));
    WAIT_FOR(!env->follower.fixture->segment->changes);
    atomic_store(&env->peer.out_of_memory, false);
    expect_proposal(env, COUNCIL_BACKUP);
    set_row(env, true);
    assert_copies_equal(env);
}

static void recovered_backup_is_kept(void **state)
{
    struct env *env = *state;
    start_paired(env);
    atomic_store(&env->peer.paused, true);
    struct feed_ticket ticket = request_confirmation(env, false);
    expect_proposal(env, COUNCIL_OUT);
    peer_resume(&env->peer);
    expect_proposal(env, COUNCIL_NOTHING);
    WAIT_FOR(feed_has_confirmed(env->feed, &ticket));
    assert_copies_equal(env);
}

static void *wait_for_confirmation(void *arg)
{
    struct env *env = arg;
    return feed_wait(env->feed) ? env : NULL;
}

static void replaced_primary_never_sends_pending_replies(void **state)
{
    struct env *env = *state;
    const struct council_row other = {.entry = 99, .primary_epoch = 8, .side = COUNCIL_SECOND},
                             again = {.entry = 100, .primary_epoch = FOLLOWER_EPOCH};
    pthread_t thread;
    void *confirmed;
    start_paired(env);
    uint32_t ended = atomic_load(&env->peer.ended);
    atomic_store(&env->peer.paused, true);
    write_word(env, 1);
    struct feed_ticket ticket = request_confirmation(env, false);
    assert_int_equal(pthread_create(&thread, NULL, wait_for_confirmation, env), 0);
    primary_set_row(env->primary, &other);
    pthread_join(thread, &confirmed);
    assert_null(confirmed);
    assert_true(feed_is_deposed(env->feed));
    peer_resume(&env->peer); /* the backup's confirmation arrives too late */
    primary_set_row(env->primary, &again);
    WAIT_FOR(atomic_load(&env->peer.ended) > ended);
    assert_false(feed_has_confirmed(env->feed, &ticket));
    assert_false(is_confirmed(env));
}

/* Writes until the ring is full. The primary must then give up the resync. */
static void stalled_resync_does_not_block_writers(void **state)
{
    struct env *env = *state;
    static uint8_t bytes[FIXTURE_REDO_BYTES];
    atomic_store(&env->peer.pause_on_resync, true);
    peer_start(&env->peer);
    open_primary(env, &env->row);
    WAIT_FOR(primary_mode(env->primary) == PARTNER_RESYNCING);
    /* writes are recorded only after the resync thread has reached their stripe */
    while (primary_mode(env->primary) == PARTNER_RESYNCING)
        DONE(segment_write(env->follower.fixture->segment, 0, 0, sizeof bytes, bytes, true));
    assert_int_equal(primary_mode(env->primary), PARTNER_ALONE);
    assert_int_equal(atomic_load(&env->wish), COUNCIL_NOTHING);
    atomic_store(&env->peer.pause_on_resync, false);
    peer_resume(&env->peer);
    expect_proposal(env, COUNCIL_BACKUP);
    set_row(env, true);
    assert_copies_equal(env);
}

/* After an orderly switchover, both copies are equal and record positions start at 0. */
static void epoch_can_start_with_backup_in_sync(void **state)
{
    struct env *env = *state;
    start_paired(env);
    for (uint64_t i = 0; i < 5000; i++)
        write_word(env, i * 3);
    assert_true(feed_wait(env->feed));
    stop_primary(env);
    assert_true(primary_partner_is_identical(env->primary));
    close_primary(env);
    peer_stop(&env->peer);
    fixture_close(env->follower.fixture);
    env->follower.fixture->options.copies = true;
    fixture_open(env->follower.fixture);
    segment_follow_in_sync(env->follower.copy, FOLLOWER_EPOCH);
    peer_start(&env->peer);
    open_primary(env, &env->row);
    assert_int_equal(primary_mode(env->primary), PARTNER_PAIRED);
    for (uint64_t i = 0; i < 5000; i++)
        write_word(env, i * 7);
    assert_true(feed_wait(env->feed));
    assert_int_equal(atomic_load(&env->peer.resyncs), 1);
    assert_copies_equal(env);
}

static void unconfirmed_change_is_detected(void **state)
{
    struct env *env = *state;
    start_paired(env);
    write_word(env, 1);
    assert_true(feed_wait(env->feed));
    stop_primary(env);
    assert_true(primary_partner_is_identical(env->primary));
    write_word(env, 2);
    assert_false(primary_partner_is_identical(env->primary));
}

struct writer {
    struct env *env;
    uint32_t number;
    _Atomic bool stop;
    _Atomic uint64_t written;
};

static void *writer_main(void *arg)
{
    struct writer *writer = arg;
    uint64_t random = writer->number + 1, word;
    static uint8_t bytes[3000];
    for (; !atomic_load(&writer->stop); writer->written++) {
        word = fixture_random(&random);
        DONE(segment_write(writer->env->follower.fixture->segment, writer->number,
                           word % (FIXTURE_BYTES - sizeof bytes), word % sizeof bytes, bytes, true));
        if (writer->written % 16 == 0)
            MC_ASSERT(feed_wait(writer->env->feed));
    }
    return NULL;
}

static void copies_match_despite_random_disconnects(void **state)
{
    struct env *env = *state;
    struct writer writer[2] = {{.env = env}, {.env = env, .number = 1}};
    pthread_t thread[2];
    uint64_t random = 9;
    peer_start(&env->peer);
    open_primary(env, &env->row);
    for (uint32_t i = 0; i < 2; i++)
        assert_int_equal(pthread_create(&thread[i], NULL, writer_main, &writer[i]), 0);
    for (uint32_t round = 0; round < fixture_rounds(40); round++) {
        uint64_t until = atomic_load(&writer[0].written) + fixture_random(&random) % WRITES;
        WAIT_FOR(atomic_load(&writer[0].written) >= until);
        atomic_store(&env->peer.disconnect, fixture_random(&random) % 2);
        if (atomic_load(&env->wish) == COUNCIL_BACKUP && atomic_load(&env->seen) == env->row.entry &&
            !env->row.has_backup)
            set_row(env, true);
        else if (env->row.has_backup && fixture_random(&random) % 4 == 0)
            set_row(env, false);
    }
    if (!env->row.has_backup) {
        expect_proposal(env, COUNCIL_BACKUP);
        set_row(env, true);
    }
    for (uint32_t i = 0; i < 2; i++) {
        atomic_store(&writer[i].stop, true);
        pthread_join(thread[i], NULL);
    }
    print_message("%lu writes, %u connections, filled %u times\n",
                  (unsigned long)(atomic_load(&writer[0].written) + atomic_load(&writer[1].written)),
                  atomic_load(&env->peer.connections), atomic_load(&env->peer.resyncs));
    assert_copies_equal(env);
}

static bool has_lease(const struct env *env)
{
    return feed_lease_covers(env->feed, 0);
}

static void start_with_leases(struct env *env)
{
    env->config.read_lease = true;
    start_paired(env);
    assert_true(feed_wait(env->feed));
}

static void lease_counts_from_the_request(void **state)
{
    struct env *env = *state;
    start_with_leases(env);
    assert_true(has_lease(env));
    lease_clock_ns += READ_LEASE_NS;
    assert_false(has_lease(env));

    atomic_store(&env->peer.paused, true);
    const struct feed_ticket ticket = request_confirmation(env, false);
    WAIT_FOR(atomic_load(&env->peer.stalls) > 0);
    lease_clock_ns += READ_LEASE_NS - 1;
    assert_false(has_lease(env));
    peer_resume(&env->peer);
    WAIT_FOR(feed_has_confirmed(env->feed, &ticket));
    assert_true(has_lease(env));
    lease_clock_ns += 1;
    assert_false(has_lease(env));
}

static void lease_ends_with_the_connection(void **state)
{
    struct env *env = *state;
    start_with_leases(env);
    assert_true(has_lease(env));
    atomic_store(&env->peer.paused, true);
    atomic_store(&env->peer.disconnect, true);
    WAIT_FOR(!primary_gets_leases(env->primary));
    assert_false(has_lease(env));
}

static void older_backup_grants_no_lease(void **state)
{
    struct env *env = *state;
    env->peer.lacks_leases = true;
    start_with_leases(env);
    assert_false(has_lease(env));
    assert_false(primary_gets_leases(env->primary));
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(lone_primary_neither_waits_nor_records),
        TEST(resync_waits_for_council_row),
        TEST(peer_becomes_backup_once_in_sync),
        TEST(caller_can_poll_for_confirmation),
        TEST(confirmation_arrives_without_polling),
        TEST(replies_wait_once_backup_is_proposed),
        TEST(unresponsive_backup_is_removed_and_replies_resume),
        TEST(backup_out_of_memory_is_removed),
        TEST(recovered_backup_is_kept),
        TEST(replaced_primary_never_sends_pending_replies),
        TEST(stalled_resync_does_not_block_writers),
        TEST(epoch_can_start_with_backup_in_sync),
        TEST(unconfirmed_change_is_detected),
        TEST(lease_counts_from_the_request),
        TEST(lease_ends_with_the_connection),
        TEST(older_backup_grants_no_lease),
        TEST(copies_match_despite_random_disconnects),
    };
    return cmocka_run_group_tests_name("server-partner", tests, NULL, NULL);
}
