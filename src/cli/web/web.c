/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/web.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include <jansson.h>
#include <microhttpd.h>

#include "base/random.h"
#include "base/text.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/web/access.h"
#include "cli/web/contents/arrays.h"
#include "cli/web/contents/failed_jobs.h"
#include "cli/web/files.h"
#include "cli/web/input.h"
#include "cli/web/lists.h"
#include "cli/web/locks.h"
#include "cli/web/memory.h"
#include "cli/web/past_view.h"
#include "cli/web/regions.h"
#include "cli/web/contents/rows.h"
#include "cli/web/watcher.h"

#define CONNECTIONS_MAX 128u /* one browser opens up to six connections */
#define LISTEN_BACKLOG 64
#define IDLE_S 120u
#define TOKEN_BYTES (WEB_TOKEN_TEXT_BYTES / 2)
#define TOKEN_HEADER "X-Mcomp-Token"
#define WATCH_MS 15000u  /* long-poll timeout of /api/seconds */
#define REFRESH_MS 1000u /* the page must also load while all nodes are down */
#define ROWS_FRESH_MS 1000u
#define REGIONS_FRESH_MS 3000u
#define JOURNAL_FRESH_MS 5000u
#define JSON "application/json"
#define FILES "/files/" /* URL prefix of downloads, followed by a ticket */

/* Content Security Policy: the page may load only its own files, and may not be framed. */
#define POLICY                                                                                                                                 \
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'none'; " \
    "frame-ancestors 'none'; require-trusted-types-for 'script'"

struct web {
    struct web_options options;
    struct command_line top;
    struct public_url url;
    struct history history;
    struct watcher watcher;
    struct tile_cache tiles;
    struct response_cache responses;
    struct past_state_cache moments;
    struct comparison_cache comparisons;
    struct download_ticket_table tickets;
    struct job_selection_table selections;
    struct MHD_Daemon *daemon;
    struct MHD_Daemon *old_daemon; /* serves the connections that have the previous certificate, or NULL */
    int old_fd;                    /* its listening socket */
    int fd;                        /* listening socket */
    bool has_moments, has_watcher;
    bool is_loopback, is_wildcard;
    char token[WEB_TOKEN_TEXT_BYTES];
    char address[2 * ACCESS_URL_BYTES + 64];
};

/* ---- sending responses ---- */

/** Adds the header X-Mcomp-Warning. Its value is a JSON string, which keeps it on one line and in ASCII. */
static void add_warning(struct MHD_Response *http_response, const char *warning)
{
    char line[ERR_TEXT_BYTES];
    text_show(line, sizeof line, warning, strcspn(warning, "\n"));
    json_t *json = json_string(line);
    char *value = json_dumps(json, JSON_ENCODE_ANY | JSON_ENSURE_ASCII);
    if (value)
        (void)MHD_add_response_header(http_response, "X-Mcomp-Warning", value);
    free(value);
    json_decref(json);
}

static enum MHD_Result send_response(struct MHD_Connection *connection, const struct web_response *response,
                                     const char *type, enum MHD_ResponseMemoryMode mode)
{
    struct MHD_Response *http_response =
        response->text ? MHD_create_response_from_buffer(response->bytes, response->text, mode) : NULL;
    if (!http_response) {
        if (mode == MHD_RESPMEM_MUST_FREE)
            free(response->text);
        return MHD_NO;
    }
    (void)MHD_add_response_header(http_response, MHD_HTTP_HEADER_CONTENT_TYPE, type);
    (void)MHD_add_response_header(http_response, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store");
    (void)MHD_add_response_header(http_response, "Content-Security-Policy", POLICY);
    (void)MHD_add_response_header(http_response, "X-Content-Type-Options", "nosniff");
    (void)MHD_add_response_header(http_response, "Referrer-Policy", "no-referrer");
    (void)MHD_add_response_header(http_response, "Cross-Origin-Resource-Policy", "same-origin");
    if (response->is_truncated)
        (void)MHD_add_response_header(http_response, "X-Mcomp-Cut", "1");
    if (response->warning[0])
        add_warning(http_response, response->warning);
    enum MHD_Result result = MHD_queue_response(connection, response->code, http_response);
    MHD_destroy_response(http_response);
    return result;
}

/** Sends a JSON response, and frees its text. */
static enum MHD_Result send_json(struct MHD_Connection *connection, struct web_response response)
{
    return send_response(connection, &response, JSON, MHD_RESPMEM_MUST_FREE);
}

/** Sends {"error": TEXT} with the HTTP status `code`. */
static enum MHD_Result send_error(struct MHD_Connection *connection, unsigned code, const char *text)
{
    return send_json(connection, response_from_error(code, text));
}

/** Sends `err` with status 400 if the request was invalid, and 503 otherwise. */
static enum MHD_Result send_failure(struct MHD_Connection *connection, const struct err *err)
{
    return send_error(connection,
                      err->code == MCOMP_INVALID_ARGUMENT ? MHD_HTTP_BAD_REQUEST : MHD_HTTP_SERVICE_UNAVAILABLE,
                      err->text);
}

/* ---- access control ---- */

static const char *get_header(struct MHD_Connection *connection, const char *name)
{
    return MHD_lookup_connection_value(connection, MHD_HEADER_KIND, name);
}

/** Returns true if `token` is correct. Compares the characters in constant time. */
static bool is_valid_token(const struct web *web, const char *token)
{
    if (!token || strlen(token) != 2 * TOKEN_BYTES)
        return false;
    unsigned differs = 0;
    for (size_t i = 0; i < 2 * TOKEN_BYTES; i++)
        differs |= (unsigned)(token[i] ^ web->token[i]);
    return !differs;
}

static bool is_same_origin(const struct web *web, struct MHD_Connection *connection)
{
    const struct origin_headers headers = {.fetch_site = get_header(connection, "Sec-Fetch-Site"),
                                           .origin = get_header(connection, MHD_HTTP_HEADER_ORIGIN),
                                           .host = get_header(connection, MHD_HTTP_HEADER_HOST),
                                           .forwarded_host = get_header(connection, "X-Forwarded-Host"),
                                           .page_host = get_header(connection, "X-Mcomp-Host")};
    return access_is_same_origin(&web->url, &headers);
}

/** Removes the path of --url from a request's path, unless the proxy has done so. */
static const char *strip_prefix(const struct web *web, const char *path)
{
    size_t bytes = strlen(web->url.path);
    return strncmp(path, web->url.path, bytes) == 0 && path[bytes] == '/' ? path + bytes : path;
}

/* ---- API endpoints ---- */

/** Returns a query parameter, or NULL if it is absent or contains a NUL. */
static const char *get_parameter(struct MHD_Connection *connection, const char *name)
{
    const char *text = NULL;
    size_t bytes = 0;
    if (MHD_lookup_connection_value_n(connection, MHD_GET_ARGUMENT_KIND, name, strlen(name), &text, &bytes) !=
            MHD_YES ||
        !text || strlen(text) != bytes)
        return NULL;
    return text;
}

static enum MHD_Result handle_grid_info(const struct web *web, struct MHD_Connection *connection)
{
    char size[32];
    snprintf(size, sizeof size, "%llu", (unsigned long long)mcomp_segment_size(web->options.grid));
    /* the page asks again if its samples have more nodes */
    (void)!mcomp_refresh_nodes(web->options.grid, REFRESH_MS, NULL);
    json_t *json = json_pack("{s:s, s:i, s:s, s:b, s:s}", "grid", web->options.grid_name, "nodes",
                             (int)mcomp_total_nodes(web->options.grid), "segment_size", size, "write",
                             web->options.write, "version", MCOMP_VERSION);
    return send_json(connection, response_from_json(MHD_HTTP_OK, json));
}

static enum MHD_Result handle_sample_poll(struct web *web, struct MHD_Connection *connection)
{
    const char *from = get_parameter(connection, "from");
    object_cache_evict_idle(&web->moments.cache, PAST_STATE_IDLE_NS);
    struct web_response response = {.code = MHD_HTTP_OK,
                                    .text = watcher_poll(&web->watcher, from ? strtoull(from, NULL, 10) : 0, WATCH_MS)};
    response.bytes = response.text ? strlen(response.text) : 0;
    return send_response(connection, &response, JSON, MHD_RESPMEM_MUST_FREE);
}

/** Opens the past state named by the parameter `at`. Sets *moment to NULL if the request is for the live grid. */
static enum mcomp_status acquire_past_state(struct web *web, struct MHD_Connection *connection,
                                            struct past_state **moment, struct err *err)
{
    const char *at = get_parameter(connection, "at");
    *moment = NULL;
    return at ? past_state_acquire(&web->moments, at, moment, err) : MCOMP_OK;
}

static enum MHD_Result handle_list(struct web *web, struct MHD_Connection *connection, const struct list_endpoint *list)
{
    struct list_context context = {&web->responses, web->options.program, web->options.grid_args};
    const char *value[2] = {0};
    char text[64];
    struct past_state *moment = NULL;
    struct err err;
    for (unsigned i = 0; i < 2 && list->operand[i]; i++) {
        value[i] = get_parameter(connection, list->operand[i]);
        if (!value[i]) {
            snprintf(text, sizeof text, "%s is missing, or is not a string", list->operand[i]);
            return send_error(connection, MHD_HTTP_BAD_REQUEST, text);
        }
        if (strcmp(list->operand[i], "at") == 0 && past_state_check_name(value[i], &err) != MCOMP_OK)
            return send_error(connection, MHD_HTTP_BAD_REQUEST, err.text);
    }
    bool restores = list->operand[0] && strcmp(list->operand[0], "at") == 0;
    if ((restores || !list->modifies_grid) && acquire_past_state(web, connection, &moment, &err) != MCOMP_OK)
        return send_failure(connection, &err);
    const char *const moment_args[] = {"--config", moment ? moment->config : NULL};
    if (restores)
        /* restore the file that the page showed, even if the nodes have deleted the snapshot since */
        value[0] = moment->path;
    else if (moment)
        context.grid_args = moment_args;
    if (get_parameter(connection, "fresh"))
        response_cache_invalidate(&web->responses);
    struct web_response response = list_endpoint_run(&context, list, value);
    if (restores && response.code == MHD_HTTP_OK) {
        char event[HISTORY_TEXT_BYTES];
        snprintf(event, sizeof event, "%s restored", value[1] ? value[1] : "grid");
        history_add_event(&web->history, event);
    }
    if (moment)
        past_state_release(&web->moments, moment);
    return send_response(connection, &response, JSON, MHD_RESPMEM_MUST_FREE);
}

static enum MHD_Result handle_regions(struct web *web, struct MHD_Connection *connection)
{
    struct past_state *moment;
    struct err err;
    if (acquire_past_state(web, connection, &moment, &err) != MCOMP_OK)
        return send_failure(connection, &err);
    struct web_response response =
        response_cache_get(&web->responses, moment ? moment->config : "regions", REGIONS_FRESH_MS,
                           regions_build_response, moment ? moment->grid : web->options.grid);
    if (moment)
        past_state_release(&web->moments, moment);
    return send_json(connection, response);
}

/** Sends {"found": B}: whether the parameter `name` is the long name of a region. Lists show it in full from then on.
 */
static enum MHD_Result handle_long_name(struct web *web, struct MHD_Connection *connection)
{
    const char *name = get_parameter(connection, "name");
    struct past_state *moment;
    struct err err;
    if (!name)
        return send_error(connection, MHD_HTTP_BAD_REQUEST, "name is missing, or is not a string");
    if (acquire_past_state(web, connection, &moment, &err) != MCOMP_OK)
        return send_failure(connection, &err);
    const bool is_found = regions_learn_name(moment ? moment->grid : web->options.grid, name);
    if (moment)
        past_state_release(&web->moments, moment);
    if (is_found)
        response_cache_invalidate(&web->responses);
    return send_json(connection, response_from_json(MHD_HTTP_OK, json_pack("{s:b}", "found", is_found)));
}

static enum MHD_Result handle_rows(struct web *web, struct MHD_Connection *connection)
{
    struct past_state *moment;
    struct err err;
    char key[RESPONSE_KEY_BYTES + 1]; /* one byte extra, so that a truncated key is too long to be cached */
    if (acquire_past_state(web, connection, &moment, &err) != MCOMP_OK)
        return send_failure(connection, &err);
    struct rows_query query = {.grid = moment ? moment->grid : web->options.grid,
                               .kind = get_parameter(connection, "kind"),
                               .name = get_parameter(connection, "name"),
                               .cursor = get_parameter(connection, "cursor"),
                               .state = get_parameter(connection, "state"),
                               .id = get_parameter(connection, "id"),
                               .prefix = get_parameter(connection, "prefix"),
                               .limit = get_parameter(connection, "limit"),
                               .period = get_parameter(connection, "period")};
    const char *const parts[] = {"rows",       moment ? moment->config : NULL,
                                 query.kind,   query.name,
                                 query.cursor, query.state,
                                 query.prefix, query.limit,
                                 query.period};
    size_t used = 0;
    for (size_t i = 0; i < sizeof parts / sizeof *parts && used < sizeof key; i++)
        used += (size_t)snprintf(key + used, sizeof key - used, "%d %s ", parts[i] ? (int)strlen(parts[i]) : -1,
                                 parts[i] ? parts[i] : "");
    struct web_response response =
        query.id ? rows_build_response(&query)
                 : response_cache_get(&web->responses, key, ROWS_FRESH_MS, rows_build_response, &query);
    if (moment)
        past_state_release(&web->moments, moment);
    return send_json(connection, response);
}

/** Sends {"time_ms": N}: the actual time of a past state's data. */
static enum MHD_Result handle_past_state_time(struct web *web, struct MHD_Connection *connection)
{
    struct past_state *moment;
    struct err err;
    if (acquire_past_state(web, connection, &moment, &err) != MCOMP_OK)
        return send_failure(connection, &err);
    if (!moment)
        return send_error(connection, MHD_HTTP_BAD_REQUEST, "at is missing, or is not a string");
    json_t *json = json_pack("{s:I}", "time_ms", (json_int_t)moment->time_ms);
    past_state_release(&web->moments, moment);
    return send_json(connection, response_from_json(MHD_HTTP_OK, json));
}

/** response_cache_get() callback: returns {"start_ms": N}, the oldest time that the journals cover, or 0. */
static struct web_response get_journal_start(void *arg)
{
    const struct web_options *options = arg;
    uint64_t start_ns;
    struct err err;
    if (options->find_journal_start(options->journal_arg, &start_ns, &err) != MCOMP_OK)
        return response_from_error(MHD_HTTP_BAD_GATEWAY, err.text);
    return response_from_json(MHD_HTTP_OK,
                              json_pack("{s:I}", "start_ms", (json_int_t)((start_ns + NS_PER_MS - 1) / NS_PER_MS)));
}

static enum MHD_Result handle_history(struct web *web, struct MHD_Connection *connection)
{
    const char *text = get_parameter(connection, "seconds");
    uint64_t seconds;
    struct err err;
    if (!text || units_parse_integer(text, &seconds, &err) != MCOMP_OK || seconds > UINT32_MAX)
        return send_error(connection, MHD_HTTP_BAD_REQUEST, "seconds: use the length of the timeline");
    return send_json(connection, response_from_json(MHD_HTTP_OK, history_json(&web->history, (uint32_t)seconds)));
}

static enum mcomp_status get_bytes(struct web *web, struct MHD_Connection *connection, struct web_response *response,
                                   struct err *err)
{
    struct past_state *moment;
    enum mcomp_status code = acquire_past_state(web, connection, &moment, err);
    if (code != MCOMP_OK)
        return code;
    code =
        memory_get_bytes(moment ? moment->grid : web->options.grid, get_parameter(connection, "pages"), response, err);
    if (moment)
        past_state_release(&web->moments, moment);
    return code;
}

static enum mcomp_status get_map(struct web *web, struct MHD_Connection *connection, struct web_response *response,
                                 struct err *err)
{
    const char *from = get_parameter(connection, "from"), *to = get_parameter(connection, "to");
    struct map_params params = {.cell = get_parameter(connection, "cell"),
                                .tiles = get_parameter(connection, "tiles"),
                                .by = get_parameter(connection, "by"),
                                .since = get_parameter(connection, "since"),
                                .after = get_parameter(connection, "after")};
    enum mcomp_status code =
        from && to ? comparison_acquire(&web->comparisons, from, to, &params.changes, err) : MCOMP_OK;
    if (code == MCOMP_OK)
        code = memory_get_map(&web->tiles, &params, response, err);
    if (params.changes)
        comparison_release(&web->comparisons, params.changes);
    return code;
}

static enum MHD_Result handle_memory(struct web *web, struct MHD_Connection *connection, bool is_map)
{
    struct web_response response;
    struct err err;
    enum mcomp_status code =
        is_map ? get_map(web, connection, &response, &err) : get_bytes(web, connection, &response, &err);
    return code == MCOMP_OK ? send_response(connection, &response, "application/octet-stream", MHD_RESPMEM_MUST_FREE)
                            : send_failure(connection, &err);
}

/** Implements web_query.get_parameter. `arg` is the connection. */
static const char *lookup_parameter(void *arg, const char *name)
{
    return get_parameter(arg, name);
}

/** Sends the document or the error, and releases the document. */
static enum MHD_Result send_result(struct MHD_Connection *connection, enum mcomp_status code, json_t *json,
                                   const struct err *err)
{
    if (code == MCOMP_OK)
        return send_json(connection, response_from_json(MHD_HTTP_OK, json));
    json_decref(json);
    return send_failure(connection, err);
}

static enum MHD_Result handle_comparison(struct web *web, struct MHD_Connection *connection, const char *path)
{
    json_t *json = NULL;
    struct err err;
    enum mcomp_status code = handle_comparison_request(
        &web->comparisons, path, &(struct web_query){lookup_parameter, connection, NULL}, &json, &err);
    return send_result(connection, code, json, &err);
}

/** An endpoint that builds an uncached document from the live grid, or from the past state in the parameter `at`. */
typedef enum mcomp_status grid_reader(struct mcomp *grid, const struct web_query *query, json_t **json,
                                      struct err *err);

static const struct {
    const char *path;
    grid_reader *read;
} readers[] = {{"/api/summary", arrays_get_summary},    {"/api/elements", arrays_get_elements},
               {"/api/value", arrays_get_value},        {"/api/table-options", arrays_get_options},
               {"/api/parse-bytes", input_parse_bytes}, {"/api/parse-time", input_parse_time}};

static enum MHD_Result handle_reader(struct web *web, struct MHD_Connection *connection, grid_reader *read)
{
    struct past_state *moment;
    json_t *json = NULL;
    struct err err;
    enum mcomp_status code = acquire_past_state(web, connection, &moment, &err);
    if (code == MCOMP_OK)
        code = read(moment ? moment->grid : web->options.grid,
                    &(struct web_query){lookup_parameter, connection, moment ? moment->path : NULL}, &json, &err);
    if (moment)
        past_state_release(&web->moments, moment);
    return send_result(connection, code, json, &err);
}

struct job_endpoint {
    const char *path;
    enum { JOBS_SELECT, JOBS_CHANGE_SELECTION, JOBS_CHANGE_ONE } action;
    bool removes;
};

static const struct job_endpoint *find_job_endpoint(const char *path)
{
    static const struct job_endpoint endpoints[] = {
        {"/api/select-failed", JOBS_SELECT, false},
        {"/api/retry-all-failed", JOBS_CHANGE_SELECTION, false},
        {"/api/remove-all-failed", JOBS_CHANGE_SELECTION, true},
        {"/api/retry", JOBS_CHANGE_ONE, false},
        {"/api/remove-failed", JOBS_CHANGE_ONE, true},
    };
    for (size_t i = 0; i < sizeof endpoints / sizeof *endpoints; i++)
        if (strcmp(path, endpoints[i].path) == 0)
            return &endpoints[i];
    return NULL;
}

static enum MHD_Result handle_failed_jobs(struct web *web, struct MHD_Connection *connection,
                                          const struct job_endpoint *endpoint)
{
    const struct web_query query = {lookup_parameter, connection, NULL};
    struct mcomp *grid = web->options.grid;
    json_t *json = NULL;
    struct err err;
    enum mcomp_status code;
    if (endpoint->action == JOBS_SELECT)
        code = failed_jobs_select(&web->selections, grid, &query, &json, &err);
    else if (endpoint->action == JOBS_CHANGE_SELECTION)
        code = failed_jobs_change(&web->selections, grid, &query, endpoint->removes, &json, &err);
    else
        code = failed_jobs_change_one(grid, &query, endpoint->removes, &json, &err);
    response_cache_invalidate(&web->responses);
    return send_result(connection, code, json, &err);
}

static enum MHD_Result handle_locks(struct web *web, struct MHD_Connection *connection)
{
    struct web_response response = locks_get_response(&web->responses, web->options.grid);
    return send_response(connection, &response, JSON, MHD_RESPMEM_MUST_FREE);
}

static enum MHD_Result handle_written_pages(const struct web *web, struct MHD_Connection *connection)
{
    const char *since = get_parameter(connection, "since");
    struct web_response response;
    struct err err;
    char *end;
    unsigned long round = since ? strtoul(since, &end, 10) : 0;
    if (!since || *end || round == 0 || round > UINT32_MAX)
        return send_error(connection, MHD_HTTP_BAD_REQUEST, "since: use the number of a snapshot");
    enum mcomp_status code = regions_count_written(web->options.grid, (uint32_t)round, &response, &err);
    return code == MCOMP_OK ? send_response(connection, &response, JSON, MHD_RESPMEM_MUST_FREE)
                            : send_failure(connection, &err);
}

/* ---- downloads ---- */

/** Prepares the snapshot file of a past state, and sends a one-time download path. */
static enum MHD_Result handle_download_ticket(struct web *web, struct MHD_Connection *connection)
{
    struct past_state *moment = NULL;
    struct err err;
    char ticket[TICKET_BYTES];
    if (!get_parameter(connection, "at"))
        return send_error(connection, MHD_HTTP_BAD_REQUEST, "at is missing, or is not a string");
    if (acquire_past_state(web, connection, &moment, &err) != MCOMP_OK)
        return send_failure(connection, &err);
    past_state_release(&web->moments, moment);
    download_ticket_issue(&web->tickets, get_parameter(connection, "at"), ticket);
    json_t *json = json_pack("{s:s+}", "path", FILES, ticket);
    return send_json(connection, response_from_json(MHD_HTTP_OK, json));
}

/** Sends the snapshot file of a past state. The open descriptor keeps it readable even if the state is evicted from the
 *  cache. */
static enum MHD_Result send_file(struct MHD_Connection *connection, const struct past_state *moment)
{
    char disposition[PAST_STATE_NAME_BYTES + 32];
    struct stat st;
    int fd = open(moment->path, O_RDONLY | O_CLOEXEC);
    struct MHD_Response *http_response =
        fd >= 0 && fstat(fd, &st) == 0 ? MHD_create_response_from_fd64((uint64_t)st.st_size, fd) : NULL;
    if (!http_response) {
        if (fd >= 0)
            close(fd);
        return send_error(connection, MHD_HTTP_SERVICE_UNAVAILABLE,
                          "the file of this snapshot cannot be read: try again");
    }
    snprintf(disposition, sizeof disposition, "attachment; filename=\"%s\"", moment->file);
    for (char *c = strchr(disposition, '"') + 1; c[0] && c[1]; c++)
        if (*c < ' ' || *c == '"' || *c == '\\' || *c == 0x7f)
            *c = '_';
    (void)MHD_add_response_header(http_response, MHD_HTTP_HEADER_CONTENT_TYPE, "application/octet-stream");
    (void)MHD_add_response_header(http_response, MHD_HTTP_HEADER_CONTENT_DISPOSITION, disposition);
    (void)MHD_add_response_header(http_response, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store");
    (void)MHD_add_response_header(http_response, "X-Content-Type-Options", "nosniff");
    enum MHD_Result result = MHD_queue_response(connection, MHD_HTTP_OK, http_response);
    MHD_destroy_response(http_response);
    return result;
}

static enum MHD_Result handle_download(struct web *web, struct MHD_Connection *connection, const char *ticket)
{
    char name[PAST_STATE_NAME_BYTES];
    struct past_state *moment;
    struct err err;
    if (!download_ticket_redeem(&web->tickets, ticket, name))
        return send_error(connection, MHD_HTTP_NOT_FOUND,
                          "this address was good once, and for a minute: download the snapshot from the page again");
    if (past_state_acquire(&web->moments, name, &moment, &err) != MCOMP_OK)
        return send_failure(connection, &err);
    enum MHD_Result result = send_file(connection, moment);
    past_state_release(&web->moments, moment);
    return result;
}

static enum MHD_Result route_api_request(struct web *web, struct MHD_Connection *connection, const char *path,
                                         bool is_post)
{
    const struct list_endpoint *list = list_endpoint_find(path);
    const struct job_endpoint *jobs = find_job_endpoint(path);
    const bool needs_write = (list && list->modifies_grid) || jobs;
    if (needs_write && !web->options.write)
        return send_error(connection, MHD_HTTP_FORBIDDEN,
                          "this page is read-only: 'mcomp web --write' lets it change something");
    if (is_post != needs_write)
        return send_error(connection, MHD_HTTP_METHOD_NOT_ALLOWED, "use GET to read, and POST to change something");
    if (list)
        return handle_list(web, connection, list);
    if (jobs)
        return handle_failed_jobs(web, connection, jobs);
    for (size_t i = 0; i < sizeof readers / sizeof *readers; i++)
        if (strcmp(path, readers[i].path) == 0)
            return handle_reader(web, connection, readers[i].read);
    if (strcmp(path, "/api/grid") == 0)
        return handle_grid_info(web, connection);
    if (strcmp(path, "/api/seconds") == 0)
        return handle_sample_poll(web, connection);
    if (strcmp(path, "/api/map") == 0 || strcmp(path, "/api/bytes") == 0)
        return handle_memory(web, connection, strcmp(path, "/api/map") == 0);
    if (strcmp(path, "/api/regions") == 0)
        return handle_regions(web, connection);
    if (strcmp(path, "/api/long-name") == 0)
        return handle_long_name(web, connection);
    if (strcmp(path, "/api/rows") == 0)
        return handle_rows(web, connection);
    if (strcmp(path, "/api/moment") == 0)
        return handle_past_state_time(web, connection);
    if (strcmp(path, "/api/journal") == 0)
        return send_json(connection, response_cache_get(&web->responses, "journal", JOURNAL_FRESH_MS, get_journal_start,
                                                        &web->options));
    if (strcmp(path, "/api/history") == 0)
        return handle_history(web, connection);
    if (strcmp(path, "/api/locks") == 0)
        return handle_locks(web, connection);
    if (strcmp(path, "/api/written") == 0)
        return handle_written_pages(web, connection);
    if (strcmp(path, "/api/ticket") == 0)
        return handle_download_ticket(web, connection);
    if (is_comparison_endpoint(path))
        return handle_comparison(web, connection, path);
    return send_error(connection, MHD_HTTP_NOT_FOUND, "there is no such list");
}

static enum MHD_Result handle_request(void *arg, struct MHD_Connection *connection, const char *path,
                                      const char *method, const char *version UNUSED, const char *upload UNUSED,
                                      size_t *upload_bytes, void **state)
{
    static int seen;
    struct web *web = arg;
    if (!*state) { /* first call, after the headers; respond once the body has been discarded */
        *state = &seen;
        return MHD_YES;
    }
    if (*upload_bytes) {
        *upload_bytes = 0;
        return MHD_YES;
    }
    path = strip_prefix(web, path);
    bool is_post = strcmp(method, MHD_HTTP_METHOD_POST) == 0,
         is_get = strcmp(method, MHD_HTTP_METHOD_GET) == 0 || strcmp(method, MHD_HTTP_METHOD_HEAD) == 0;
    if (!web->is_wildcard &&
        !access_allows_host(&web->url, web->options.listen.host, get_header(connection, MHD_HTTP_HEADER_HOST)))
        return send_error(
            connection, MHD_HTTP_FORBIDDEN,
            "unknown host name: use the address that mcomp web has printed, or start it with --url and the address that the browser shows");
    if (!is_post && !is_get)
        return send_error(connection, MHD_HTTP_METHOD_NOT_ALLOWED, "use GET or POST");
    if (is_get && strncmp(path, FILES, sizeof FILES - 1) == 0)
        return handle_download(web, connection, path + sizeof FILES - 1);
    if (strncmp(path, "/api/", 5) != 0) {
        const struct web_file *file = is_get ? web_file_find(path) : NULL;
        if (!file)
            return send_error(connection, MHD_HTTP_NOT_FOUND, "there is no such file");
        const struct web_response response = {
            .code = MHD_HTTP_OK, .text = (char *)(uintptr_t)file->text, .bytes = (size_t)(file->end - file->text)};
        return send_response(connection, &response, file->type, MHD_RESPMEM_PERSISTENT);
    }
    if (!is_valid_token(web, get_header(connection, TOKEN_HEADER)))
        return send_error(connection, MHD_HTTP_UNAUTHORIZED,
                          "open the address that mcomp web has printed, including the token after #");
    if (is_post && !is_same_origin(web, connection))
        return send_error(connection, MHD_HTTP_FORBIDDEN, "only the page itself may change something");
    return route_api_request(web, connection, path, is_post);
}

/* ---- startup and shutdown ---- */

static bool is_loopback(const struct sockaddr *address)
{
    if (address->sa_family == AF_INET)
        return ntohl(((const struct sockaddr_in *)(const void *)address)->sin_addr.s_addr) >> 24 == 127;
    return address->sa_family == AF_INET6 &&
           IN6_IS_ADDR_LOOPBACK(&((const struct sockaddr_in6 *)(const void *)address)->sin6_addr);
}

static bool is_wildcard_address(const struct sockaddr *address)
{
    if (address->sa_family == AF_INET)
        return ((const struct sockaddr_in *)(const void *)address)->sin_addr.s_addr == INADDR_ANY;
    return address->sa_family == AF_INET6 &&
           IN6_IS_ADDR_UNSPECIFIED(&((const struct sockaddr_in6 *)(const void *)address)->sin6_addr);
}

/** Creates the listening socket. Refuses a non-loopback address without TLS, unless that is allowed. */
static enum mcomp_status open_listener(struct web *web, int *fd, struct err *err)
{
    const struct config_endpoint *at = &web->options.listen;
    struct sockaddr_storage address;
    struct sockaddr *any = (struct sockaddr *)&address;
    socklen_t bytes;
    size_t count;
    int on = 1;
    enum mcomp_status code = config_resolve(at, true, &address, &bytes, 1, &count, err);
    if (code != MCOMP_OK)
        return code;
    web->is_loopback = is_loopback(any);
    web->is_wildcard = is_wildcard_address(any);
    if (!web->is_loopback && !web->options.certificate && !web->options.plain_http)
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "%s can be reached from other machines, and that needs TLS: give a certificate with --cert and --key, or listen at 127.0.0.1 and use "
            "'ssh -L %u:127.0.0.1:%u' from there. In a container whose port is published on 127.0.0.1, add --plain-http",
            at->text, at->port, at->port);
    *fd = strcmp(at->host, "*") == 0 ? socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0) : -1;
    if (*fd >= 0) { /* one socket for both families */
        const struct sockaddr_in6 both = {.sin6_family = AF_INET6, .sin6_port = htons(at->port)};
        bytes = sizeof both;
        memcpy(&address, &both, bytes);
        (void)setsockopt(*fd, IPPROTO_IPV6, IPV6_V6ONLY, &(int){0}, sizeof(int));
    } else {
        *fd = socket(address.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    }
    if (*fd >= 0 && setsockopt(*fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0 && bind(*fd, any, bytes) == 0 &&
        listen(*fd, LISTEN_BACKLOG) == 0)
        return MCOMP_OK;
    code = err_sys(err, errno, "cannot listen at %s", at->text);
    return code;
}

static enum mcomp_status start_daemon(struct web *web, int fd, const char *certificate, const char *key,
                                      struct MHD_Daemon **daemon, struct err *err)
{
    unsigned flags =
        MHD_USE_POLL_INTERNAL_THREAD | MHD_USE_THREAD_PER_CONNECTION | MHD_USE_ITC | (certificate ? MHD_USE_TLS : 0u);
    const struct MHD_OptionItem tls[] = {{MHD_OPTION_HTTPS_MEM_CERT, 0, (char *)(uintptr_t)certificate},
                                         {MHD_OPTION_HTTPS_MEM_KEY, 0, (char *)(uintptr_t)key},
                                         {MHD_OPTION_END, 0, NULL}},
                                none[] = {{MHD_OPTION_END, 0, NULL}};
    errno = 0;
    *daemon = MHD_start_daemon(flags, 0, NULL, NULL, handle_request, web, MHD_OPTION_LISTEN_SOCKET, fd,
                               MHD_OPTION_CONNECTION_LIMIT, CONNECTIONS_MAX, MHD_OPTION_CONNECTION_TIMEOUT, IDLE_S,
                               MHD_OPTION_ARRAY, certificate ? tls : none, MHD_OPTION_END);
    if (*daemon)
        return MCOMP_OK;
    if (certificate && !errno)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the certificate and its key cannot be used: both must be PEM files, and belong together");
    return err_sys(err, errno ? errno : ENOMEM, "cannot start to serve pages");
}

static void stop_old_daemon(const struct web *web)
{
    if (!web->old_daemon)
        return;
    MHD_stop_daemon(web->old_daemon);
    close(web->old_fd);
}

/* libmicrohttpd cannot change a daemon's certificate, so a new daemon takes over the listening socket. */
enum mcomp_status web_set_certificate(struct web *web, const char *certificate, const char *key, struct err *err)
{
    struct MHD_Daemon *daemon;
    struct stat original, copy;
    int fd = fcntl(web->fd, F_DUPFD_CLOEXEC, 0);
    if (fd < 0)
        return err_sys(err, errno, "cannot duplicate the listening socket");
    if (start_daemon(web, fd, certificate, key, &daemon, err) != MCOMP_OK) {
        /* only some failures close the socket */
        if (fstat(web->fd, &original) == 0 && fstat(fd, &copy) == 0 && S_ISSOCK(copy.st_mode) &&
            original.st_ino == copy.st_ino)
            close(fd);
        return err->code;
    }
    stop_old_daemon(web);
    web->old_fd = MHD_quiesce_daemon(web->daemon);
    web->old_daemon = web->daemon;
    web->daemon = daemon;
    web->fd = fd;
    return MCOMP_OK;
}

void web_generate_token(char token[WEB_TOKEN_TEXT_BYTES])
{
    uint8_t random[TOKEN_BYTES];
    random_fill(random, sizeof random);
    for (size_t i = 0; i < TOKEN_BYTES; i++)
        snprintf(token + 2 * i, 3, "%02x", random[i]);
}

static void format_address(struct web *web)
{
    const struct web_options *options = &web->options;
    const char *host = web->is_wildcard ? "localhost" : options->listen.host;
    bool is_v6 = strchr(host, ':') != NULL;
    if (options->url)
        snprintf(web->address, sizeof web->address, "%s%s/#token=%s", web->url.origin, web->url.path, web->token);
    else
        snprintf(web->address, sizeof web->address, "%s://%s%s%s:%u/#token=%s", options->certificate ? "https" : "http",
                 is_v6 ? "[" : "", host, is_v6 ? "]" : "", options->listen.port, web->token);
}

/** Opens the socket and starts all components. After a failure, the caller cleans up with destroy_web(). */
static enum mcomp_status start_components(struct web *web, struct err *err)
{
    const struct web_options *options = &web->options;
    if (!tile_cache_open(&web->tiles, options->grid))
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status code = options->url ? access_parse_url(&web->url, options->url, err) : MCOMP_OK;
    if (code == MCOMP_OK && web->fd < 0)
        code = open_listener(web, &web->fd, err);
    if (code == MCOMP_OK)
        code = past_state_cache_open(&web->moments, options->program, web->options.grid_args, err);
    web->has_moments = code == MCOMP_OK;
    if (web->has_moments)
        comparison_cache_open(&web->comparisons, &web->moments);
    if (code == MCOMP_OK)
        code = watcher_open(&web->watcher, &web->top, &web->history, &web->responses, err);
    web->has_watcher = code == MCOMP_OK;
    return code == MCOMP_OK ? start_daemon(web, web->fd, options->certificate, options->key, &web->daemon, err) : code;
}

static void destroy_web(struct web *web)
{
    if (web->has_watcher)
        watcher_cancel_polls(&web->watcher);
    stop_old_daemon(web);
    if (web->daemon)
        MHD_stop_daemon(web->daemon); /* also closes the socket */
    else if (web->fd >= 0)
        close(web->fd);
    if (web->has_watcher)
        watcher_close(&web->watcher);
    if (web->has_moments) {
        comparison_cache_close(&web->comparisons);
        past_state_cache_close(&web->moments);
    }
    pthread_mutex_destroy(&web->tickets.lock);
    job_selection_table_close(&web->selections);
    tile_cache_close(&web->tiles);
    response_cache_close(&web->responses);
    history_close(&web->history);
    free(web);
}

enum mcomp_status web_open(struct web **out, const struct web_options *options, struct err *err)
{
    struct web *web = calloc(1, sizeof *web);
    *out = NULL;
    if (!web)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    web->options = *options;
    web->fd = options->socket_fd ? options->socket_fd : -1;
    if (options->token)
        memcpy(web->token, options->token, sizeof web->token);
    else
        web_generate_token(web->token);
    response_cache_open(&web->responses);
    history_open(&web->history);
    pthread_mutex_init(&web->tickets.lock, NULL);
    job_selection_table_open(&web->selections);
    const char *const top[] = {options->program, "--json", options->grid_args[0], options->grid_args[1], "top"};
    for (size_t i = 0; i < sizeof top / sizeof *top; i++)
        command_add(&web->top, top[i]);
    enum mcomp_status code = start_components(web, err);
    if (code != MCOMP_OK) {
        destroy_web(web);
        return code;
    }
    format_address(web);
    *out = web;
    return MCOMP_OK;
}

const char *web_address(const struct web *web)
{
    return web->address;
}

void web_close(struct web *web)
{
    if (web)
        destroy_web(web);
}
