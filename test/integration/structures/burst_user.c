/* SPDX-License-Identifier: Apache-2.0 */
/** usage: burst_user CONFIG COUNT
 *
 *  Submits COUNT calls of each kind at once, on new structures and regions of a grid with two nodes. None may fail, and
 *  the nodes may receive a fixed number of requests for each call, plus those for lookups, growth and sessions. */
#include <time.h>

#include "library_user.h"
#include "mcomp_jobs.h"
#include "mcomp_lock.h"
#include "mcomp_log.h"
#include "mcomp_look.h"
#include "mcomp_region.h"
#include "mcomp_txn.h"

#define OVERHEAD_MAX 400u
#define REFUSED_MAX (6u * 1024) /* each growth refuses the calls of one window */
/* A queue holds its backlog for only 500 ms while a structure grows, so as not to delay other structures. After that,
 * each call may be refused once more. A pause of this length between two completions may have been such a growth. */
#define SLOW_GROWTH_MS 250u
#define VALUES_BYTES (3u * MIB) /* of a burst; they outgrow a new structure */

/** The memory of one call. */
struct call {
    char key[16];
    uint64_t index, word;
    struct mcomp_job job;
    struct mcomp_lock *lock;
    struct mcomp_txn *txn;
    struct mcomp_allowance allowance;
};

static struct mcomp_queue *queue;
static struct mcomp_dict *dict;
static struct mcomp_jobs *jobs;
static struct mcomp_log *events;
static struct mcomp_region *regions[2]; /* by node */
static struct mcomp_value value;
static size_t completed;
static uint64_t completed_ms; /* when the last call completed, or the burst started */
static unsigned slow_growths;

static uint64_t monotonic_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

static void on_call_done(void *arg, const struct mcomp_completion *completion)
{
    struct call *call = arg;
    if (completion->error)
        error = *completion->error;
    EXPECT(MCOMP_OK, completion->status);
    if (call->lock)
        mcomp_lock_release(call->lock);
    if (call->txn)
        mcomp_txn_end(call->txn);
    call->lock = NULL;
    call->txn = NULL;
    completed++;
    uint64_t now_ms = monotonic_ms();
    slow_growths += now_ms - completed_ms >= SLOW_GROWTH_MS;
    completed_ms = now_ms;
}

#define KEY call->key, strlen(call->key)
#define THEN T, on_call_done, call, &error

static uint64_t address_on(uint32_t node)
{
    return mcomp_region_info(regions[node])->address;
}

static enum mcomp_status submit_put(struct call *call)
{
    return mcomp_queue_dict_put(queue, dict, KEY, value, 0, MCOMP_PUT_ALWAYS, NULL, THEN);
}

static enum mcomp_status submit_get(struct call *call)
{
    return mcomp_queue_dict_get(queue, dict, KEY, NULL, THEN);
}

static enum mcomp_status submit_allow(struct call *call)
{
    return mcomp_queue_dict_allow(queue, dict, KEY, (struct mcomp_limit){1, 1, HOUR_MS}, &call->allowance, THEN);
}

static enum mcomp_status submit_job(struct call *call)
{
    return mcomp_queue_jobs_put(queue, jobs, value, 0, NULL, THEN);
}

static enum mcomp_status submit_take(struct call *call)
{
    return mcomp_queue_jobs_take(queue, jobs, 0, HOUR_MS, &call->job, THEN);
}

static enum mcomp_status submit_waiting_take(struct call *call)
{
    return mcomp_queue_jobs_take(queue, jobs, T, HOUR_MS, &call->job, THEN);
}

static enum mcomp_status submit_keep(struct call *call)
{
    return mcomp_queue_jobs_keep(queue, jobs, &call->job, HOUR_MS, THEN);
}

static enum mcomp_status submit_done(struct call *call)
{
    mcomp_value_free(&call->job.value);
    return mcomp_queue_jobs_done(queue, jobs, &call->job, THEN);
}

static enum mcomp_status submit_append(struct call *call)
{
    return mcomp_queue_log_append(queue, events, mcomp_integer(1), NULL, THEN);
}

static enum mcomp_status submit_lock(struct call *call)
{
    return mcomp_queue_lock_take(queue, address_on(1) + 64 + 8 * call->index, NULL, &call->lock, THEN);
}

static enum mcomp_status submit_region_read(struct call *call)
{
    return mcomp_queue_region_read(queue, regions[0], 8 * call->index, &call->word, 8, THEN);
}

static enum mcomp_status submit_write(struct call *call)
{
    return mcomp_queue_write(queue, address_on(0) + 8 * call->index, &call->word, 8, THEN);
}

static enum mcomp_status submit_add(struct call *call)
{
    return mcomp_queue_fetch_add(queue, address_on(0), 1, THEN);
}

static enum mcomp_status submit_transfer(struct call *call)
{
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &call->txn, &error));
    for (uint32_t node = 0; node < 2; node++)
        EXPECT(MCOMP_OK, mcomp_txn_add(call->txn, address_on(node), 1, NULL, &error));
    return mcomp_queue_txn(queue, call->txn, THEN);
}

static enum mcomp_status submit_steps(struct call *call)
{
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &call->txn, &error));
    EXPECT(MCOMP_OK, mcomp_txn_dict_put(call->txn, dict, KEY, value, 0, MCOMP_PUT_ALWAYS, &error));
    return mcomp_queue_txn(queue, call->txn, THEN);
}

/** Changes both nodes, and puts a key into a small dictionary. The keys are distinct, but share the blocks that are
 * locked. */
static enum mcomp_status submit_two_node_steps(struct call *call)
{
    EXPECT(MCOMP_OK, mcomp_txn_begin(grid, &call->txn, &error));
    EXPECT(MCOMP_OK, mcomp_txn_dict_put(call->txn, dict, KEY, mcomp_integer(1), 0, MCOMP_PUT_ALWAYS, &error));
    for (uint32_t node = 0; node < 2; node++)
        EXPECT(MCOMP_OK, mcomp_txn_add(call->txn, address_on(node) + 8 * call->index, 1, NULL, &error));
    return mcomp_queue_txn(queue, call->txn, THEN);
}

static const struct burst {
    const char *name;
    enum mcomp_status (*submit)(struct call *call);
    const char *dict;
    unsigned requests; /* for each call, at most */
    bool grows;
} bursts[] = {
    {"put", submit_put, "puts", 1, true},
    {"get", submit_get, "puts", 2, false}, /* the node may still be splitting the dictionary */
    {"limiter", submit_allow, "limits", 1, true},
    {"job put", submit_job, NULL, 1, true},
    {"job take", submit_take, NULL, 1, false},
    {"job keep", submit_keep, NULL, 1, false},
    {"job done", submit_done, NULL, 1, false},
    {"more jobs", submit_job, NULL, 1, true},
    {"waiting take", submit_waiting_take, NULL, 1, false},
    {"more done", submit_done, NULL, 1, false},
    {"log", submit_append, NULL, 1, false},
    {"lock", submit_lock, NULL, 3, false},
    {"region read", submit_region_read, NULL, 1, false},
    {"write", submit_write, NULL, 1, false},
    {"add", submit_add, NULL, 1, false},
    {"transfer", submit_transfer, NULL, 8, false},
    {"steps", submit_steps, "steps", 1, true},
    {"steps on two nodes", submit_two_node_steps, "small", 6, true},
};

static uint64_t count_requests(void)
{
    static struct mcomp_operation_stats stats[MCOMP_OPERATIONS_MAX];
    uint64_t sum = 0;
    for (uint32_t node = 0; node < 2; node++) {
        size_t count;
        EXPECT(MCOMP_OK, mcomp_node_stats(grid, node, stats, MCOMP_OPERATIONS_MAX, &count, T, &error));
        for (size_t i = 0; i < count; i++)
            sum += stats[i].count.count;
    }
    return sum;
}

static void run_burst(const struct burst *burst, struct call *calls, size_t count)
{
    if (burst->dict)
        EXPECT(MCOMP_OK, mcomp_dict_open(grid, burst->dict, NULL, &dict, T, &error));
    EXPECT(MCOMP_OK, mcomp_region_check(regions[0], T, &error));
    uint64_t before = count_requests();
    completed = slow_growths = 0;
    completed_ms = monotonic_ms();
    for (size_t i = 0; i < count; i++)
        EXPECT(MCOMP_OK, burst->submit(&calls[i]));
    while (mcomp_queue_pending(queue) > 0)
        mcomp_queue_run(queue, -1);
    uint64_t sent = count_requests() - before;
    printf("%s: %zu calls, %llu requests\n", burst->name, completed, (unsigned long long)sent);
    fflush(stdout);
    CHECK(completed == count);
    CHECK(sent <= burst->requests * count + OVERHEAD_MAX + (burst->grows ? REFUSED_MAX + slow_growths * count : 0));
    if (burst->dict)
        mcomp_dict_close(dict);
}

int main(int argc, char **argv)
{
    CHECK(argc == 3);
    size_t count = strtoul(argv[2], NULL, 10);
    struct call *calls = calloc(count, sizeof *calls);
    void *bytes = calloc(1, VALUES_BYTES / count);
    CHECK(calls && bytes);
    value = mcomp_bytes(MCOMP_VALUE_DATA, bytes, VALUES_BYTES / count);
    for (size_t i = 0; i < count; i++) {
        calls[i].index = i;
        snprintf(calls[i].key, sizeof calls[i].key, "key%u", (unsigned)i);
    }
    EXPECT(MCOMP_OK, mcomp_open(&grid, argv[1], NULL, &error));
    EXPECT(MCOMP_OK, mcomp_queue_open(grid, &queue, &error));
    EXPECT(MCOMP_OK, mcomp_jobs_open(grid, "jobs", NULL, &jobs, T, &error));
    EXPECT(MCOMP_OK, mcomp_log_open(grid, "log", NULL, &events, T, &error));
    for (uint32_t node = 0; node < 2; node++) {
        const struct mcomp_region_options options = {.on_node = 1, .node = node};
        EXPECT(MCOMP_OK, mcomp_region_create(grid, node ? "b" : "a", 8 * count, &options, &regions[node], T, &error));
    }
    for (size_t i = 0; i < sizeof bursts / sizeof *bursts; i++)
        run_burst(&bursts[i], calls, count);
    mcomp_queue_close(queue);
    mcomp_region_close(regions[0]);
    mcomp_region_close(regions[1]);
    mcomp_log_close(events);
    mcomp_jobs_close(jobs);
    mcomp_close(grid);
    free(bytes);
    free(calls);
    return 0;
}
