/* SPDX-License-Identifier: Apache-2.0 */
/* See test/clients/across_nodes.py. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#include "mcomp_jobs.h"
#include "mcomp_txn.h"

#define T MCOMP_TIMEOUT_DEFAULT
#define ACCOUNTS 20

static struct mcomp_error error;

static void check(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "%s\n", error.text);
    exit(1);
}

static struct mcomp_dict *open_dict(struct mcomp *grid, const char *name)
{
    struct mcomp_dict *dict;
    check(mcomp_dict_open(grid, name, NULL, &dict, T, &error));
    return dict;
}

static void add(struct mcomp_txn *txn, struct mcomp_dict *dict, const char *key, int delta)
{
    check(mcomp_txn_dict_add(txn, dict, key, strlen(key), mcomp_integer(delta), 0, NULL, &error));
}

/** Transfers money between banks on different nodes, and counts the transfer at both. */
static void transfer(struct mcomp *grid, const char *name, int count)
{
    struct mcomp_dict *banks[] = {open_dict(grid, "north"), open_dict(grid, "south")};
    struct mcomp_txn *txn;
    char key[8];
    unsigned seed = (unsigned)count;
    check(mcomp_txn_begin(grid, &txn, &error));
    for (int i = 0; i < count; i++) {
        int amount = rand_r(&seed) % 100;
        mcomp_txn_reset(txn);
        for (int bank = 0; bank < 2; bank++) {
            snprintf(key, sizeof key, "%d", rand_r(&seed) % ACCOUNTS);
            add(txn, banks[bank], key, bank ? amount : -amount);
            add(txn, banks[bank], name, 1);
        }
        check(mcomp_txn_commit(txn, T, NULL, &error));
    }
    mcomp_txn_end(txn);
    mcomp_dict_close(banks[0]);
    mcomp_dict_close(banks[1]);
}

/** Enqueues jobs, and counts each in a dictionary on another node. */
static void put(struct mcomp *grid, const char *name, int count)
{
    struct mcomp_dict *noted = open_dict(grid, "noted");
    struct mcomp_jobs *mails;
    struct mcomp_txn *txn;
    char text[100];
    check(mcomp_jobs_open(grid, "mails", &(struct mcomp_jobs_options){.attempts = 10000}, &mails, T, &error));
    check(mcomp_txn_begin(grid, &txn, &error));
    for (int i = 0; i < count; i++) {
        snprintf(text, sizeof text, "%s %d", name, i);
        mcomp_txn_reset(txn);
        check(mcomp_txn_jobs_put(txn, mails, mcomp_text(text), 0, NULL, &error));
        add(txn, noted, name, 1);
        check(mcomp_txn_commit(txn, T, NULL, &error));
    }
    mcomp_txn_end(txn);
    mcomp_jobs_close(mails);
    mcomp_dict_close(noted);
}

/** Moves each job to a dictionary on another node. Counts the jobs there instead of appending them to the log. */
static void work(struct mcomp *grid, const char *name, int count)
{
    struct mcomp_dict *sent = open_dict(grid, "sent"), *noted = open_dict(grid, "noted");
    struct mcomp_jobs *mails;
    struct mcomp_txn *txn;
    struct mcomp_job job = {0};
    (void)name, (void)count;
    check(mcomp_jobs_open(grid, "mails", &(struct mcomp_jobs_options){.attempts = 10000}, &mails, T, &error));
    check(mcomp_txn_begin(grid, &txn, &error));
    for (;;) {
        check(mcomp_jobs_take(mails, MCOMP_NO_TIMEOUT, 2000, &job, T, &error));
        mcomp_txn_reset(txn);
        check(mcomp_txn_jobs_done(txn, mails, &job, &error));
        add(txn, sent, job.value.data, 1);
        add(txn, noted, "unlogged", 1);
        enum mcomp_status status = mcomp_txn_commit(txn, T, NULL, &error);
        /* NOT_FOUND means that the job was reassigned to another worker */
        if (status != MCOMP_ABORTED || mcomp_txn_refused(txn, NULL) != MCOMP_NOT_FOUND)
            check(status);
    }
}

int main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(struct mcomp *grid, const char *name, int count);
    } tasks[] = {{"transfer", transfer}, {"put", put}, {"work", work}};
    struct mcomp *grid;
    if (argc != 4)
        return 2;
    check(mcomp_open(&grid, NULL, &(struct mcomp_options){.timeout_ms = 300000}, &error));
    for (size_t i = 0; i < sizeof tasks / sizeof *tasks; i++)
        if (strcmp(tasks[i].name, argv[1]) == 0)
            tasks[i].run(grid, argv[2], (int)strtol(argv[3], NULL, 10));
    mcomp_close(grid);
    return 0;
}
