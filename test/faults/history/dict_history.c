/* SPDX-License-Identifier: Apache-2.0 */
/** The clients of history.h, with words that are keys of one dictionary. The key of a word is its address as text, and
 *  an absent key counts as 0. The logs name addresses above those of any grid, so that the checker can take them
 *  together with the logs of raw clients. */
#include <fcntl.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/err.h"
#include "faults/simulation/rng.h"
#include "history.h"
#include "mcomp_dict.h"

#define DICT_NAME "history"
#define FIRST_ADDRESS (UINT64_C(1) << 48)
#define FIRST_CLIENT UINT64_C(1000000)  /* above the numbers of raw clients */
#define VALUE_LIMIT (UINT64_C(1) << 40) /* low enough that no sum overflows, which a dictionary refuses */
#define CLIENTS_MAX 16u
#define KEY_BYTES 24u
#define TIMEOUT_MS 120000u
#define STAY 16u /* operations at one place, on average */

static const char usage[] =
    "usage: dict_history run CONFIG SHARED LOG CLIENTS SEED   work until standard input ends; LOG.N is the log of client N\n"
    "       dict_history end CONFIG SHARED LOG                read all keys that were ever used\n";

static const struct shape shape = {.segment_size = UINT64_C(1) << 30, .nodes = 3}; /* only spreads the addresses */

struct dict_client {
    struct mcomp *grid;
    struct mcomp_dict *dict;
    struct shared *shared;
    struct mcomp_txn *txn;
    struct log log;
    struct rng rng;
    uint64_t number;
    pthread_t thread;
    struct mcomp_error error;
    bool failed;
};

static atomic_bool stop;

static size_t format_key(char key[KEY_BYTES], const struct item *item)
{
    return (size_t)snprintf(key, KEY_BYTES, "%" PRIx64, item->address);
}

static enum mcomp_status run_single(struct dict_client *client, struct item *item)
{
    char key[KEY_BYTES];
    size_t length = format_key(key, item);
    struct mcomp_value result = {0}, value = mcomp_integer((int64_t)item->value);
    if (item->kind == ITEM_WRITE)
        return mcomp_dict_put(client->dict, key, length, value, 0, MCOMP_PUT_ALWAYS, NULL, TIMEOUT_MS, &client->error);
    enum mcomp_status status =
        item->kind == ITEM_ADD
            ? mcomp_dict_add(client->dict, key, length, value, 0, &result, TIMEOUT_MS, &client->error)
            : mcomp_dict_get(client->dict, key, length, &result, TIMEOUT_MS, &client->error);
    item->result = RESULT_VALUE;
    item->found = (uint64_t)result.integer - item->value;
    mcomp_value_free(&result);
    return status == MCOMP_NOT_FOUND && item->kind == ITEM_READ ? MCOMP_OK : status;
}

static enum mcomp_status run_transaction(struct dict_client *client, struct item *items, size_t count)
{
    char keys[PLACE_WORDS][KEY_BYTES];
    struct mcomp_value sums[PLACE_WORDS] = {0};
    enum mcomp_status status = MCOMP_OK;
    mcomp_txn_reset(client->txn);
    for (size_t i = 0; i < count && status == MCOMP_OK; i++) {
        size_t length = format_key(keys[i], &items[i]);
        const struct mcomp_value value = mcomp_integer((int64_t)items[i].value);
        status = items[i].kind == ITEM_ADD ? mcomp_txn_dict_add(client->txn, client->dict, keys[i], length, value, 0,
                                                                &sums[i], &client->error)
                                           : mcomp_txn_dict_put(client->txn, client->dict, keys[i], length, value, 0,
                                                                MCOMP_PUT_ALWAYS, &client->error);
    }
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(client->txn, TIMEOUT_MS, NULL, &client->error);
    for (size_t i = 0; i < count; i++) {
        items[i].result = sums[i].type == MCOMP_VALUE_INTEGER ? RESULT_VALUE : RESULT_NONE;
        items[i].found = (uint64_t)sums[i].integer - items[i].value;
    }
    return status;
}

/** Runs and logs one call: a transaction if there are several items. */
static void run_call(struct dict_client *client, struct item *items, size_t count)
{
    log_call(&client->log, client->number, 0, items, count);
    enum mcomp_status status = count == 1 ? run_single(client, items) : run_transaction(client, items, count);
    log_end(&client->log, client->number, 0,
            status == MCOMP_OK         ? END_OK
            : items->kind == ITEM_READ ? END_FAILED
                                       : END_UNKNOWN,
            items, count);
    atomic_fetch_add(&client->shared->ended, 1);
    if (status == MCOMP_OK || status == MCOMP_ABORTED || status == MCOMP_UNAVAILABLE ||
        status == MCOMP_DEADLINE_EXCEEDED || status == MCOMP_RESOURCE_EXHAUSTED)
        return;
    fprintf(stderr, "dict_history: a call ended with %s: %s\n", mcomp_status_name(status), client->error.text);
    client->failed = true;
    atomic_store(&stop, true);
}

static size_t plan_call(struct dict_client *client, const struct place *place, struct item items[PLACE_WORDS])
{
    struct rng *rng = &client->rng;
    uint32_t first = rng_below(rng, place->words), count = rng_chance(rng, 300) ? 1 + rng_below(rng, place->words) : 1;
    for (uint32_t i = 0; i < count; i++) {
        enum item_kind kind = count == 1 && rng_chance(rng, 500) ? ITEM_READ
                              : rng_chance(rng, 500)             ? ITEM_WRITE
                                                                 : ITEM_ADD;
        items[i] = (struct item){.kind = kind,
                                 .address = FIRST_ADDRESS + place->address[(first + i) % place->words],
                                 .value = kind == ITEM_READ ? 0 : rng_between(rng, 1, VALUE_LIMIT)};
    }
    return count;
}

static void *work(void *arg)
{
    struct dict_client *client = arg;
    for (uint32_t slot = 0; !atomic_load(&stop);) {
        struct item items[PLACE_WORDS];
        struct place place;
        slot = rng_below(&client->rng, STAY) == 0 ? rng_below(&client->rng, PLACE_BORDER_SLOT) : slot;
        place_take(&place, &shape, client->shared, slot);
        run_call(client, items, plan_call(client, &place, items));
    }
    return NULL;
}

static void read_all(struct dict_client *client)
{
    struct place place;
    for (uint64_t i = 0; place_used(&place, &shape, client->shared, i); i++)
        for (uint32_t word = 0; word < place.words; word++)
            run_call(client, &(struct item){.kind = ITEM_READ, .address = FIRST_ADDRESS + place.address[word]}, 1);
}

static void open_client(struct dict_client *client, const struct dict_client *common, const char *log, uint64_t seed)
{
    char path[4096];
    *client = *common;
    client->number = FIRST_CLIENT + atomic_fetch_add(&client->shared->clients, 1);
    client->rng.state = seed * CLIENTS_MAX + client->number;
    snprintf(path, sizeof path, "%s.%" PRIu64, log, client->number);
    MC_ASSERT(log_open(&client->log, path) && mcomp_txn_begin(client->grid, &client->txn, &client->error) == MCOMP_OK);
}

static void *wait_for_end_of_input(void *arg UNUSED)
{
    while (getchar() != EOF)
        continue;
    atomic_store(&stop, true);
    return NULL;
}

int main(int argc, char **argv)
{
    static struct dict_client common, clients[CLIENTS_MAX];
    bool runs = argc == 7 && strcmp(argv[1], "run") == 0, failed = false;
    uint64_t count = runs ? strtoull(argv[5], NULL, 10) : 1;
    pthread_t input;
    if (count > CLIENTS_MAX || !(runs || (argc == 5 && strcmp(argv[1], "end") == 0))) {
        fputs(usage, stderr);
        return 2;
    }
    common.shared =
        mmap(NULL, sizeof *common.shared, PROT_READ | PROT_WRITE, MAP_SHARED, open(argv[3], O_RDWR | O_CLOEXEC), 0);
    MC_ASSERT(common.shared != MAP_FAILED);
    if (mcomp_open(&common.grid, argv[2], &(struct mcomp_options){.client_name = "history"}, &common.error) !=
            MCOMP_OK ||
        mcomp_dict_open(common.grid, DICT_NAME, &(struct mcomp_dict_options){.must_exist = 1}, &common.dict, TIMEOUT_MS,
                        &common.error) != MCOMP_OK) {
        fprintf(stderr, "dict_history: %s\n", common.error.text);
        return 1;
    }
    MC_ASSERT(!runs || (pthread_create(&input, NULL, wait_for_end_of_input, NULL) == 0 && pthread_detach(input) == 0));
    for (uint64_t i = 0; i < count; i++) {
        open_client(&clients[i], &common, argv[4], runs ? strtoull(argv[6], NULL, 10) : 0);
        MC_ASSERT(!runs || pthread_create(&clients[i].thread, NULL, work, &clients[i]) == 0);
    }
    for (uint64_t i = 0; i < count; i++) {
        if (runs)
            pthread_join(clients[i].thread, NULL);
        else
            read_all(&clients[i]);
        log_close(&clients[i].log);
        mcomp_txn_end(clients[i].txn);
        failed |= clients[i].failed;
    }
    mcomp_dict_close(common.dict);
    mcomp_close(common.grid);
    return failed;
}
