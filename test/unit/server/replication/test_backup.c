/* SPDX-License-Identifier: Apache-2.0 */
/** The backup process, with the test acting as its primary over real sockets. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/clock.h"
#include "copies.pb-c.h"
#include "lib/run_id.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/resync.h"
#include "storage/segment/segment.h"
#include "server/replication/backup.h"
#include "server/replication/backup_compare.h"
#include "net/wire/wire.h"
#include "server/recovery/lost_memory.h"

#define EPOCH 77
#define TIMEOUT_NS UINT64_C(60000000000)

struct env {
    struct config config;
    struct lost_memory lost;
    struct backup backup;
    char grid[64];
};

static void set_up(struct env *env)
{
    char text[512];
    struct err err;
    const struct council_row row = {.entry = 5, .primary_epoch = EPOCH, .side = COUNCIL_HOME};
    snprintf(env->grid, sizeof env->grid, "follower-%u", test_run_id());
    int n = snprintf(text, sizeof text,
                     "grid = \"%s\" segment_size = \"1MiB\" nodes = 1 copies = 2 state = \"/nonexistent\"\n"
                     "node 0 { address = \"127.0.0.1:1\" second_address = \"127.0.0.1:2\" }\n",
                     env->grid);
    assert_int_equal(setenv(CONFIG_FEW_NODES, "1", 1), 0);
    if (config_parse(&env->config, "test.cfg", text, (size_t)n, stderr, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    env->lost = (struct lost_memory){.config = &env->config};
    env->backup = (struct backup){
        .config = &env->config, .lost = &env->lost, .side = COUNCIL_SECOND, .loop = ev_loop_new(EVFLAG_AUTO)};
    backup_open(&env->backup);
    if (backup_follow(&env->backup, &row, false, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
}

static void tear_down(struct env *env)
{
    struct err err;
    backup_close(&env->backup);
    ev_loop_destroy(env->backup.loop);
    assert_int_equal(segment_remove(env->grid, SEGMENT_SECOND, &err), MCOMP_OK);
    config_free(&env->config);
}

static int connect_to_backup(struct env *env)
{
    int end[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, end), 0);
    struct channel channel = channel_plain(end[1]);
    assert_null(backup_serve(&env->backup, &channel));
    return end[0];
}

/** Sends `records` and returns the response's status, or UINT32_MAX if the connection was closed. */
static uint32_t send_records(struct env *env, int fd, Mcomp__Copies__V1__Records *records)
{
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    uint8_t bytes[4096];
    size_t header;
    uint64_t body, end_ns = clock_mono_ns() + TIMEOUT_NS;
    request.id = 9;
    request.op_case = MCOMP__COPIES__V1__REQUEST__OP_RECORDS;
    request.records = records;
    (void)send(fd, bytes, (size_t)(wire_put_message(bytes, &request.base) - bytes), MSG_NOSIGNAL);
    ssize_t n;
    do {
        ev_run(env->backup.loop, EVRUN_NOWAIT);
        n = recv(fd, bytes, sizeof bytes, 0);
        assert_true(clock_mono_ns() < end_ns);
    } while (n < 0 && errno == EAGAIN);
    if (n <= 0)
        return UINT32_MAX;
    assert_int_equal(wire_frame_peek(bytes, (size_t)n, sizeof bytes, &header, &body), WIRE_FRAME_WHOLE);
    Mcomp__Copies__V1__Response *response = mcomp__copies__v1__response__unpack(NULL, body, bytes + header);
    assert_non_null(response);
    uint32_t status = response->status;
    mcomp__copies__v1__response__free_unpacked(response, NULL);
    return status;
}

static uint32_t send_handshake(struct env *env, int fd)
{
    Mcomp__Copies__V1__Records records = MCOMP__COPIES__V1__RECORDS__INIT;
    Mcomp__Copies__V1__Sender sender = MCOMP__COPIES__V1__SENDER__INIT;
    sender.grid = env->grid;
    sender.nodes = 1;
    sender.segment_size = env->config.segment_size;
    sender.row = 5;
    sender.second = env->backup.side == COUNCIL_HOME;
    records.sender = &sender;
    records.reign = EPOCH;
    return send_records(env, fd, &records);
}

static uint32_t start_resync(struct env *env, int fd, uint64_t first)
{
    Mcomp__Copies__V1__Records records = MCOMP__COPIES__V1__RECORDS__INIT;
    records.reign = EPOCH;
    records.first = first;
    records.anew = true;
    return send_records(env, fd, &records);
}

static void assert_position(const struct env *env, uint64_t position)
{
    uint64_t reign;
    assert_int_equal(segment_applied_position(env->backup.segment, &reign), position);
    assert_int_equal(reign, EPOCH);
}

/** The network may delay old records for a minute, while the primary reconnects and resyncs the copy. */
static void records_from_old_connection_are_rejected(void **state)
{
    struct env env;
    (void)state;
    set_up(&env);
    int earlier = connect_to_backup(&env), later = connect_to_backup(&env);
    assert_int_equal(send_handshake(&env, earlier), MCOMP__V1__STATUS__STATUS_OK);
    assert_int_equal(start_resync(&env, earlier, 0), MCOMP__V1__STATUS__STATUS_OK);
    assert_position(&env, 0);
    assert_int_equal(send_handshake(&env, later), MCOMP__V1__STATUS__STATUS_OK);
    assert_int_equal(start_resync(&env, later, 4096), MCOMP__V1__STATUS__STATUS_OK);
    assert_position(&env, 4096);
    assert_int_not_equal(start_resync(&env, earlier, 0), MCOMP__V1__STATUS__STATUS_OK);
    assert_position(&env, 4096);
    assert_int_equal(start_resync(&env, later, 8192), MCOMP__V1__STATUS__STATUS_OK);
    assert_position(&env, 8192);
    close(earlier);
    close(later);
    tear_down(&env);
}

/** Records are rejected without a handshake, or if the handshake does not match the council's table. */
static void only_current_primary_may_send_records(void **state)
{
    struct env env;
    (void)state;
    set_up(&env);
    int fd = connect_to_backup(&env);
    assert_int_not_equal(start_resync(&env, fd, 0), MCOMP__V1__STATUS__STATUS_OK);
    env.backup.row.primary_epoch = EPOCH + 1;
    assert_int_not_equal(send_handshake(&env, fd), MCOMP__V1__STATUS__STATUS_OK);
    env.backup.row = (struct council_row){.entry = 4, .primary_epoch = EPOCH}; /* the primary has seen a newer row */
    assert_int_not_equal(send_handshake(&env, fd), MCOMP__V1__STATUS__STATUS_OK);
    assert_int_not_equal(start_resync(&env, fd, 0), MCOMP__V1__STATUS__STATUS_OK);
    env.backup.row.entry = 5;
    assert_int_equal(send_handshake(&env, fd), MCOMP__V1__STATUS__STATUS_OK);
    env.backup.row = (struct council_row){.entry = 6, .primary_epoch = EPOCH + 1}; /* the primary has been replaced */
    assert_int_not_equal(start_resync(&env, fd, 0), MCOMP__V1__STATUS__STATUS_OK);
    close(fd);
    tear_down(&env);
}

/** A record that stores one word at the start of the data. */
struct word_record {
    uint32_t bytes, range_count;
    uint64_t offset, length, word;
};

/** Returns the checksum that stripe 0 has while it starts with `word`. */
static Mcomp__Copies__V1__Checksum checksum_for_word(struct segment *segment, uint64_t word, uint64_t offset)
{
    static struct checksum_key words;
    Mcomp__Copies__V1__Checksum checksum = MCOMP__COPIES__V1__CHECKSUM__INIT;
    memcpy(segment->bytes, &word, sizeof word);
    const struct stripe_checksum sum = stripe_compute_data_checksum(segment, 0, 42, &words);
    memset(segment->bytes, 0, sizeof word);
    checksum.offset = offset;
    checksum.key = sum.key;
    checksum.low = sum.sum[0];
    checksum.high = sum.sum[1];
    return checksum;
}

/** Applies records that store the words 1 and 2, with one checksum. Returns the number of mismatches, or -1 if the
 *  message is refused. */
static int apply_with_checksum(struct segment *segment, Mcomp__Copies__V1__Checksum checksum)
{
    const uint64_t data = (uint64_t)(segment->bytes - segment->object.base);
    struct word_record records[] = {{sizeof *records, 1, data, 8, 1}, {sizeof *records, 1, data, 8, 2}};
    Mcomp__Copies__V1__Records message = MCOMP__COPIES__V1__RECORDS__INIT;
    Mcomp__Copies__V1__Checksum *checksums[] = {&checksum};
    struct backup_mismatches mismatches = {0};
    struct err err;
    segment_follow_in_sync(segment, EPOCH);
    message.reign = EPOCH;
    message.records = (ProtobufCBinaryData){sizeof records, (uint8_t *)records};
    message.n_checksums = 1;
    message.checksums = checksums;
    if (backup_apply_and_compare(segment, &message, &mismatches, &err) != MCOMP_OK)
        return -1;
    assert_memory_equal(segment->bytes, &records[1].word, 8);
    assert_false(segment_is_resyncing(segment));
    return (int)mismatches.count;
}

static void checksum_is_compared_at_its_offset(void **state UNUSED)
{
    static struct env env;
    set_up(&env);
    struct segment *segment = env.backup.segment;
    for (uint64_t applied = 0; applied <= 2; applied++)
        for (uint64_t word = 0; word <= 2; word++)
            assert_int_equal(
                apply_with_checksum(segment, checksum_for_word(segment, word, applied * sizeof(struct word_record))),
                word != applied);
    const uint64_t bad_offsets[] = {4, 8, 3 * sizeof(struct word_record)};
    for (size_t i = 0; i < sizeof bad_offsets / sizeof *bad_offsets; i++)
        assert_int_equal(apply_with_checksum(segment, checksum_for_word(segment, 0, bad_offsets[i])), -1);
    Mcomp__Copies__V1__Checksum beyond = checksum_for_word(segment, 0, 0);
    beyond.stripe = segment_stripe_count(segment);
    assert_int_equal(apply_with_checksum(segment, beyond), -1);
    tear_down(&env);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(records_from_old_connection_are_rejected),
                                       cmocka_unit_test(only_current_primary_may_send_records),
                                       cmocka_unit_test(checksum_is_compared_at_its_offset)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
