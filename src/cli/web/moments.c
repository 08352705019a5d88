/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/moments.h"

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <jansson.h>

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
        if (poll(&fds, 1, (int)((until_ns - now_ns) / 1000000 + 1)) <= 0)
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
    line[n > 0 ? n : 0] = '\0';
    line[strcspn(line, "\n")] = '\0';
    return err_set(err, MCOMP_UNAVAILABLE, "%s", line[0] ? line : "mcomp serve has ended without a word");
}

static enum mcomp_status wait_until_ready(struct moment *moment, struct err *err)
{
    char line[LINE_BYTES];
    enum mcomp_status code = read_ready_line(&moment->command, line, err);
    if (code != MCOMP_OK)
        return code;
    json_t *json = json_loads(line, 0, NULL);
    const char *path = json_string_value(json_object_get(json, "path")), *file = json_string_value(json_object_get(json, "file"));
    const char *error_text = json_string_value(json_object_get(json_object_get(json, "error"), "text"));
    snprintf(moment->path, sizeof moment->path, "%s", path ? path : "");
    snprintf(moment->file, sizeof moment->file, "%s", file ? file : "");
    moment->time_ms = (uint64_t)(json_number_value(json_object_get(json_object_get(json, "header"), "cut_utc_ns")) / 1e6);
    if (!path)
        code = err_set(err, MCOMP_UNAVAILABLE, "%s", error_text ? error_text : "mcomp serve did not say where its file is");
    json_decref(json);
    return code;
}

static void destroy_moment(void *object)
{
    struct moment *moment = object;
    mcomp_close(moment->grid);
    (void)command_wait(&moment->command, true);
    (void)unlink(moment->config);
    free(moment);
}

static enum mcomp_status start_server(const struct moments *moments, struct moment *moment, const char *name, unsigned number, struct err *err)
{
    struct command_line words = {0};
    struct mcomp_error error;
    char listen[96];
    snprintf(moment->config, sizeof moment->config, "%s/%u.cfg", moments->directory, number);
    snprintf(listen, sizeof listen, "%s:%u", moments->directory, 1 + number % (UINT16_MAX / GRID_NODES_MAX) * GRID_NODES_MAX);
    const char *const all[] = {moments->program, "--json", moments->where[0], moments->where[1], "serve", "--listen", listen,
                               "--write-config", moment->config, "--", name};
    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        command_add(&words, all[i]);
    enum mcomp_status code = command_start(&moment->command, &words, err);
    if (code != MCOMP_OK)
        return code;
    code = wait_until_ready(moment, err);
    if (code == MCOMP_OK && mcomp_open(&moment->grid, moment->config, NULL, &error) != MCOMP_OK)
        code = err_set(err, error.status, "%s", error.text);
    if (code != MCOMP_OK)
        (void)command_wait(&moment->command, true);
    return code;
}

/** Cache callback: starts `mcomp serve` for the named moment. */
static enum mcomp_status create_moment(void *arg, const char *name, void **object, struct err *err)
{
    struct moments *moments = arg;
    struct moment *moment = calloc(1, sizeof *moment);
    if (!moment)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status code = start_server(moments, moment, name, atomic_fetch_add(&moments->count, 1), err);
    if (code == MCOMP_OK)
        *object = moment;
    else
        free(moment);
    return code;
}

enum mcomp_status moments_open(struct moments *moments, const char *program, const char *const *where, struct err *err)
{
    *moments = (struct moments){.program = program, .where = where};
    const char *directory = getenv("TMPDIR");
    int n = snprintf(moments->directory, sizeof moments->directory, "%s/mcomp-web-XXXXXX",
                     directory && directory[0] == '/' && strlen(directory) < 32 ? directory : "/tmp");
    if (n < 0 || !mkdtemp(moments->directory)) /* created with mode 0700 */
        return err_sys(err, errno, "cannot make a folder in %s", directory ? directory : "/tmp");
    object_cache_open(&moments->cache, &(struct object_callbacks){.create = create_moment, .destroy = destroy_moment, .arg = moments});
    return MCOMP_OK;
}

void moments_close(struct moments *moments)
{
    object_cache_close(&moments->cache);
    (void)rmdir(moments->directory);
}

enum mcomp_status moment_check_name(const char *name, struct err *err)
{
    if (strlen(name) < MOMENT_NAME_BYTES && !strchr(name, '/') && name[0] != '\0')
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "at: use the name of a snapshot that the nodes have");
}

enum mcomp_status moments_acquire(struct moments *moments, const char *name, struct moment **moment, struct err *err)
{
    void *object = NULL;
    enum mcomp_status code = moment_check_name(name, err);
    if (code == MCOMP_OK)
        code = object_cache_acquire(&moments->cache, name, &object, err);
    *moment = object;
    return code;
}

void moments_release(struct moments *moments, const struct moment *moment)
{
    object_cache_release(&moments->cache, moment);
}
