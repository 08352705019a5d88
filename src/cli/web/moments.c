/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/moments.h"

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <jansson.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "cli/data/temp_file.h"
#include "base/clock.h"
#include "base/limits.h"

#define READY_NS UINT64_C(600000000000) /* allows time to fetch a large snapshot from a node */
#define LINE_BYTES 16384u

/** Reads the line that `mcomp serve` prints when it is ready. */
static enum mcomp_status read_ready_line(const struct command *command, char line[LINE_BYTES], struct err *err)
{
    uint64_t until_ns = clock_mono_ns() + READY_NS, now_ns;
    size_t used = 0;
    while (used < LINE_BYTES - 1 && (now_ns = clock_mono_ns()) < until_ns) {
        struct pollfd fds = {.fd = command->out, .events = POLLIN};
        if (poll(&fds, 1, (int)((until_ns - now_ns) / NS_PER_MS + 1)) <= 0)
            continue;
        ssize_t n = read(command->out, line + used, LINE_BYTES - 1 - used);
        if (n <= 0)
            break;
        used += (size_t)n;
        line[used] = '\0';
        if (line[used - 1] == '\n')
            return MCOMP_OK;
    }
    if (clock_mono_ns() >= until_ns)
        return err_set(err, MCOMP_DEADLINE_EXCEEDED, "the snapshot did not come within 10 minutes");
    ssize_t n = read(command->err, line, LINE_BYTES - 1);
    line[MAX(n, 0)] = '\0';
    line[strcspn(line, "\n")] = '\0';
    return err_set(err, MCOMP_UNAVAILABLE, "%s", line[0] ? line : "mcomp serve exited without a message");
}

static enum mcomp_status wait_until_ready(struct past_state *moment, struct err *err)
{
    char line[LINE_BYTES];
    enum mcomp_status code = read_ready_line(&moment->command, line, err);
    if (code != MCOMP_OK)
        return code;
    json_t *json = json_loads(line, 0, NULL);
    const char *path = json_string_value(json_object_get(json, "path")),
               *file = json_string_value(json_object_get(json, "file"));
    const char *error_text = json_string_value(json_object_get(json_object_get(json, "error"), "text"));
    snprintf(moment->path, sizeof moment->path, "%s", path ? path : "");
    snprintf(moment->file, sizeof moment->file, "%s", file ? file : "");
    moment->time_ms =
        (uint64_t)(json_number_value(json_object_get(json_object_get(json, "header"), "cut_utc_ns")) / 1e6);
    if (!path)
        code = err_set(err, MCOMP_UNAVAILABLE, "%s",
                       error_text ? error_text : "mcomp serve did not say where its file is");
    json_decref(json);
    return code;
}

static void destroy_past_state(void *object)
{
    struct past_state *moment = object;
    mcomp_close(moment->grid);
    (void)command_wait(&moment->command, true);
    (void)unlink(moment->config);
    free(moment);
}

static enum mcomp_status start_server(const struct past_state_cache *moments, struct past_state *moment,
                                      const char *name, unsigned number, struct err *err)
{
    struct command_line command_line = {0};
    struct mcomp_error error;
    char listen[96];
    snprintf(moment->config, sizeof moment->config, "%s/%u.cfg", moments->directory, number);
    snprintf(listen, sizeof listen, "%s:%u", moments->directory,
             1 + number % (UINT16_MAX / GRID_NODES_MAX) * GRID_NODES_MAX);
    const char *const all[] = {moments->program,
                               "--json",
                               moments->grid_args[0],
                               moments->grid_args[1],
                               "serve",
                               "--listen",
                               listen,
                               "--write-config",
                               moment->config,
                               "--",
                               name};
    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        command_add(&command_line, all[i]);
    enum mcomp_status code = command_start(&moment->command, &command_line, err);
    if (code != MCOMP_OK)
        return code;
    code = wait_until_ready(moment, err);
    if (code == MCOMP_OK && (mcomp_open(&moment->grid, moment->config, NULL, &error) != MCOMP_OK ||
                             mcomp_refresh_nodes(moment->grid, MCOMP_TIMEOUT_DEFAULT, &error) != MCOMP_OK))
        code = err_set(err, error.status, "%s", error.text);
    if (code == MCOMP_OK)
        mcomp_set_strict_names(moment->grid, false);
    if (code != MCOMP_OK) {
        mcomp_close(moment->grid);
        (void)command_wait(&moment->command, true);
    }
    return code;
}

/** Cache callback: starts `mcomp serve` for the named past state. */
static enum mcomp_status create_past_state(void *arg, const char *name, void **object, struct err *err)
{
    struct past_state_cache *moments = arg;
    struct past_state *moment = calloc(1, sizeof *moment);
    if (!moment)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status code = start_server(moments, moment, name, atomic_fetch_add(&moments->count, 1), err);
    if (code == MCOMP_OK)
        *object = moment;
    else
        free(moment);
    return code;
}

enum mcomp_status past_state_cache_open(struct past_state_cache *moments, const char *program,
                                        const char *const *grid_args, struct err *err)
{
    *moments = (struct past_state_cache){.program = program, .grid_args = grid_args};
    const char *directory = temp_file_directory("/tmp");
    int n = snprintf(moments->directory, sizeof moments->directory, "%s/mcomp-web-XXXXXX",
                     directory[0] == '/' && strlen(directory) < 32 ? directory : "/tmp");
    if (n < 0 || !mkdtemp(moments->directory)) /* created with mode 0700 */
        return err_sys(err, errno, "cannot create a directory in %s", directory);
    object_cache_open(&moments->cache, &(struct object_callbacks){
                                           .create = create_past_state, .destroy = destroy_past_state, .arg = moments});
    return MCOMP_OK;
}

void past_state_cache_close(struct past_state_cache *moments)
{
    object_cache_close(&moments->cache);
    (void)rmdir(moments->directory);
}

enum mcomp_status past_state_check_name(const char *name, struct err *err)
{
    if (strlen(name) < PAST_STATE_NAME_BYTES && !strchr(name, '/') && name[0] != '\0')
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "at: use the name of a snapshot that the nodes have");
}

enum mcomp_status past_state_acquire(struct past_state_cache *moments, const char *name, struct past_state **moment,
                                     struct err *err)
{
    void *object = NULL;
    enum mcomp_status code = past_state_check_name(name, err);
    if (code == MCOMP_OK)
        code = object_cache_acquire(&moments->cache, name, &object, err);
    *moment = object;
    return code;
}

void past_state_release(struct past_state_cache *moments, const struct past_state *moment)
{
    object_cache_release(&moments->cache, moment);
}
