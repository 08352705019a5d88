/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/region_service.h"

#include <stdlib.h>
#include <sys/queue.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "server/conn/tenants.h"
#include "server/locks/table_setup.h"
#include "server/names/directory/enlarge.h"
#include "server/names/local_directory.h"
#include "server/recovery/restore_gate.h"
#include "server/recovery/survey.h"
#include "server/request/reply.h"

#define QUEUED_PER_TENANT_MAX 1024u
#define RUNNING_PER_TENANT_MAX 8u
#define RUNNING_SHARED_MAX 16u /* Beyond this many changes, only a tenant that has none running may start one, ... */
#define RUNNING_MAX 64u        /* ... up to this many. */

/* A change runs alone for this long. It doubles with each conflict, so that a slow change finishes, too. */
#define HEAD_START_NS (100 * NS_PER_MS)
#define HEAD_START_MAX_NS (16 * HEAD_START_NS)
#define REQUEST_TIMEOUT_MS 5000u /* for each request to a node */
#define REPLY_MARGIN_MS 400u     /* A request to a node times out up to this long before the client does. */
/* After a node timed out, changes that need it fail at once for this long, which empties the queues of them. */
#define SILENT_NODE_NS NS_PER_S
#define IDLE_NS NS_PER_S                   /* The client is closed after this long without a change. */
#define SWEEP_NS (5 * NS_PER_S)            /* Time between two sweeps. */
#define LOCK_TABLE_RETRY_NS (5 * NS_PER_S) /* Longer than the pause of a client that repeats a request. */
#define STOP_GRACE_NS NS_PER_S
#define REFRESH_NS_PER_ENTRY UINT64_C(20000) /* Far more than a fetch of a name table takes for each entry. */
#define YIELD_NS_PER_ENTRY UINT64_C(10000)   /* Several times what another process needs to read and decode an entry. */

/** A change, or without a request.op a sweep or the creation of the lock table. */
struct job {
    TAILQ_ENTRY(job) link; /* in its lane's queue, or in service->running */
    struct region_service *service;
    struct lane *lane;
    struct retained_request *retained; /* NULL once it is answered. Guarded by the lock */
    struct rights *rights;             /* holds a reference; NULL without TLS */
    struct region_request request;
    uint64_t deadline_ns; /* 0 if there is none */
    uint64_t give_up_ns;  /* see struct retained_request */
    pthread_t thread;
    uint64_t head_start_ns, alone_until_ns; /* guarded by the lock, like is_done */
    struct region_span reserved;            /* the memory that is being vacated for it; guarded by the lock */
    bool is_done, is_for_lock_table;
};

TAILQ_HEAD(job_list, job);

/** The jobs of one tenant. It exists while there are any. */
struct lane {
    TAILQ_ENTRY(lane) link;
    uint64_t tenant; /* its number, or 0 for the service itself */
    struct job_list queue;
    uint32_t queued, running;
};

struct region_service {
    const struct node *node;
    const struct config_endpoint *listen_at;
    bool is_second;
    pthread_t dispatcher;
    struct mcomp *grid; /* the dispatcher opens and closes it while no job runs */

    pthread_mutex_t lock; /* guards the fields below */
    pthread_cond_t changed;
    TAILQ_HEAD(, lane) lanes; /* in the order of their turns */
    struct job_list running;
    uint32_t running_count;
    bool is_stopping, has_lock_table_job;
    uint64_t lock_table_retry_ns; /* the last such job has failed, and no other starts before this time */
    uint64_t silent_until_ns[GRID_NODES_MAX];
    uint64_t yield_until_ns; /* no job starts before this time; 0 once one has started */
    uint64_t refresh_ns;     /* With a large directory, no change refreshes name tables before this time. */
    char enlarge_problem[ERR_TEXT_BYTES]; /* why the last attempt to enlarge the directory failed, or empty */
};

/* ---- replies ---- */

static uint8_t *put_result(uint8_t *out, uint64_t id, enum wire_op op, const struct region_result *result)
{
    Mcomp__V1__CreateRegionResult created = MCOMP__V1__CREATE_REGION_RESULT__INIT;
    Mcomp__V1__GrowRegionResult grown = MCOMP__V1__GROW_REGION_RESULT__INIT;
    Mcomp__V1__DropRegionResult dropped = MCOMP__V1__DROP_REGION_RESULT__INIT;
    uint8_t entry[REGION_ENTRY_BYTES];
    region_entry_encode(&result->entry, entry);
    created.entry = (ProtobufCBinaryData){sizeof entry, entry};
    created.slot = result->entry.slot;
    created.directory_slots = result->directory_slots;
    created.expected_bytes = result->expected_bytes;
    const Mcomp__V1__Response response =
        op == WIRE_OP_CREATE_REGION ? wire_response_ok(id, MCOMP__V1__RESPONSE__RESULT_CREATE_REGION, &created)
        : op == WIRE_OP_GROW_REGION ? wire_response_ok(id, MCOMP__V1__RESPONSE__RESULT_GROW_REGION, &grown)
                                    : wire_response_ok(id, MCOMP__V1__RESPONSE__RESULT_DROP_REGION, &dropped);
    return wire_put_message_within(out, REPLY_SMALL_BYTES, &response.base);
}

/** Answers the job's request, unless that has been done. The caller holds the lock. */
static void answer(struct job *job, enum mcomp_status status, const struct region_result *result)
{
    const struct node *node = job->service->node;
    struct retained_request *retained = job->retained;
    if (!retained)
        return;
    job->retained = NULL;
    if (node->oplog)
        oplog_record_region(node->oplog, &retained->caller.client, job->request.op, job->request.key.name,
                            status == MCOMP_OK ? result->entry.info.address : 0,
                            status == MCOMP_OK ? result->entry.info.bytes : job->request.length, status);
    retained->status = status;
    retained->reply = malloc(REPLY_SMALL_BYTES);
    if (retained->reply) {
        const uint8_t *end =
            status == MCOMP_OK
                ? put_result(retained->reply, retained->request.message.id, job->request.op, result)
                : reply_put_error(node, retained->reply, &retained->request.message, status, result->error.text);
        retained->reply_bytes = (size_t)(end - retained->reply);
    }
    request_return(retained);
}

static void refuse(struct job *job, enum mcomp_status status, const char *text)
{
    struct region_result result = {0};
    snprintf(result.error.text, sizeof result.error.text, "%s", text);
    answer(job, status, &result);
}

/* ---- running a job ---- */

static enum mcomp_status check_progress(void *arg, uint64_t address, uint64_t bytes, struct err *err)
{
    const struct job *job = arg;
    struct region_service *service = job->service;
    uint64_t now_ns = clock_mono_ns(), segment = service->node->size;
    LOCK_GUARD(&service->lock);
    if (service->is_stopping)
        return err_set(err, MCOMP_UNAVAILABLE, NODE_STOPPING_TEXT);
    /* a drop that has begun is completed */
    if (job->deadline_ns && now_ns >= job->deadline_ns && job->request.op != WIRE_OP_DROP_REGION)
        return err_set(err, MCOMP_DEADLINE_EXCEEDED, "timeout_ms passed before the region was changed");
    for (uint64_t node = address / segment; node <= (address + bytes - 1) / segment && node < GRID_NODES_MAX; node++) {
        if (now_ns < service->silent_until_ns[node])
            return err_set(err, MCOMP_UNAVAILABLE,
                           "node %u, which has the region's memory, does not answer: 'mcomp doctor' tells why",
                           (unsigned)node);
    }
    return MCOMP_OK;
}

static void report_conflict(void *arg)
{
    struct job *job = arg;
    LOCK_GUARD(&job->service->lock);
    job->head_start_ns = job->head_start_ns < HEAD_START_MAX_NS ? 2 * job->head_start_ns : HEAD_START_MAX_NS;
    job->alone_until_ns = clock_mono_ns() + job->head_start_ns;
}

static void reserve(void *arg, struct region_span span)
{
    struct job *job = arg;
    LOCK_GUARD(&job->service->lock);
    job->reserved = span;
}

static void list_reserved(void *arg, struct region_spans *spans)
{
    const struct job *job = arg, *other;
    LOCK_GUARD(&job->service->lock);
    TAILQ_FOREACH (other, &job->service->running, link) {
        if (other != job && other->reserved.from < other->reserved.to)
            region_rules_add_span(spans, other->reserved.from, other->reserved.to);
    }
}

/** A refresh lists all regions of a node. In a burst of changes to a large directory, most changes therefore leave that
 *  to the nodes' next poll. */
static bool may_refresh(void *arg, size_t entries)
{
    struct region_service *service = ((struct job *)arg)->service;
    uint64_t now_ns = clock_mono_ns();
    if (entries <= REGION_SLOTS_DEFAULT)
        return true;
    LOCK_GUARD(&service->lock);
    if (now_ns < service->refresh_ns)
        return false;
    service->refresh_ns = now_ns + entries * REFRESH_NS_PER_ENTRY;
    return true;
}

/** Leaves time for the reply, so that the client learns which node does not answer. */
static uint32_t choose_timeout_ms(const struct job *job)
{
    uint64_t now_ns = clock_mono_ns();
    if (!job->deadline_ns)
        return REQUEST_TIMEOUT_MS;
    uint64_t ms = 1 + (job->deadline_ns > now_ns ? (job->deadline_ns - now_ns) / NS_PER_MS : 0);
    ms -= MIN(ms / 4, REPLY_MARGIN_MS);
    return (uint32_t)MIN(ms, REQUEST_TIMEOUT_MS);
}

/** Returns true if a request of the node's own client failed, so that the change may succeed when it is repeated. */
static bool is_node_failure(enum mcomp_status status, const struct mcomp_error *error)
{
    return error->node != MCOMP_NO_NODE && status != MCOMP_OK && status != MCOMP_FAILED_PRECONDITION &&
           status != MCOMP_DATA_LOSS;
}

/** Removes "node N (ADDRESS): " from an error that this node gave its own client. The caller's client adds it again. */
static void remove_own_prefix(const struct node *node, struct mcomp_error *error)
{
    char prefix[sizeof "node 4294967295 ("];
    int length = snprintf(prefix, sizeof prefix, "node %u (", node->number);
    const char *end = strncmp(error->text, prefix, (size_t)length) == 0 ? strstr(error->text, "): ") : NULL;
    if (!end)
        return;
    end += strlen("): ");
    memmove(error->text, end, strlen(end) + 1);
}

static void enlarge_if_needed(struct region_service *service, const struct region_runner *runner, bool is_new)
{
    const struct enlarge_options options = {service->node, service->listen_at, service->is_second, is_new};
    struct mcomp_error error;
    if (!enlarge_is_needed(service->node, is_new))
        return;
    const char *problem = enlarge_directory(runner, &options, &error) == MCOMP_OK ? "" : error.text;
    LOCK_GUARD(&service->lock);
    if (problem[0] && strcmp(problem, service->enlarge_problem) != 0)
        log_line(LOG_WARN, "regions", "enlarge", "", "the region directory is smaller than max_regions, because %s",
                 problem);
    snprintf(service->enlarge_problem, sizeof service->enlarge_problem, "%s", problem);
}

static void *job_main(void *arg)
{
    struct job *job = arg;
    struct region_service *service = job->service;
    const struct region_runner runner = {service->node->config,
                                         service->grid,
                                         choose_timeout_ms(job),
                                         job->give_up_ns,
                                         check_progress,
                                         report_conflict,
                                         reserve,
                                         list_reserved,
                                         may_refresh,
                                         job,
                                         {directory_cache_lend, service->node},
                                         service->node->migration};
    struct region_result result = {0};
    enum mcomp_status status = MCOMP_OK;
    (void)pthread_setname_np(pthread_self(), "region-change");
    /* Existing data gets its name first, since it may be where a larger directory would be. */
    if (!job->request.op || (job->request.op == WIRE_OP_CREATE_REGION && !job->request.in_place))
        enlarge_if_needed(service, &runner, job->request.op || job->is_for_lock_table);
    if (job->request.op)
        status = region_change_run(&runner, job->rights, &job->request, &result);
    else if (job->is_for_lock_table)
        status = lock_table_set_up(&runner, &result.error);
    else
        region_change_clear_leftovers(&runner);
    LOCK_GUARD(&service->lock);
    if (job->is_for_lock_table && status != MCOMP_OK && status != MCOMP_UNAVAILABLE &&
        status != MCOMP_DEADLINE_EXCEEDED) {
        if (!service->lock_table_retry_ns)
            log_line(LOG_WARN, "regions", "locks", "",
                     "each lock name takes a directory entry until the lock table can be created: %s",
                     result.error.text);
        service->lock_table_retry_ns = clock_mono_ns() + LOCK_TABLE_RETRY_NS;
    }
    if (is_node_failure(status, &result.error)) {
        bool has_timed_out = status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
        /* a repetition would time out in the client, which would blame this node. Without TLS, programs expect
         * UNAVAILABLE for a node that is down, as when their library reaches it itself. */
        bool was_last_chance = runner.timeout_ms < REQUEST_TIMEOUT_MS && (job->rights || status != MCOMP_UNAVAILABLE);
        if (has_timed_out && !was_last_chance && result.error.node < GRID_NODES_MAX &&
            result.error.node != service->node->number)
            service->silent_until_ns[result.error.node] = clock_mono_ns() + SILENT_NODE_NS;
        status = has_timed_out && was_last_chance ? MCOMP_DEADLINE_EXCEEDED : MCOMP_UNAVAILABLE;
    }
    remove_own_prefix(service->node, &result.error);
    answer(job, status, &result);
    job->is_done = true;
    pthread_cond_broadcast(&service->changed);
    return NULL;
}

/* ---- queues. The caller holds the lock. ---- */

static struct lane *find_lane(struct region_service *service, uint64_t tenant)
{
    struct lane *lane;
    TAILQ_FOREACH (lane, &service->lanes, link) {
        if (lane->tenant == tenant)
            break;
    }
    return lane;
}

/** Appends an empty job to a tenant's queue. Returns NULL if out of memory. */
static struct job *add_job(struct region_service *service, uint64_t tenant)
{
    struct job *job = calloc(1, sizeof *job);
    struct lane *lane = find_lane(service, tenant);
    if (job && !lane && (lane = calloc(1, sizeof *lane))) {
        lane->tenant = tenant;
        TAILQ_INIT(&lane->queue);
        TAILQ_INSERT_TAIL(&service->lanes, lane, link);
    }
    if (!job || !lane) {
        free(job);
        return NULL;
    }
    job->service = service;
    job->lane = lane;
    TAILQ_INSERT_TAIL(&lane->queue, job, link);
    lane->queued++;
    return job;
}

/** Frees a job that is in no list. */
static void free_job(struct job *job)
{
    if (job->lane->queued + job->lane->running == 0) {
        TAILQ_REMOVE(&job->service->lanes, job->lane, link);
        free(job->lane);
    }
    if (job->is_for_lock_table)
        job->service->has_lock_table_job = false;
    rights_free(job->rights);
    free(job);
}

/** Removes and returns the job whose turn it is, or NULL. With `ignore_limits`, any queued job will do. */
static struct job *take_job(struct region_service *service, bool ignore_limits)
{
    struct lane *lane;
    TAILQ_FOREACH (lane, &service->lanes, link) {
        bool has_room = lane->running < RUNNING_PER_TENANT_MAX &&
                        service->running_count < (lane->running ? RUNNING_SHARED_MAX : RUNNING_MAX);
        if (lane->queued && (has_room || ignore_limits))
            break;
    }
    if (!lane)
        return NULL;
    struct job *job = TAILQ_FIRST(&lane->queue);
    TAILQ_REMOVE(&lane->queue, job, link);
    lane->queued--;
    TAILQ_REMOVE(&service->lanes, lane, link);
    TAILQ_INSERT_TAIL(&service->lanes, lane, link);
    return job;
}

/* ---- the dispatcher ---- */

/** Frees the jobs that are done. Returns the time until which no further job should start, or 0. */
static uint64_t reap_jobs(struct region_service *service)
{
    uint64_t alone_until_ns = service->yield_until_ns;
    for (struct job *job = TAILQ_FIRST(&service->running), *next; job; job = next) {
        next = TAILQ_NEXT(job, link);
        if (!job->is_done) {
            alone_until_ns = MAX(job->alone_until_ns, alone_until_ns);
            continue;
        }
        pthread_join(job->thread, NULL);
        TAILQ_REMOVE(&service->running, job, link);
        service->running_count--;
        job->lane->running--;
        free_job(job);
    }
    return alone_until_ns;
}

static void start_job(struct region_service *service, struct job *job)
{
    uint64_t now_ns = clock_mono_ns();
    service->yield_until_ns = 0;
    job->head_start_ns = HEAD_START_NS;
    job->alone_until_ns = now_ns + HEAD_START_NS;
    if (job->deadline_ns && now_ns >= job->deadline_ns) {
        refuse(job, MCOMP_DEADLINE_EXCEEDED, "timeout_ms passed before the request was started");
    } else if (pthread_create(&job->thread, NULL, job_main, job) != 0) {
        refuse(job, MCOMP_UNAVAILABLE, "the node cannot start a thread");
    } else {
        TAILQ_INSERT_TAIL(&service->running, job, link);
        service->running_count++;
        job->lane->running++;
        return;
    }
    free_job(job);
}

static void refuse_queued_jobs(struct region_service *service, const char *text)
{
    for (struct job *job; (job = take_job(service, true));) {
        refuse(job, MCOMP_UNAVAILABLE, text);
        free_job(job);
    }
}

/** Opens the client if it is closed, and the reverse. Releases the lock meanwhile, since I/O threads need it. */
static void open_or_close_client(struct region_service *service)
{
    const struct node *node = service->node;
    struct mcomp_error error;
    enum mcomp_status status = MCOMP_OK;
    pthread_mutex_unlock(&service->lock);
    if (service->grid) {
        mcomp_close(service->grid);
        service->grid = NULL;
    } else {
        status = survey_connect_with_timeout(&service->grid, REQUEST_TIMEOUT_MS, node->config, node->number,
                                             service->is_second, service->listen_at, &error);
    }
    pthread_mutex_lock(&service->lock);
    if (status != MCOMP_OK)
        refuse_queued_jobs(service, error.text);
}

static bool has_leftovers(const struct node *node)
{
    struct directory_image *image;
    bool found = false;
    if (!rights_use_patterns() || restore_gate_is_closed(node->gate) ||
        directory_cache_acquire(node, true, &image) != SEGMENT_DONE)
        return false;
    const struct config *config = rights_acquire_config();
    for (size_t i = 0; image->damage.code == MCOMP_OK && i < image->directory.count && !found; i++)
        found = region_change_is_leftover(config, &image->directory.entries[i]);
    rights_release_config(config);
    directory_image_release(image);
    return found;
}

/** A sweep enlarges the directory, and clears leftovers: a drop can be interrupted, and its client need not return. The
 * region would then count for a quota, and keep its data, for ever. */
static void queue_sweep(struct region_service *service)
{
    pthread_mutex_unlock(&service->lock);
    bool is_needed = has_leftovers(service->node) || enlarge_is_needed(service->node, false);
    pthread_mutex_lock(&service->lock);
    if (is_needed && !service->is_stopping && !find_lane(service, 0))
        (void)add_job(service, 0);
}

static void *dispatcher_main(void *arg)
{
    struct region_service *service = arg;
    uint64_t sweep_ns = clock_mono_ns() + SWEEP_NS, close_ns = 0;
    (void)pthread_setname_np(pthread_self(), "regions");
    LOCK_GUARD(&service->lock);
    while (!service->is_stopping || service->running_count > 0) {
        uint64_t now_ns = clock_mono_ns();
        close_ns = TAILQ_EMPTY(&service->lanes) ? close_ns : now_ns + IDLE_NS;
        uint64_t alone_until_ns = reap_jobs(service),
                 wake_ns = now_ns < alone_until_ns ? alone_until_ns : now_ns + IDLE_NS;
        struct job *job;
        if (now_ns >= sweep_ns) {
            sweep_ns = now_ns + SWEEP_NS;
            queue_sweep(service);
        } else if (service->grid ? now_ns >= close_ns : !TAILQ_EMPTY(&service->lanes)) {
            open_or_close_client(service);
        } else if (now_ns >= alone_until_ns && (job = take_job(service, false))) {
            start_job(service, job);
        } else if (!service->is_stopping || service->running_count > 0) {
            (void)clock_cond_wait(&service->changed, &service->lock, service->grid ? wake_ns : sweep_ns);
        }
    }
    return NULL;
}

/* ---- the interface ---- */

enum mcomp_status region_service_submit(struct region_service *service, struct retained_request *retained,
                                        const struct region_request *request, struct err *err)
{
    uint64_t tenant = retained->caller.tenant->number;
    LOCK_GUARD(&service->lock);
    const struct lane *lane = find_lane(service, tenant);
    if (service->is_stopping)
        return err_set(err, MCOMP_UNAVAILABLE, NODE_STOPPING_TEXT);
    if (lane && lane->queued >= QUEUED_PER_TENANT_MAX)
        return err_set(err, MCOMP_UNAVAILABLE, "%s already waits for %u changes of regions: try again later",
                       retained->caller.tenant->name, lane->queued);
    struct job *job = add_job(service, tenant);
    if (!job)
        return err_set(err, MCOMP_UNAVAILABLE, REPLY_NO_MEMORY_TEXT);
    job->retained = retained;
    job->rights = rights_hold(retained->caller.held_rights);
    job->request = *request;
    job->deadline_ns = retained->deadline_ns;
    job->give_up_ns = retained->give_up_ns;
    pthread_cond_broadcast(&service->changed);
    return MCOMP_OK;
}

bool region_service_request_lock_table(struct region_service *service)
{
    LOCK_GUARD(&service->lock);
    if (clock_mono_ns() < service->lock_table_retry_ns)
        return false;
    struct job *job = service->has_lock_table_job || service->is_stopping ? NULL : add_job(service, 0);
    if (job) {
        job->is_for_lock_table = service->has_lock_table_job = true;
        pthread_cond_broadcast(&service->changed);
    }
    return true;
}

void region_service_yield(struct region_service *service, size_t entries)
{
    if (!service || entries <= REGION_SLOTS_DEFAULT)
        return;
    LOCK_GUARD(&service->lock);
    if (!service->yield_until_ns)
        service->yield_until_ns = clock_mono_ns() + entries * YIELD_NS_PER_ENTRY;
}

void region_service_get_problem(struct region_service *service, char text[ERR_TEXT_BYTES])
{
    LOCK_GUARD(&service->lock);
    memcpy(text, service->enlarge_problem, ERR_TEXT_BYTES);
}

static void free_service(struct region_service *service)
{
    mcomp_close(service->grid);
    pthread_cond_destroy(&service->changed);
    pthread_mutex_destroy(&service->lock);
    free(service);
}

enum mcomp_status region_service_start(struct region_service **started, const struct node *node, bool is_second,
                                       const struct config_endpoint *listen_at, struct err *err)
{
    if (!node_holds_directory(node))
        return MCOMP_OK;
    struct region_service *service = malloc(sizeof *service);
    if (!service)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the changes of regions");
    *service = (struct region_service){.node = node, .listen_at = listen_at, .is_second = is_second};
    pthread_mutex_init(&service->lock, NULL);
    clock_cond_init(&service->changed);
    TAILQ_INIT(&service->lanes);
    TAILQ_INIT(&service->running);
    int rc = pthread_create(&service->dispatcher, NULL, dispatcher_main, service);
    if (rc != 0) {
        free_service(service);
        return err_thread(err, rc, "start the thread for the changes of regions");
    }
    *started = service;
    return MCOMP_OK;
}

static bool has_unfinished_job(const struct region_service *service)
{
    const struct job *job;
    TAILQ_FOREACH (job, &service->running, link) {
        if (!job->is_done)
            return true;
    }
    return false;
}

void region_service_begin_stop(struct region_service *service)
{
    if (!service)
        return;
    uint64_t until_ns = clock_mono_ns() + STOP_GRACE_NS;
    struct job *job;
    LOCK_GUARD(&service->lock);
    service->is_stopping = true;
    refuse_queued_jobs(service, NODE_STOPPING_TEXT);
    pthread_cond_broadcast(&service->changed);
    while (has_unfinished_job(service) && clock_cond_wait(&service->changed, &service->lock, until_ns)) {
    }
    TAILQ_FOREACH (job, &service->running, link)
        refuse(job, MCOMP_UNAVAILABLE, NODE_STOPPING_TEXT);
}

void region_service_stop(struct region_service *service)
{
    if (!service)
        return;
    pthread_join(service->dispatcher, NULL);
    free_service(service);
}
