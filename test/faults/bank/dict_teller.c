/* SPDX-License-Identifier: Apache-2.0 */
/** The bank of teller.h, with accounts in dictionaries that migrate and split.
 *
 *  Account i is the keys "balance-i" and "moves-i" in the dictionary bank-0 or bank-1. A transfer adds to all four keys
 *  of two accounts in one transaction. Other keys are ballast, which makes the dictionaries grow. An audit counts a key
 *  that it finds twice, or not at all, as a stranger. */
#include <fcntl.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/le.h"
#include "core/regions/directory.h"
#include "core/structures/dict.h"
#include "faults/simulation/rng.h"
#include "mcomp_dict.h"
#include "storage/snapshot/file.h"
#include "teller.h"

#define DICTS 2u
#define ACCOUNTS_MAX 10000u
#define KEY_BYTES 32u
#define AMOUNT_MAX 1000u
#define SCAN_EVERY 2000u /* transfers of one client */

enum field { BALANCE, MOVES, FIELDS };

static const char *const dict_names[DICTS] = {"bank-0", "bank-1"};
static const char *const field_names[FIELDS] = {"balance-", "moves-"};
static const char usage[] = "usage: dict_teller open CONFIG ACCOUNTS              create the accounts\n"
                            "       dict_teller run CONFIG ACCOUNTS SEED COUNTS   transfer until standard input ends\n"
                            "       dict_teller audit CONFIG ACCOUNTS             print what the accounts hold\n"
                            "       dict_teller audit-file FILE ACCOUNTS          the same for a snapshot\n";

struct bank {
    struct mcomp *grid;
    struct mcomp_dict *dict[DICTS];
    uint32_t accounts;
    struct mcomp_error error;
};

struct audit {
    uint32_t accounts;
    int64_t sum[FIELDS];
    uint8_t found[ACCOUNTS_MAX][FIELDS];
};

static atomic_bool stop;

static size_t format_key(char key[KEY_BYTES], enum field field, uint32_t account)
{
    return (size_t)snprintf(key, KEY_BYTES, "%s%" PRIu32, field_names[field], account);
}

/* ---- audits ---- */

static void count_key(struct audit *audit, const void *key, size_t key_bytes, int64_t value)
{
    char text[KEY_BYTES];
    snprintf(text, sizeof text, "%.*s", (int)key_bytes, (const char *)key);
    for (enum field field = BALANCE; field < FIELDS; field++) {
        size_t prefix = strlen(field_names[field]);
        if (strncmp(text, field_names[field], prefix) == 0) {
            audit->found[strtoul(text + prefix, NULL, 10) % audit->accounts][field]++;
            audit->sum[field] += value;
        }
    }
}

static uint32_t count_strangers(const struct audit *audit)
{
    uint32_t strangers = 0;
    for (uint32_t i = 0; i < audit->accounts; i++)
        strangers += audit->found[i][BALANCE] != 1 || audit->found[i][MOVES] != 1;
    return strangers;
}

static void print_audit(const struct audit *audit)
{
    printf("balance=%" PRId64 " moves=%" PRId64 " strangers=%" PRIu32 "\n", audit->sum[BALANCE], audit->sum[MOVES],
           count_strangers(audit));
}

static int visit_live_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    count_key(arg, entry->key, entry->key_bytes, entry->value.integer);
    return 0;
}

static enum mcomp_status scan_bank(struct bank *bank, bool only_keys, struct audit *audit)
{
    enum mcomp_status status = MCOMP_OK;
    *audit = (struct audit){.accounts = bank->accounts};
    for (uint32_t i = 0; i < DICTS && status == MCOMP_OK; i++)
        status = mcomp_dict_scan(bank->dict[i], only_keys, visit_live_entry, audit, TELLER_TIMEOUT_MS, &bank->error);
    return status;
}

static void visit_stored_entry(void *arg, uint64_t hash UNUSED, const struct dict_entry *entry)
{
    count_key(arg, entry->key, entry->key_bytes,
              entry->value.type == DICT_INTEGER ? (int64_t)le64_get(entry->value.data) : 0);
}

static enum mcomp_status read_snapshot(void *reader, uint64_t address, void *bytes, size_t length, struct err *err)
{
    return snapshot_reader_read(reader, address, length, bytes, err);
}

static enum mcomp_status audit_part(struct snapshot_reader *reader, const struct mcomp_region_info *info,
                                    struct audit *audit, struct err *err)
{
    static uint8_t block[DICT_BLOCK_BYTES];
    struct dict dict = {0};
    enum mcomp_status status = snapshot_reader_read(reader, info->address, DICT_HEADER_BYTES, block, err);
    if (status == MCOMP_OK)
        status = dict_parse_header(block, info->bytes, &dict, err);
    for (uint32_t i = 0; status == MCOMP_OK && i < dict.used; i++) {
        status = snapshot_reader_read(reader, info->address + dict_block_offset(&dict, i), sizeof block, block, err);
        if (status == MCOMP_OK && dict_for_each(&dict, block, 0, visit_stored_entry, audit) != DICT_DONE)
            status = err_set(err, MCOMP_DATA_LOSS, "block %" PRIu32 " is damaged", i);
    }
    return status == MCOMP_OK ? status : err_wrap(err, status, "%s", info->name);
}

static enum mcomp_status audit_snapshot(const char *path, struct audit *audit, struct err *err)
{
    struct snapshot_reader *reader;
    struct region_directory directory = {0};
    enum mcomp_status status = snapshot_reader_open(&reader, path, err);
    if (status != MCOMP_OK)
        return status;
    const Mcomp__Snapshot__V1__Header *header = snapshot_reader_header(reader);
    const struct region_source source = {snapshot_initial_nodes(header) * header->segment_size,
                                         header->segment_size,
                                         UINT64_MAX,
                                         read_snapshot,
                                         reader,
                                         NULL};
    status = region_directory_read(&directory, &source, err);
    for (size_t i = 0; i < directory.count && status == MCOMP_OK; i++)
        if (directory.entries[i].state == REGION_IN_USE && region_is_structure_name(directory.entries[i].info.name))
            status = audit_part(reader, &directory.entries[i].info, audit, err);
    region_directory_free(&directory);
    snapshot_reader_close(reader);
    return status;
}

/* ---- clients ---- */

static enum mcomp_status open_accounts(struct bank *bank)
{
    char key[KEY_BYTES];
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < FIELDS * bank->accounts && status == MCOMP_OK; i++) {
        uint32_t account = i / FIELDS;
        status = mcomp_dict_put(bank->dict[account % DICTS], key, format_key(key, (enum field)(i % FIELDS), account),
                                mcomp_integer(i % FIELDS == BALANCE ? TELLER_BALANCE : 0), 0, MCOMP_PUT_IF_ABSENT, NULL,
                                TELLER_TIMEOUT_MS, &bank->error);
    }
    return status;
}

static enum mcomp_status transfer(struct bank *bank, struct mcomp_txn *txn, struct rng *rng, struct counts *counts)
{
    char keys[2 * FIELDS][KEY_BYTES];
    uint32_t from = rng_below(rng, bank->accounts),
             to = (from + 1 + rng_below(rng, bank->accounts - 1)) % bank->accounts;
    int64_t amount = 1 + rng_below(rng, AMOUNT_MAX);
    const int64_t deltas[2 * FIELDS] = {-amount, 1, amount, 1};
    enum mcomp_status status = MCOMP_OK;
    mcomp_txn_reset(txn);
    for (uint32_t i = 0; i < 2 * FIELDS && status == MCOMP_OK; i++) {
        uint32_t account = i < FIELDS ? from : to;
        status = mcomp_txn_dict_add(txn, bank->dict[account % DICTS], keys[i],
                                    format_key(keys[i], (enum field)(i % FIELDS), account), mcomp_integer(deltas[i]), 0,
                                    NULL, &bank->error);
    }
    if (status != MCOMP_OK)
        return status;
    atomic_fetch_add(&counts->begun, 1);
    status = mcomp_txn_commit(txn, TELLER_TIMEOUT_MS, NULL, &bank->error);
    if (status == MCOMP_OK)
        atomic_fetch_add(&counts->done, 1);
    return status;
}

/** Scans the keys while others transfer. Each must come exactly once. */
static enum mcomp_status check_scan(struct bank *bank)
{
    static struct audit audit;
    enum mcomp_status status = scan_bank(bank, true, &audit);
    if (status != MCOMP_OK || count_strangers(&audit) == 0)
        return status;
    snprintf(bank->error.text, sizeof bank->error.text,
             "a scan has found the keys of %" PRIu32 " accounts twice, or not at all", count_strangers(&audit));
    return MCOMP_DATA_LOSS;
}

static void *wait_for_end_of_input(void *arg UNUSED)
{
    while (getchar() != EOF)
        continue;
    atomic_store(&stop, true);
    return NULL;
}

/** Returns true for the errors that a killed server or a busy grid may cause. */
static bool is_excused(enum mcomp_status status)
{
    return status == MCOMP_OK || status == MCOMP_ABORTED || status == MCOMP_UNAVAILABLE ||
           status == MCOMP_DEADLINE_EXCEEDED || status == MCOMP_RESOURCE_EXHAUSTED;
}

static enum mcomp_status run_client(struct bank *bank, uint64_t seed, const char *counts_path)
{
    struct rng rng = {seed};
    struct mcomp_txn *txn = NULL;
    pthread_t thread;
    int file = open(counts_path, O_RDWR | O_CLOEXEC);
    struct counts *counts = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    MC_ASSERT(counts != MAP_FAILED && pthread_create(&thread, NULL, wait_for_end_of_input, NULL) == 0 &&
              pthread_detach(thread) == 0);
    enum mcomp_status status = mcomp_txn_begin(bank->grid, &txn, &bank->error);
    while (is_excused(status) && !atomic_load(&stop))
        status = rng_below(&rng, SCAN_EVERY) == 0 ? check_scan(bank) : transfer(bank, txn, &rng, counts);
    mcomp_txn_end(txn);
    close(file);
    return is_excused(status) ? MCOMP_OK : status;
}

static enum mcomp_status run_command(struct bank *bank, char **argv)
{
    static struct audit audit;
    const struct mcomp_dict_options options = {.must_exist = strcmp(argv[1], "open") != 0};
    enum mcomp_status status =
        mcomp_open(&bank->grid, argv[2], &(struct mcomp_options){.client_name = "teller"}, &bank->error);
    for (uint32_t i = 0; i < DICTS && status == MCOMP_OK; i++)
        status = mcomp_dict_open(bank->grid, dict_names[i], &options, &bank->dict[i], TELLER_TIMEOUT_MS, &bank->error);
    if (status != MCOMP_OK)
        return status;
    if (!options.must_exist)
        return open_accounts(bank);
    if (strcmp(argv[1], "run") == 0)
        return run_client(bank, strtoull(argv[4], NULL, 10), argv[5]);
    status = scan_bank(bank, false, &audit);
    print_audit(&audit);
    return status;
}

int main(int argc, char **argv)
{
    static struct audit audit;
    struct bank bank = {.accounts = argc > 3 ? (uint32_t)strtoul(argv[3], NULL, 10) : 0};
    struct err err;
    if (bank.accounts < 2 || bank.accounts > ACCOUNTS_MAX || argc != (strcmp(argv[1], "run") == 0 ? 6 : 4)) {
        fputs(usage, stderr);
        return 2;
    }
    bool is_file = strcmp(argv[1], "audit-file") == 0;
    audit.accounts = bank.accounts;
    enum mcomp_status status = is_file ? audit_snapshot(argv[2], &audit, &err) : run_command(&bank, argv);
    if (status != MCOMP_OK)
        fprintf(stderr, "dict_teller: %s: %s\n", mcomp_status_name(status), is_file ? err.text : bank.error.text);
    else if (is_file)
        print_audit(&audit);
    for (uint32_t i = 0; i < DICTS; i++)
        mcomp_dict_close(bank.dict[i]);
    mcomp_close(bank.grid);
    return status != MCOMP_OK;
}
