/* SPDX-License-Identifier: Apache-2.0 */
/* See test/clients/under_faults.py. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#include "mcomp_jobs.h"
#include "mcomp_log.h"

#define T MCOMP_TIMEOUT_DEFAULT

static struct mcomp_error error;
static struct mcomp_value found;
static char key[100], text[2100];

/** Returns true if the key was found. Exits on any other error. */
static bool succeeded(enum mcomp_status status)
{
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND) {
        fprintf(stderr, "%s\n", error.text);
        exit(1);
    }
    return status == MCOMP_OK;
}

static void check(bool holds)
{
    if (holds)
        return;
    fprintf(stderr, "wrong: %s, %s\n", key, text);
    exit(1);
}

static size_t format_key(const char *name, int number)
{
    return (size_t)snprintf(key, sizeof key, "%s%d", name, number);
}

static void cache(struct mcomp *grid, const char *name, int count)
{
    struct mcomp_dict *pages;
    (void)name;
    succeeded(
        mcomp_dict_open(grid, "pages", &(struct mcomp_dict_options){.cache = 1, .bytes = 1 << 20}, &pages, T, &error));
    for (int i = 0; i < count; i++) {
        snprintf(text, sizeof text, "page %d %02000d", i, 0);
        if (succeeded(mcomp_dict_get(pages, key, format_key("/", i), &found, T, &error)))
            check(strncmp(found.data, text, strcspn(text + 5, " ") + 6) == 0);
        else
            succeeded(
                mcomp_dict_put(pages, key, strlen(key), mcomp_text(text), 3600000, MCOMP_PUT_ALWAYS, NULL, T, &error));
    }
    mcomp_dict_close(pages);
}

static void limiter(struct mcomp *grid, const char *name, int count)
{
    struct mcomp_dict *logins;
    struct mcomp_allowance answer;
    (void)name;
    succeeded(mcomp_dict_open(grid, "logins", NULL, &logins, T, &error));
    for (int i = 0; i < count; i++) {
        succeeded(
            mcomp_dict_allow_strict(logins, "ana", 3, (struct mcomp_limit){1, 100, 3600000000}, &answer, T, &error));
        if (answer.allowed)
            puts("allowed");
    }
    mcomp_dict_close(logins);
}

static void sessions(struct mcomp *grid, const char *name, int count)
{
    struct mcomp_dict *sessions;
    succeeded(mcomp_dict_open(grid, "sessions", NULL, &sessions, T, &error));
    for (int i = 0; i < count; i++) {
        snprintf(text, sizeof text, "{\"number\":%d}", i);
        succeeded(mcomp_dict_put(sessions, name, strlen(name), mcomp_json(text), 0, MCOMP_PUT_ALWAYS, NULL, T, &error));
        succeeded(mcomp_dict_add(sessions, "visits", 6, mcomp_integer(1), 0, NULL, T, &error));
        check(succeeded(mcomp_dict_get(sessions, name, strlen(name), &found, T, &error)) &&
              strcmp(found.data, text) == 0);
    }
    mcomp_dict_close(sessions);
}

static void events(struct mcomp *grid, const char *name, int count)
{
    struct mcomp_log *orders;
    succeeded(mcomp_log_open(grid, "orders", NULL, &orders, T, &error));
    for (int i = 0; i < count; i++) {
        snprintf(text, sizeof text, "%s %d", name, i);
        succeeded(mcomp_log_append(orders, mcomp_text(text), NULL, T, &error));
    }
    mcomp_log_close(orders);
}

static void put(struct mcomp *grid, const char *name, int count)
{
    struct mcomp_jobs *mails;
    succeeded(mcomp_jobs_open(grid, "mails", &(struct mcomp_jobs_options){.attempts = 10000}, &mails, T, &error));
    for (int i = 0; i < count; i++) {
        snprintf(text, sizeof text, "%s %d", name, i);
        succeeded(mcomp_jobs_put(mails, mcomp_text(text), 0, NULL, T, &error));
    }
    mcomp_jobs_close(mails);
}

static void work(struct mcomp *grid, const char *name, int count)
{
    struct mcomp_jobs *mails;
    struct mcomp_dict *sent;
    struct mcomp_job job = {0};
    (void)name, (void)count;
    succeeded(mcomp_jobs_open(grid, "mails", &(struct mcomp_jobs_options){.attempts = 10000}, &mails, T, &error));
    succeeded(mcomp_dict_open(grid, "sent", NULL, &sent, T, &error));
    while (succeeded(mcomp_jobs_take(mails, MCOMP_NO_TIMEOUT, 2000, &job, T, &error))) {
        succeeded(mcomp_dict_add(sent, job.value.data, job.value.bytes, mcomp_integer(1), 0, NULL, T, &error));
        if (succeeded(mcomp_jobs_done(mails, &job, T, &error)))
            printf("done %s\n", (const char *)job.value.data);
    }
}

int main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(struct mcomp *grid, const char *name, int count);
    } tasks[] = {{"cache", cache}, {"limiter", limiter}, {"sessions", sessions},
                 {"log", events},  {"put", put},         {"work", work}};
    struct mcomp *grid;
    if (argc != 4)
        return 2;
    setvbuf(stdout, NULL, _IOLBF, 0);
    succeeded(mcomp_open(&grid, NULL, &(struct mcomp_options){.timeout_ms = 300000}, &error));
    for (size_t i = 0; i < sizeof tasks / sizeof *tasks; i++)
        if (strcmp(tasks[i].name, argv[1]) == 0)
            tasks[i].run(grid, argv[2], (int)strtol(argv[3], NULL, 10));
    mcomp_value_free(&found);
    mcomp_close(grid);
    return 0;
}
