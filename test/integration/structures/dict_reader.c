/* SPDX-License-Identifier: Apache-2.0 */
/** Direct dictionary reads on the node's machine, for test_dict_library.py:
 *
 *      dict_reader CONFIG alone   Puts entries, prints a line, waits for a line, and gets the entries. The server may
 *                                 be suspended by then.
 *      dict_reader CONFIG beside  Gets entries while another thread changes them and adds more.
 *
 *  Exits with 0 if all checks pass. */
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#include "mcomp_dict.h"

#define T 120000u /* timeout in ms; only a hang reaches it */
#define KEYS 200u
#define LONGEST 3000u
#ifdef __SANITIZE_THREAD__
#define ROUNDS 20u /* each get is a slow request to the server */
#else
#define ROUNDS 100u
#endif

static struct mcomp *grid;
static struct mcomp_dict *dict;
static atomic_bool writer_finished;

static void check(bool ok, const struct mcomp_error *error)
{
    if (ok)
        return;
    fprintf(stderr, "dict_reader: %s\n", error->text);
    exit(1);
}

static void put(char kind, unsigned key, unsigned bytes)
{
    char name[16], text[LONGEST];
    struct mcomp_error error;
    int length = snprintf(name, sizeof name, "%c%u", kind, key);
    memset(text, 'a' + (int)(bytes % 26), bytes);
    check(mcomp_dict_put(dict, name, (size_t)length, mcomp_bytes(MCOMP_VALUE_TEXT, text, bytes), 0, MCOMP_PUT_ALWAYS,
                         NULL, T, &error) == MCOMP_OK,
          &error);
}

/** Gets a value and checks that it is not torn: its letter is determined by its length. */
static void get(char kind, unsigned key, struct mcomp_value *value)
{
    char name[16];
    struct mcomp_error error;
    int length = snprintf(name, sizeof name, "%c%u", kind, key);
    check(mcomp_dict_get(dict, name, (size_t)length, value, T, &error) == MCOMP_OK, &error);
    snprintf(error.text, sizeof error.text, "%s has bytes of several values", name);
    for (size_t i = 0; i < value->bytes; i++)
        check(((const char *)value->data)[i] == (char)('a' + value->bytes % 26), &error);
}

static void read_without_server(void)
{
    struct mcomp_value value = {0};
    struct mcomp_error error;
    for (unsigned i = 0; i < KEYS; i++)
        put('k', i, i);
    puts("ready");
    fflush(stdout);
    (void)getchar();
    for (unsigned i = 0; i < KEYS; i++) {
        get('k', i, &value);
        snprintf(error.text, sizeof error.text, "key %u has %zu bytes", i, value.bytes);
        check(value.bytes == i, &error);
    }
    check(mcomp_dict_get(dict, "none", 4, NULL, T, &error) == MCOMP_NOT_FOUND, &error);
    mcomp_value_free(&value);
}

/** The new entries make the dictionary grow, which moves the existing keys to other blocks. */
static void *write_entries(void *arg)
{
    (void)arg;
    for (unsigned i = 0; i < ROUNDS * KEYS; i++) {
        put('k', i % KEYS, (i * 7) % LONGEST);
        put('n', i, 50);
    }
    atomic_store(&writer_finished, true);
    return NULL;
}

static void read_during_writes(void)
{
    struct mcomp_value value = {0};
    pthread_t thread;
    struct mcomp_error error = {.text = "there is no thread"};
    for (unsigned i = 0; i < KEYS; i++)
        put('k', i, i);
    check(pthread_create(&thread, NULL, write_entries, NULL) == 0, &error);
    while (!atomic_load(&writer_finished))
        for (unsigned i = 0; i < KEYS; i++)
            get('k', i, &value);
    pthread_join(thread, NULL);
    for (unsigned i = 0; i < ROUNDS * KEYS; i++)
        get('n', i, &value);
    mcomp_value_free(&value);
}

int main(int argc, char **argv)
{
    struct mcomp_error error;
    if (argc != 3)
        return 2;
    check(mcomp_open(&grid, argv[1], NULL, &error) == MCOMP_OK, &error);
    check(mcomp_dict_open(grid, "near", &(struct mcomp_dict_options){.bytes = 1 << 20}, &dict, T, &error) == MCOMP_OK,
          &error);
    (strcmp(argv[2], "alone") == 0 ? read_without_server : read_during_writes)();
    mcomp_dict_close(dict);
    mcomp_close(grid);
    return 0;
}
