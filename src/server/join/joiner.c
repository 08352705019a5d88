/* SPDX-License-Identifier: Apache-2.0 */
#include "server/join/joiner.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/signals.h"
#include "base/test_defects.h"
#include "config/addresses.h"
#include "server/join/membership.h"
#include "server/join/responder.h"
#include "storage/snapshot/file.h"

#define RETRY_MIN_MS 20
#define RETRY_MAX_MS 1000
#define ANNOUNCE_MS 5000
#define SHARED_MEMORY "/dev/shm"

#define QUERY MCOMP__COPIES__V1__JOIN_NODE__STEP__STEP_QUERY
#define CHECK MCOMP__COPIES__V1__JOIN_NODE__STEP__STEP_CHECK
#define COMMIT MCOMP__COPIES__V1__JOIN_NODE__STEP__STEP_COMMIT

static struct {
    pthread_t thread;
    bool has_thread;
    int stop_fd; /* readable after joiner_stop() */
} joiner = {.stop_fd = -1};

/** The combined responses of several processes to one step. */
struct tally {
    uint32_t node_count;                     /* highest count that any process reported, or 0 */
    uint32_t snapshot_round, snapshot_nodes; /* round and node count of the newest snapshot that any process reported */
    uint64_t joined_ns;                      /* as reported by this node's other process */
    uint32_t successes, failures;
    uint32_t silent_homes; /* home processes that did not respond */
    struct err problem;    /* the first failure */
};

/** Sleeps. Returns false if the thread must stop. */
static bool wait_ms(int ms)
{
    struct pollfd stop = {.fd = joiner.stop_fd, .events = POLLIN};
    return poll(&stop, 1, ms) <= 0;
}

/* ---- asking the other processes ---- */

static void add_snapshot(struct tally *tally, uint32_t round, uint32_t nodes)
{
    if (round > tally->snapshot_round && nodes <= GRID_NODES_MAX) {
        tally->snapshot_round = round;
        tally->snapshot_nodes = nodes;
    }
}

static void ask_process(struct tally *tally, Mcomp__Copies__V1__JoinNode *join, const struct join_target *target)
{
    const struct member *self = membership_self();
    struct join_answer answer;
    struct err err;
    char name[JOIN_TARGET_BYTES];
    enum mcomp_status code = join_call(target, join, joiner.stop_fd, &answer, &err);
    tally->silent_homes += code != MCOMP_OK && !target->second;
    tally->node_count = MAX(answer.node_count, tally->node_count);
    tally->joined_ns = target->node == self->node ? answer.joined_ns : tally->joined_ns;
    add_snapshot(tally, answer.snapshot_round, answer.snapshot_nodes);
    if (code != MCOMP_OK)
        err_wrap(&err, code, "%s", join_describe_target(target, name));
    else if (answer.problem[0])
        code = err_set(&err, MCOMP_FAILED_PRECONDITION, "%s", answer.problem);
    if (code == MCOMP_OK)
        tally->successes++;
    else if (tally->failures++ == 0)
        tally->problem = err;
}

/** Sends a step to every other process of the nodes from `first` to before `end`. Continues after a failure, so that
 *  all of them can report the reason. */
static void ask_nodes(struct tally *tally, Mcomp__Copies__V1__JoinNode__Step step, uint32_t first, uint32_t end)
{
    const struct member *self = membership_self();
    Mcomp__Copies__V1__JoinNode join = MCOMP__COPIES__V1__JOIN_NODE__INIT;
    Mcomp__Copies__V1__Sender sender = membership_sender();
    char reason[JOIN_TEXT_BYTES] = "";
    join.sender = &sender;
    join.step = step;
    join.node_count = self->node + 1;
    join.problem = step == CHECK ? membership_copy_wait_reason(reason) : reason;
    for (uint32_t node = first; node < end; node++)
        for (uint32_t side = 0; side < self->config->copies && wait_ms(0); side++)
            if (node != self->node || (side != 0) != self->second)
                ask_process(tally, &join, &(struct join_target){config_addresses(self->config, node), node, side != 0});
    if (!wait_ms(0)) { /* the processes that were skipped have not agreed */
        tally->failures++;
        tally->silent_homes++;
        err_set(&tally->problem, MCOMP_ABORTED, "the process is stopping");
    }
}

static enum mcomp_status report_failure(const struct tally *tally, struct err *err)
{
    *err = tally->problem;
    return err->code;
}

/* ---- learning the count on a new machine ---- */

/** Returns the node count of the snapshot given with --restore, or 0 if there is none of this grid's shape. */
static uint32_t count_restored_nodes(const struct member *self)
{
    struct snapshot_reader *reader;
    struct err ignored; /* the restore reports it */
    if (!self->restore_path || snapshot_reader_open(&reader, self->restore_path, &ignored) != MCOMP_OK)
        return 0;
    const Mcomp__Snapshot__V1__Header *header = snapshot_reader_header(reader);
    uint32_t count =
        header->segment_size == self->config->segment_size && snapshot_initial_nodes(header) == self->config->nodes
            ? header->nodes
            : 0;
    snapshot_reader_close(reader);
    return count;
}

static enum mcomp_status learn_count(struct err *err)
{
    const struct member *self = membership_self();
    const struct config *config = self->config;
    struct tally initial = {0};
    ask_nodes(&initial, QUERY, 0, config->nodes);
    struct tally all = initial;
    if (!all.node_count) /* an added node may never have started, so its silence means nothing */
        ask_nodes(&all, QUERY, config->nodes, config_listed_nodes(config));
    if (all.node_count)
        return membership_settle(all.node_count, 0, err);
    if (initial.silent_homes > 0)
        return report_failure(&initial, err);
    uint32_t round, nodes, restored = count_restored_nodes(self);
    membership_find_snapshot(&round, &nodes);
    add_snapshot(&all, round, nodes);
    return membership_settle(restored ? restored : all.snapshot_round ? all.snapshot_nodes : config->nodes, 0, err);
}

/* ---- joining ---- */

/** Checks that the server will be able to start, since the grid depends on it from the first commit on. */
static enum mcomp_status check_machine(const struct member *self, struct err *err)
{
    struct statvfs memory;
    if (statvfs(SHARED_MEMORY, &memory) == 0 && memory.f_blocks > 0 &&
        (uint64_t)memory.f_bavail * memory.f_frsize < self->config->segment_size)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                       SHARED_MEMORY " of node %" PRIu32 " has less free space than segment_size: enlarge it",
                       self->node);
    return membership_check_disk(err);
}

static enum mcomp_status join_grid(struct err *err)
{
    const struct member *self = membership_self();
    struct tally partner = {0}, checked = {0}, committed = {0};
    ask_nodes(&partner, QUERY, self->node, self->node + 1);
    if (partner.node_count > self->node)
        return membership_settle(partner.node_count, partner.joined_ns, err);
    ask_nodes(&checked, CHECK, 0, self->node);
    /* a later node could join only after this one, so this is a new machine for an old node */
    if (checked.node_count > self->node + 1)
        return membership_settle(checked.node_count, 0, err);
    bool has_begun = checked.node_count > self->node;
    if (checked.node_count && !has_begun)
        membership_set_new(true);
    if (!has_begun && checked.failures > 0 && !(DEFECT(JOIN_AFTER_ONE_CHECK) && checked.successes > 0))
        return report_failure(&checked, err);
    if (!has_begun && check_machine(self, err) != MCOMP_OK)
        return err->code;
    ask_nodes(&committed, COMMIT, 0, self->node);
    if (committed.failures > 0 && !(DEFECT(JOIN_AFTER_ONE_COMMIT) && committed.successes > 0))
        return report_failure(&committed, err);
    return membership_settle(committed.node_count, membership_is_new() ? clock_utc_ns() : 0, err);
}

/* ---- the thread ---- */

static void report_wait(const struct member *self, struct err *err)
{
    char reason[JOIN_TEXT_BYTES];
    if (self->node < self->config->nodes)
        err_wrap(err, err->code, "node %" PRIu32 " must learn the node count from the others", self->node);
    if (wait_ms(0) && membership_report(self->node, err->text))
        log_line(LOG_WARN, "join", "wait", "", "%s%s", self->node < self->config->nodes ? "" : NOT_JOINED_TEXT,
                 membership_copy_wait_reason(reason));
}

/** Repeats the attempt until it succeeds. Returns false if the thread must stop. */
static bool settle(const struct member *self)
{
    bool is_added = self->node >= self->config->nodes;
    struct err err;
    for (int pause_ms = RETRY_MIN_MS; (is_added ? join_grid(&err) : learn_count(&err)) != MCOMP_OK;
         pause_ms += pause_ms < RETRY_MAX_MS ? pause_ms / 2 : 0) {
        report_wait(self, &err);
        if (!wait_ms(pause_ms))
            return false;
    }
    if (is_added)
        log_line(LOG_INFO, "join", "done", "", "node %" PRIu32 " has joined grid \"%s\"", self->node,
                 self->config->grid);
    return true;
}

static void *joiner_main(void *arg UNUSED)
{
    const struct member *self = membership_self();
    (void)pthread_setname_np(pthread_self(), "join");
    if (!membership_is_settled() && !settle(self))
        return NULL;
    /* A machine that was replaced during a join may have learned the old count. The last node corrects that. */
    while (self->node >= self->config->nodes && self->node + 1 == config_node_count(self->config)) {
        struct tally tally = {0};
        struct err err;
        ask_nodes(&tally, COMMIT, 0, self->node);
        if (tally.node_count > config_node_count(self->config) &&
            membership_raise(tally.node_count, &err) != MCOMP_OK && membership_report(self->node + 1, err.text))
            log_err(LOG_WARN, "join", "count", "", &err);
        if (!wait_ms(ANNOUNCE_MS))
            break;
    }
    return NULL;
}

enum mcomp_status joiner_start(struct err *err)
{
    const struct member *self = membership_self();
    sigset_t before;
    joiner.stop_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (joiner.stop_fd < 0)
        return err_sys(err, errno, "cannot create an event descriptor");
    join_responder_open(joiner.stop_fd);
    if (membership_is_settled() && self->node < self->config->nodes)
        return MCOMP_OK;
    signals_block(&before);
    int rc = pthread_create(&joiner.thread, NULL, joiner_main, NULL);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    joiner.has_thread = rc == 0;
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the thread that joins the grid");
}

void joiner_stop(void)
{
    if (joiner.stop_fd < 0)
        return;
    (void)eventfd_write(joiner.stop_fd, 1);
    if (joiner.has_thread)
        pthread_join(joiner.thread, NULL);
    join_responder_close();
    close(joiner.stop_fd);
    joiner.stop_fd = -1;
}
