/* SPDX-License-Identifier: Apache-2.0 */
/** Sends the same random requests to two nodes. One tries the fast paths first, and the other uses only execute().
 *  Replies and memory must be equal. Since the paths share their checks, must_be_denied() also models the rules. */
#include "fixture.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/le.h"
#include "base/log.h"
#include "net/wire/plain.h"
#include "server/request/admission.h"
#include "server/structures/dict_fast_path.h"
#include "server/structures/job_fast_path.h"
#include "server/structures/job_queue.h"
#include "storage/segment/stripe_stamp.h"

#define SEED UINT64_C(0x9e3779b97f4a7c15)
#define ROUNDS 10u
#define BATCHES 300u /* Per round. A restore closes the gate for the last tenth. */
#define BATCH 8u
#define FRAME_BYTES 512u
#define REPLIES_BYTES (64u << 10)
#define VALUE_BYTES_MAX 160u
#define SLOTS 8u /* The directory entries that raw requests access. The first is protected. */
#define AREA_BYTES (UINT64_C(1536) << 10)
#define REGION_BYTES (AREA_BYTES / PATHS)
#define SEGMENT_BYTES (UINT64_C(5) << 20)

enum path { RAW, DICTIONARY, JOBS, PATHS };
enum area { OWN, SHARED, OTHER, DIRECTORY, AREAS }; /* Each but the last has one region for each path. */
enum user { NO_TLS, ADMIN, BY_RANGE, BY_NAME, USERS };

static const char *const user_names[USERS] = {"no-tls", "admin", "ranges", "names"};
static const char settings[] = "grid = g segment_size = 5MiB nodes = 1 node 0 { address = a:1 } security { }\n"
                               "user ranges { read = \"0..3MiB,4608KiB..5MiB\" write = \"0..1536KiB,3MiB..5MiB\" }\n"
                               "user names { names = \"own\" read_names = \"shared\" quota = all }\n";

/** A request, before it is encoded for one node. */
struct call {
    enum path path;
    enum area area;
    bool writes;
    enum user session; /* Whose session a step uses. */
    uint64_t sequence, random;
};

struct test_node {
    struct stats stats;
    struct fixture *fixture;
    struct node node;
    struct arena arena;
    struct executor executor;
    struct traffic traffic;
    struct caller callers[USERS];
    struct lane_id sessions[USERS];
    struct restore_gate_claim claim;
    uint8_t replies[REPLIES_BYTES];
};

static struct test_node fast, general;
static struct config config;
static struct name_table *names;
static enum path directory_path; /* The kind of structure that reaches into the directory. */
static uint64_t random_state, now_ms;
static struct wire_job leases[AREAS]; /* The job that was last taken from each queue. */
static struct coverage {
    unsigned fast[USERS][PATHS][2]; /* Indexed last by call.writes. */
    unsigned denied[PATHS][AREAS], restoring[PATHS];
} seen;

/* ---- mocks: a clock that advances only between batches, and a fixed name table ---- */

int __wrap_clock_gettime(clockid_t clock, struct timespec *now);
int __wrap_clock_gettime(clockid_t clock UNUSED, struct timespec *now)
{
    *now = (struct timespec){(time_t)(1800000000 + now_ms / 1000), (long)(now_ms % 1000 * 1000000)};
    return 0;
}

__typeof__(name_fetcher_get_table) __wrap_name_fetcher_get_table;
const struct name_table *__wrap_name_fetcher_get_table(const struct name_fetcher *fetcher UNUSED)
{
    return names;
}

__typeof__(name_fetcher_get_result) __wrap_name_fetcher_get_result;
enum mcomp_status __wrap_name_fetcher_get_result(struct name_fetcher *fetcher UNUSED, uint64_t fetch UNUSED,
                                                 enum name_fetch_purpose purpose UNUSED, struct err *err UNUSED)
{
    return MCOMP_OK;
}

/* ---- the nodes ---- */

static struct wire_part part_of(enum area area, enum path path)
{
    if (area == DIRECTORY)
        return (struct wire_part){SEGMENT_BYTES - REGION_BYTES, REGION_BYTES - STRIPE_BYTES, 100};
    return (struct wire_part){area * AREA_BYTES + path * REGION_BYTES, REGION_BYTES, (unsigned)area * PATHS + path};
}

static void create_structure(const struct test_node *test, enum area area, enum path path)
{
    const struct wire_part part = part_of(area, path);
    const struct structure_ref structure = {part.address, part.length, part.id,
                                            path == JOBS ? DICTIONARY_QUEUE : DICTIONARY_PLAIN};
    const struct dict_options options = {.parts = 1};
    struct err err;
    DONE(dictionary_create(&test->executor, &structure, &options, NULL, path == JOBS ? 5 : 0, 0, &err));
}

static void write_directory(const struct test_node *test)
{
    uint8_t header[REGION_HEADER_BYTES], bytes[REGION_ENTRY_BYTES];
    struct region_entry entry = names->listing.region[OTHER].entry;
    entry.is_protected = true;
    region_header_encode(&(struct region_header){.slots = 1008, .used = 1, .generation = 1, .next_id = 9}, header);
    region_entry_encode(&entry, bytes);
    DONE(segment_write(test->node.segment, 0, region_header_address(SEGMENT_BYTES), sizeof header, header, true));
    DONE(segment_write(test->node.segment, 0, region_entry_address(SEGMENT_BYTES, 0), sizeof bytes, bytes, true));
}

static void connect_user(struct test_node *test, enum user user)
{
    struct identity identity = {.role = user == ADMIN ? IDENTITY_ADMIN : IDENTITY_USER, .grid = "g", .serial = "1"};
    struct lane_id *id = &test->sessions[user];
    struct rights *rights = NULL;
    struct err err;
    uint8_t client[SEGMENT_CLIENT_BYTES] = {[SEGMENT_CLIENT_BYTES - 1] = (uint8_t)(user + 1)};
    snprintf(identity.name, sizeof identity.name, "%s", user_names[user]);
    if (user >= ADMIN)
        assert_int_equal(rights_create(&rights, &identity, &err), MCOMP_OK);
    test->callers[user] = (struct caller){.connection = user + 1,
                                          .owner = rights ? rights->owner : 0,
                                          .rights = rights,
                                          .held_rights = rights,
                                          .traffic = &test->traffic,
                                          .awaited_fetch = 1,
                                          .has_patterns = rights_have_patterns(rights),
                                          .hello_done = true};
    le64_put(client, test->callers[user].owner);
    assert_int_equal(segment_session_open(test->node.segment, client, &id->session, &id->generation, &err), MCOMP_OK);
}

static void open_node(struct test_node *test)
{
    struct node *node = &test->node;
    struct err err;
    void *fixture;
    memset(test, 0, sizeof *test);
    assert_int_equal(fixture_setup(&fixture), 0);
    test->fixture = fixture;
    test->fixture->options.size = SEGMENT_BYTES;
    fixture_open(test->fixture);
    *node = (struct node){.config = &config,
                          .segment = test->fixture->segment,
                          .size = SEGMENT_BYTES,
                          .max_message = FIXTURE_REDO_BYTES,
                          .inline_max = FIXTURE_REDO_BYTES,
                          .job_caches = job_queue_create_caches(SEGMENT_BYTES)};
    assert_int_equal(txn_sessions_open(&node->sessions, node->segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    assert_int_equal(restore_gate_open(&node->gate, node->segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    arena_init(&test->arena);
    test->executor = (struct executor){.node = node, .arena = &test->arena, .stats = &test->stats, .may_sleep = true};
    for (enum user user = NO_TLS; user < USERS; user++)
        connect_user(test, user);
    for (enum area area = OWN; area < DIRECTORY; area++) {
        create_structure(test, area, DICTIONARY);
        create_structure(test, area, JOBS);
    }
    create_structure(test, DIRECTORY, directory_path);
}

static int close_node(struct test_node *test)
{
    for (enum user user = NO_TLS; user < USERS; user++)
        rights_free(test->callers[user].held_rights);
    arena_close(&test->arena);
    restore_gate_close(test->node.gate);
    txn_sessions_close(test->node.sessions);
    free(test->node.job_caches);
    return fixture_teardown(&(void *){test->fixture});
}

static void begin_restore(struct test_node *test, uint64_t id)
{
    struct err err;
    restore_gate_claim(test->node.gate, &test->claim, id);
    assert_int_equal(restore_gate_begin(test->node.gate, &(struct segment_restore){.id = id}, false, &err), MCOMP_OK);
}

/* ---- requests ---- */

static uint32_t random_below(uint64_t *state, uint64_t limit)
{
    return (uint32_t)((fixture_random(state) >> 32) % limit);
}

/** Chooses a batch. Most calls have the path and area of the one before, so that the fast paths get several at once. */
static void choose_calls(struct call calls[BATCH], enum user user)
{
    for (unsigned i = 0; i < BATCH; i++) {
        struct call *call = &calls[i];
        call->path = i > 0 && random_below(&random_state, 4) ? call[-1].path : random_below(&random_state, PATHS);
        call->area = i > 0 && random_below(&random_state, 3) ? call[-1].area : random_below(&random_state, AREAS);
        if (call->area == DIRECTORY && call->path != RAW)
            call->path = directory_path;
        call->writes = call->path == JOBS || random_below(&random_state, 2);
        call->session = random_below(&random_state, 8) ? user : random_below(&random_state, USERS);
        call->sequence = now_ms;
        call->random = fixture_random(&random_state) | 1;
    }
}

static uint8_t *encode_job_step(uint8_t *out, const struct call *call, struct wire_value value, uint64_t *random)
{
    const struct wire_part part = part_of(call->area, JOBS);
    struct wire_job_step step = {.kind = WIRE_JOB_PUT + random_below(random, WIRE_JOB_RETRY - WIRE_JOB_PUT + 1)};
    if (step.kind == WIRE_JOB_PUT) {
        step.value = value;
    } else if (step.kind != WIRE_JOB_TAKE) {
        step.number = leases[call->area].number;
        step.token = leases[call->area].token;
    }
    return wire_job_step_put(out, &part, &step);
}

static uint8_t *encode_call(uint8_t *out, const struct test_node *test, const struct call *call, uint32_t index)
{
    const struct wire_part part = part_of(call->area, call->path);
    uint64_t random = call->random, id = index + 1;
    uint8_t data[VALUE_BYTES_MAX], message[FRAME_BYTES], *end, key = (uint8_t)random_below(&random, 32);
    const struct wire_value value = {WIRE_VALUE_DATA, data, .bytes = 1 + random_below(&random, sizeof data)};
    memset(data, (int)random_below(&random, 256), sizeof data);
    if (call->path == RAW) {
        uint64_t address = call->area == DIRECTORY ? region_entry_address(SEGMENT_BYTES, random_below(&random, SLOTS))
                                                   : part.address + random_below(&random, PAGE_BYTES);
        if (!call->writes)
            return wire_put_read(out, id, 0, address, value.bytes);
        return mempcpy(wire_put_write_header(out, id, 0, address, value.bytes), data, value.bytes);
    }
    if (!call->writes) {
        end = wire_dict_get_put(message, &part, &key, 1);
        return wire_put_dict_get(out, id, 0, message, (size_t)(end - message));
    }
    if (call->path == JOBS) {
        end = encode_job_step(message, call, value, &random);
    } else {
        struct wire_step step = {.kind = WIRE_STEP_PUT, .part = part, .key = &key, .key_bytes = 1, .value = value};
        if (random_below(&random, 3) == 0) {
            step.kind = WIRE_STEP_ADD;
            step.value = (struct wire_value){.type = WIRE_VALUE_INTEGER, .integer = data[0] - 100};
        }
        step.expire_ms = random_below(&random, 2) ? random_below(&random, 1000) : 0;
        end = wire_step_put(message, &step);
    }
    struct lane_id lane = test->sessions[call->session];
    lane.lane = index;
    lane.sequence = call->sequence;
    return wire_put_step(out, id, 0, &lane, message, (size_t)(end - message), 0);
}

/** Decodes and executes a batch as a connection does. Returns the size of the replies. */
static size_t run_batch(struct test_node *test, enum user user, const struct call calls[BATCH])
{
    uint8_t frames[BATCH][FRAME_BYTES] = {{0}};
    struct request requests[BATCH] = {0};
    struct wire_key_request keys[BATCH];
    struct wire_job_request jobs[BATCH];
    struct reply reply = {.caller = &test->callers[user], .at = test->replies, .limit = test->replies + REPLIES_BYTES};
    for (unsigned i = 0; i < BATCH; i++) {
        struct request *request = &requests[i];
        request->end = encode_call(frames[i], test, &calls[i], i);
        request->body = frames[i] + (frames[i][0] < 0x80 ? 1 : 2);
        request->id_bytes = wire_decode_short_request(frames[i], &request->message);
        request->has_key = wire_decode_key_request(request->body, request->end, &keys[i]);
        request->has_job = wire_decode_job_request(request->body, request->end, &jobs[i]);
        request->is_valid =
            wire_request_decode(&request->message, request->body, (size_t)(request->end - request->body), &test->arena);
        assert_true(request->is_valid);
    }
    for (unsigned i = 0; i < BATCH;) {
        unsigned done = 0;
        if (test == &fast && requests[i].has_key)
            done = dict_fast_path_execute(&test->executor, &requests[i], &keys[i], BATCH - i, &reply);
        else if (test == &fast && requests[i].has_job)
            done = job_fast_path_execute(&test->executor, &requests[i], &jobs[i], BATCH - i, &reply);
        else if (test == &fast && is_plain(&requests[i]))
            done = execute_short(&test->executor, &requests[i], BATCH - i, &reply);
        if (done == 0)
            assert_int_equal(execute(&test->executor, &requests[i++].message, &reply), EXECUTED_DONE);
        for (; done > 0; done--, i++)
            seen.fast[user][calls[i].path][calls[i].writes]++;
    }
    arena_reset(&test->arena);
    return (size_t)(reply.at - test->replies);
}

/* ---- checks ---- */

static bool must_be_denied(enum user user, const struct call *call)
{
    if (user <= ADMIN || call->area == OWN)
        return false;
    if (call->area == SHARED)
        return call->writes;
    if (call->area == OTHER) /* BY_RANGE may only write it, which is not enough for a structure. */
        return !(user == BY_RANGE && call->path == RAW && call->writes);
    return call->path != RAW || call->writes;
}

static void check_response(enum user user, const struct call *call, const Mcomp__V1__Response *response)
{
    enum mcomp_status status = wire_status_get((uint64_t)response->status);
    bool is_denied = status == MCOMP_PERMISSION_DENIED || status == MCOMP_NOT_FOUND;
    if (restore_gate_is_closed(general.node.gate)) {
        assert_true(status == MCOMP_UNAVAILABLE || (is_denied && must_be_denied(user, call)));
        seen.restoring[call->path]++;
        return;
    }
    if (is_denied != must_be_denied(user, call))
        fail_msg("%s, path %d, area %d: status %d %s", user_names[user], call->path, call->area, status,
                 response->message);
    seen.denied[call->path][call->area] += is_denied;
    if (call->path != JOBS || status != MCOMP_OK || response->transaction->n_steps == 0)
        return;
    const Mcomp__V1__StepResult *result = response->transaction->steps[0];
    if (result->n_jobs > 0)
        leases[call->area] = (struct wire_job){.number = result->jobs[0]->number, .token = result->jobs[0]->token};
}

static void compare_batch(void)
{
    enum user user = random_below(&random_state, USERS);
    struct call calls[BATCH];
    size_t bytes = 0, header;
    uint64_t body;
    now_ms += 1 + random_below(&random_state, 10);
    choose_calls(calls, user);
    write_directory(&fast);
    write_directory(&general);
    for (unsigned sends = random_below(&random_state, 10) ? 1 : 2; sends > 0; sends--) { /* A client may resend. */
        bytes = run_batch(&general, user, calls);
        assert_int_equal(run_batch(&fast, user, calls), bytes);
        assert_memory_equal(fast.replies, general.replies, bytes);
    }
    for (size_t i = 0, at = 0; i < BATCH; i++, at += header + body) {
        assert_int_equal(wire_frame_peek(fast.replies + at, bytes - at, bytes, &header, &body), WIRE_FRAME_WHOLE);
        Mcomp__V1__Response *response = mcomp__v1__response__unpack(NULL, body, fast.replies + at + header);
        assert_non_null(response);
        check_response(user, &calls[i], response);
        mcomp__v1__response__free_unpacked(response, NULL);
    }
}

static void check_coverage(void)
{
    for (enum path path = RAW; path < PATHS; path++) {
        for (enum user user = NO_TLS; user < USERS; user++)
            assert_true(seen.fast[user][path][true] > 50 && (path == JOBS || seen.fast[user][path][false] > 50));
        assert_true(seen.denied[path][SHARED] > 0 && seen.denied[path][OTHER] > 0 && seen.restoring[path] > 0);
    }
    assert_true(seen.denied[RAW][DIRECTORY] > 0 && seen.denied[directory_path][DIRECTORY] > 0);
}

static void compare_paths(enum path in_directory)
{
    directory_path = in_directory;
    random_state = SEED + in_directory;
    seen = (struct coverage){0};
    memset(leases, 0, sizeof leases);
    open_node(&fast);
    open_node(&general);
    const uint8_t *actual = segment_get_mapping(fast.node.segment).bytes;
    const uint8_t *expected = segment_get_mapping(general.node.segment).bytes;
    for (unsigned round = 1; round <= ROUNDS; round++) {
        for (unsigned i = 0; i < BATCHES; i++) {
            if (i == BATCHES - BATCHES / 10) {
                begin_restore(&fast, round);
                begin_restore(&general, round);
            }
            compare_batch();
        }
        restore_gate_unclaim(fast.node.gate, &fast.claim); /* Abandons the restore, which reopens the gate. */
        restore_gate_unclaim(general.node.gate, &general.claim);
        if (memcmp(actual, expected, SEGMENT_BYTES) != 0) /* cmocka is slow, but shows the offsets. */
            assert_memory_equal(actual, expected, SEGMENT_BYTES);
        assert_memory_equal(&fast.traffic, &general.traffic, sizeof fast.traffic);
    }
    check_coverage();
}

static void paths_agree_with_a_dictionary_in_the_directory(void **state UNUSED)
{
    compare_paths(DICTIONARY);
}

static void paths_agree_with_a_queue_in_the_directory(void **state UNUSED)
{
    compare_paths(JOBS);
}

static int close_nodes(void **state UNUSED)
{
    return close_node(&fast) | close_node(&general);
}

static int load_rights(void **state UNUSED)
{
    static const char *const area_names[] = {"own", "shared", "other"};
    struct err err;
    assert_int_equal(config_parse(&config, "t.cfg", settings, strlen(settings), stderr, &err), MCOMP_OK);
    assert_int_equal(log_open("test", LOG_WARN, NULL, &err), MCOMP_OK);
    rights_init(&config);
    struct listed_region *regions = calloc(DIRECTORY, sizeof *regions);
    MC_ASSERT(regions != NULL);
    for (enum area area = OWN; area < DIRECTORY; area++) {
        struct region_entry entry = {.state = REGION_IN_USE, .slot = area};
        entry.info = (struct mcomp_region_info){.address = area * AREA_BYTES, .bytes = AREA_BYTES, .id = area + 1};
        snprintf(entry.info.name, sizeof entry.info.name, "%s", area_names[area]);
        regions[area] = (struct listed_region){entry, true};
    }
    names = name_table_create(&(struct region_listing){.version = 1, .region = regions, .count = DIRECTORY});
    return names ? 0 : -1;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(paths_agree_with_a_dictionary_in_the_directory, close_nodes),
        cmocka_unit_test_teardown(paths_agree_with_a_queue_in_the_directory, close_nodes),
    };
    return cmocka_run_group_tests(tests, load_rights, NULL);
}
