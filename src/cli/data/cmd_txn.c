/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp txn: one minitransaction. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/limits.h"
#include "base/text.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/data/source.h"
#include "cli/data/transfer.h"
#include "cli/grid_nodes.h"
#include "cli/output/output.h"
#include "cli/overwrite.h"
#include "cli/place.h"
#include "cli/protection.h"
#include "client/regions/handle.h"
#include "mcomp_txn.h"

#define TEXT_BYTES_MAX (UINT64_C(64) << 20)
#define TEXT_BYTES_FIRST 65536u
#define BLANKS " \t\r"

struct txn_settings {
    const char *items; /* NULL: standard input */
    uint64_t attempts;
    bool force;
};

enum verb { VERB_COMPARE, VERB_READ, VERB_WRITE, VERB_ADD };
static const char *const verbs[] = {"compare", "read", "write", "add"};
#define VERBS (sizeof verbs / sizeof *verbs)

/** One item of the text. */
struct item {
    enum verb verb;
    struct arg_place at;      /* as it was given */
    uint64_t address, length; /* bytes */
    uint8_t *bytes;           /* owned; COMPARE, WRITE: given; READ: room */
    uint64_t delta, before;   /* ADD */
    struct mcomp_region *region; /* owned; NULL for a plain address */
};

struct script {
    struct item *items; /* owned */
    size_t count, capacity;
    struct region_epoch epochs[GRID_NODES_MAX]; /* per node: the epoch in which the named regions existed */
};

static void script_free(struct script *script)
{
    for (size_t i = 0; i < script->count; i++)
        free(script->items[i].bytes);
    free(script->items);
}

/* ---- from text to items ---- */

/** Cut the first word off *text; NULL: there is none. */
static char *next_word(char **text)
{
    char *word = *text + strspn(*text, BLANKS);
    size_t length = strcspn(word, BLANKS);
    if (length == 0)
        return NULL;
    *text = word + length + (word[length] != 0);
    word[length] = 0;
    return word;
}

static enum mcomp_status parse_hex(struct item *item, const char *digits, struct err *err)
{
    struct source source;
    if (source_check_hex(digits, err) != MCOMP_OK || source_open_hex(&source, digits, err) != MCOMP_OK)
        return err->code;
    item->length = source.length;
    item->bytes = source.memory;
    source.memory = NULL;
    source_close(&source);
    if (item->length == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s needs bytes: pairs of hexadecimal digits", verbs[item->verb]);
    return MCOMP_OK;
}

/** What stands behind the address. */
static enum mcomp_status parse_rest(struct item *item, char *rest, struct err *err)
{
    if (item->verb == VERB_COMPARE || item->verb == VERB_WRITE)
        return parse_hex(item, rest, err);
    char *word = next_word(&rest);
    char *more = word ? next_word(&rest) : NULL;
    if (!word || more)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s needs an address and %s", verbs[item->verb], item->verb == VERB_READ ? "a length" : "a number");
    if (item->verb == VERB_ADD) {
        item->length = 8;
        return units_parse_integer(word, &item->delta, err);
    }
    enum mcomp_status status = units_parse_bytes(word, &item->length, err);
    if (status == MCOMP_OK && (item->length == 0 || item->length > TEXT_BYTES_MAX))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "cannot read %" PRIu64 " bytes: the length must be from 1 to %" PRIu64, item->length, TEXT_BYTES_MAX);
    item->bytes = status == MCOMP_OK ? calloc(1, item->length) : NULL;
    if (status == MCOMP_OK && !item->bytes)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    return status;
}

static enum mcomp_status parse_item(struct item *item, char *text, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    char *verb = next_word(&text);
    unsigned found = 0;
    while (found < VERBS && strcmp(verb, verbs[found]) != 0)
        found++;
    if (found == VERBS)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "unknown item %s: write compare ADDR HEX, read ADDR LEN, write ADDR HEX or add ADDR N",
                       text_quote(verb, quoted));
    *item = (struct item){.verb = (enum verb)found};
    char *address = next_word(&text);
    if (!address)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s needs an address", verbs[found]);
    enum mcomp_status status = args_value(&(struct arg_spec){.name = "ADDR", .kind = ARG_PLACE}, address, &item->at, err);
    return status == MCOMP_OK ? parse_rest(item, text, err) : status;
}

static enum mcomp_status parse(struct script *script, char *text, struct err *err)
{
    size_t number = 0;
    for (char *at = text, *next; at; at = next) {
        next = strpbrk(at, ",;\n");
        if (next)
            *next++ = 0;
        number++;
        if (at[strspn(at, BLANKS)] == 0)
            continue;
        if (script->count == script->capacity) {
            size_t capacity = script->capacity ? script->capacity * 2 : 16;
            struct item *grown = reallocarray(script->items, capacity, sizeof *grown);
            if (!grown)
                return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
            script->items = grown;
            script->capacity = capacity;
        }
        struct item *item = &script->items[script->count];
        *item = (struct item){0};
        script->count++;
        if (parse_item(item, at, err) != MCOMP_OK)
            return err_wrap(err, err->code, "item %zu", number);
    }
    if (script->count > 0)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "no items given: write compare ADDR HEX, read ADDR LEN, write ADDR HEX or add ADDR N");
}

/** Text files of some systems begin with a mark, which is skipped; a NUL byte would hide what stands behind it. */
static enum mcomp_status clean_text(char *text, size_t length, struct err *err)
{
    static const char mark[] = "\xef\xbb\xbf";
    const char *nul = memchr(text, 0, length);
    if (nul)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "standard input is not plain text: it has a NUL byte at offset %zu; write one item per line, in UTF-8",
                       (size_t)(nul - text));
    if (strncmp(text, mark, sizeof mark - 1) == 0)
        memmove(text, text + sizeof mark - 1, length - (sizeof mark - 1) + 1);
    return MCOMP_OK;
}

/** All of standard input, ended by 0. NULL: err says why. */
static char *read_input(struct err *err)
{
    size_t room = TEXT_BYTES_FIRST, length = 0;
    char *text = malloc(room + 1);
    while (text) {
        size_t got = room - length;
        int reason = transfer_read_all(STDIN_FILENO, (uint8_t *)text + length, &got);
        if (reason != 0) {
            (void)err_sys(err, reason, "cannot read standard input");
            free(text);
            return NULL;
        }
        length += got;
        if (length < room) {
            text[length] = 0;
            if (clean_text(text, length, err) == MCOMP_OK)
                return text;
            free(text);
            return NULL;
        }
        char *grown = room < TEXT_BYTES_MAX ? realloc(text, 2 * room + 1) : NULL;
        if (!grown)
            free(text);
        room *= 2;
        text = grown;
    }
    (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory, or more than %" PRIu64 " bytes of items", TEXT_BYTES_MAX);
    return NULL;
}

/* ---- from items to the grid ---- */

static bool is_change(const struct item *item)
{
    return item->verb == VERB_WRITE || (item->verb == VERB_ADD && item->delta != 0);
}

/** Applies protect_structures to the changes by address. A node does not, if the transaction also names one of its regions. */
static enum cli_exit check_addresses(const struct cli *cli, struct mcomp *grid, const struct script *script)
{
    struct protection_range *ranges = calloc(script->capacity, sizeof *ranges);
    if (!ranges)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    size_t count = 0;
    bool has_name = false;
    for (const struct item *item = script->items; item < script->items + script->count; item++) {
        if (item->region)
            has_name = true;
        else if (is_change(item))
            ranges[count++] = (struct protection_range){item->address, item->length};
    }
    bool is_allowed = !has_name || count == 0 || protection_check_ranges(cli, grid, ranges, count, NULL);
    free(ranges);
    return is_allowed ? CLI_DONE : CLI_FAILED;
}

/** Make addresses of names. Tells what is wrong. */
static enum cli_exit find_places(const struct cli *cli, struct mcomp *grid, struct script *script)
{
    uint64_t checked_id = 0; /* consecutive changes of a region need only one confirmation */
    for (size_t i = 0; i < script->count; i++) {
        struct item *item = &script->items[i];
        enum cli_exit placed = item->at.region ? place_open(cli, grid, &item->at, &item->length, &item->region) : CLI_DONE;
        if (placed != CLI_DONE)
            return placed;
        if (item->verb == VERB_ADD && !overwrite_check_integer(cli, item->region, item->at.address))
            return CLI_FAILED;
        if (is_change(item) && item->region && mcomp_region_info(item->region)->id != checked_id) {
            if (!overwrite_check(cli, item->region))
                return CLI_FAILED;
            checked_id = mcomp_region_info(item->region)->id;
        }
        item->address = item->at.address;
        grid_nodes_cover(cli, grid, item->address + item->length);
    }
    return CLI_DONE;
}

static enum mcomp_status add_items(struct mcomp_txn *txn, struct script *script, struct mcomp_error *error)
{
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < script->count && status == MCOMP_OK; i++) {
        struct item *item = &script->items[i];
        switch (item->verb) {
        case VERB_COMPARE:
            status = mcomp_txn_compare(txn, item->address, item->bytes, item->length, error);
            break;
        case VERB_READ:
            status = mcomp_txn_read(txn, item->address, item->bytes, item->length, error);
            break;
        case VERB_WRITE:
            status = mcomp_txn_write(txn, item->address, item->bytes, item->length, error);
            break;
        case VERB_ADD:
            status = mcomp_txn_add(txn, item->address, item->delta, &item->before, error);
            break;
        }
    }
    return status;
}

/** Checks that all named regions still exist. Records the first epoch seen for each node, so that any later change of owners rejects the commit. */
static enum mcomp_status confirm_regions(const struct mcomp *grid, struct script *script, uint64_t deadline_ns, struct mcomp_error *error)
{
    uint64_t segment = mcomp_segment_size(grid);
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++)
        script->epochs[node].remote = REGION_EPOCH_NONE;
    for (const struct item *item = script->items; item < script->items + script->count; item++) {
        if (!item->region || item->length == 0)
            continue;
        enum mcomp_status status = place_confirm(item->region, item->address, item->length, region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_OK)
            return status;
        for (uint64_t node = item->address / segment; node <= (item->address + item->length - 1) / segment; node++)
            if (script->epochs[node].remote == REGION_EPOCH_NONE)
                script->epochs[node].remote = item->region->epochs[node].remote;
    }
    return MCOMP_OK;
}

/** Commits, and tries again if a node's region epoch has changed. */
static struct mcomp_txn_result commit(const struct cli *cli, struct mcomp *grid, struct script *script, struct mcomp_txn *txn, struct mcomp_error *error)
{
    struct mcomp_txn_result result = {.outcome = MCOMP_TXN_NOT_DONE};
    uint64_t deadline_ns = region_io_deadline_ns(grid, cli_timeout_ms(cli));
    enum mcomp_status status;
    region_io_guard(txn, script->epochs);
    do {
        status = confirm_regions(grid, script, deadline_ns, error);
        if (status == MCOMP_OK)
            status = mcomp_txn_commit(txn, region_io_remaining_ms(deadline_ns), &result, error);
    } while (status == MCOMP_ABORTED && result.outcome == MCOMP_TXN_NOT_DONE && clock_mono_ns() < deadline_ns);
    return result;
}

/** Hexadecimal digits, pairs apart. The caller frees; NULL: no memory. */
static char *hex_of(const uint8_t *bytes, uint64_t length, const char *between)
{
    size_t gap = strlen(between);
    char *text = malloc(length * (2 + gap) + 1);
    size_t at = 0;
    for (uint64_t i = 0; text && i < length; i++) {
        snprintf(text + at, 3, "%02x", bytes[i]);
        at += 2;
        if (i + 1 < length) {
            memcpy(text + at, between, gap);
            at += gap;
        }
    }
    if (text)
        text[at] = 0;
    return text;
}

static void print_results(const struct script *script)
{
    for (size_t i = 0; i < script->count; i++) {
        const struct item *item = &script->items[i];
        if (item->verb == VERB_READ) {
            char *hex = hex_of(item->bytes, item->length, " ");
            printf("read 0x%" PRIx64 " %s\n", item->address, hex ? hex : "?");
            free(hex);
        } else if (item->verb == VERB_ADD) {
            printf("add 0x%" PRIx64 " %" PRIu64 "\n", item->address, item->before);
        }
    }
}

/** Name each compare that is known to have failed, on standard error. */
static void tell_compares(const struct cli *cli, const struct script *script, const struct mcomp_txn *txn)
{
    size_t number = 0;
    for (size_t i = 0; i < script->count; i++) {
        const struct item *item = &script->items[i];
        const void *found;
        if (item->verb != VERB_COMPARE || mcomp_txn_compare_found(txn, number++, &found) != MCOMP_TXN_DIFFERED)
            continue;
        char *hex = found ? hex_of(found, item->length, " ") : NULL;
        cli_message(cli, "compare 0x%" PRIx64 " (item %zu) found %s; nothing was changed", item->address, i + 1, hex ? hex : "other bytes");
        free(hex);
    }
}

/* ---- JSON ---- */

static json_t *item_json(const struct item *item)
{
    return json_pack("{s:s, s:o, s:o}", "item", verbs[item->verb], "address", output_json_number(item->address), "length",
                     output_json_number(item->length));
}

static void add_hex(json_t *object, const char *key, const uint8_t *bytes, uint64_t length)
{
    char *hex = hex_of(bytes, length, "");
    json_object_set_new(object, key, hex ? json_string(hex) : json_null());
    free(hex);
}

static const char *outcome_name(enum mcomp_txn_outcome outcome)
{
    switch (outcome) {
    case MCOMP_TXN_COMMITTED:
        return "committed";
    case MCOMP_TXN_COMPARE_FAILED:
        return "compare failed";
    case MCOMP_TXN_CONFLICT:
        return "conflict";
    case MCOMP_TXN_UNKNOWN:
        return "unknown";
    case MCOMP_TXN_NOT_DONE:
        break;
    }
    return "not done";
}

static json_t *results_json(const struct script *script, const struct mcomp_txn *txn, const struct mcomp_txn_result *result,
                            const struct mcomp_error *error)
{
    static const char *const verdicts[] = {"not known", "held", "differed"};
    bool committed = result->outcome == MCOMP_TXN_COMMITTED;
    json_t *array = json_array();
    size_t number = 0;
    for (size_t i = 0; i < script->count; i++) {
        const struct item *item = &script->items[i];
        json_t *object = item_json(item);
        if (item->verb == VERB_COMPARE) {
            const void *found;
            enum mcomp_txn_compare_result verdict = mcomp_txn_compare_found(txn, number++, &found);
            json_object_set_new(object, "result", json_string(verdicts[verdict]));
            if (found)
                add_hex(object, "found", found, item->length);
        } else if (committed && item->verb == VERB_READ) {
            add_hex(object, "data", item->bytes, item->length);
        } else if (committed && item->verb == VERB_ADD) {
            json_object_set_new(object, "before", output_json_value(item->before));
        }
        json_array_append_new(array, object);
    }
    json_t *document = json_pack("{s:s, s:i, s:o}", "outcome", outcome_name(result->outcome), "attempts", (int)result->attempts, "items", array);
    if (result->outcome != MCOMP_TXN_COMMITTED)
        json_object_set_new(document, "error", cli_error_json(error));
    return document;
}

/* ---- the command ---- */

static enum cli_exit tell(const struct cli *cli, const struct script *script, const struct mcomp_txn *txn, const struct mcomp_txn_result *result,
                          const struct mcomp_error *error)
{
    enum cli_exit code = CLI_DONE;
    if (result->outcome == MCOMP_TXN_COMPARE_FAILED) {
        tell_compares(cli, script, txn);
        code = CLI_COMPARE_FAILED;
    } else if (result->outcome != MCOMP_TXN_COMMITTED) {
        struct cli quiet = *cli;
        quiet.json = false; /* the document below has the error, too */
        code = cli_fail(&quiet, error, true);
    }
    if (cli->json) {
        enum cli_exit printed = cli_json_done(cli, output_json(results_json(script, txn, result, error)));
        return code == CLI_DONE ? printed : code;
    }
    if (code == CLI_DONE)
        print_results(script);
    return code;
}

static enum cli_exit perform(const struct cli *cli, struct mcomp *grid, struct script *script, uint32_t attempts)
{
    struct mcomp_error error = {0};
    struct mcomp_txn *txn;
    struct mcomp_txn_result result;
    if (mcomp_txn_begin(grid, &txn, &error) != MCOMP_OK)
        return cli_fail(cli, &error, true);
    enum cli_exit code;
    if (add_items(txn, script, &error) != MCOMP_OK) {
        code = cli_fail(cli, &error, true);
    } else {
        mcomp_txn_attempts(txn, attempts);
        result = commit(cli, grid, script, txn, &error);
        code = tell(cli, script, txn, &result, &error);
    }
    mcomp_txn_end(txn);
    return code;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct txn_settings *settings = opaque;
    struct script script = {0};
    struct mcomp *grid;
    struct err err;
    char *text = settings->items ? strdup(settings->items) : read_input(&err);
    if (!text && settings->items)
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum cli_exit code = CLI_FAILED;
    if (!text || parse(&script, text, &err) != MCOMP_OK) {
        cli_message(cli, "%s", err.text);
        code = err.code == MCOMP_INVALID_ARGUMENT ? CLI_USAGE : CLI_FAILED;
    } else if (cli_open(cli, 1, &grid) == MCOMP_OK) {
        mcomp_set_protect_structures(grid, !settings->force);
        code = find_places(cli, grid, &script);
        code = code == CLI_DONE && !settings->force ? check_addresses(cli, grid, &script) : code;
        code = code == CLI_DONE ? perform(cli, grid, &script, (uint32_t)settings->attempts) : code;
        for (size_t i = 0; i < script.count; i++)
            mcomp_region_close(script.items[i].region);
        mcomp_close(grid);
    }
    script_free(&script);
    free(text);
    return code;
}

static const struct arg_spec options[] = {
    {.name = "attempts", .kind = ARG_COUNT, .value = "N", .offset = offsetof(struct txn_settings, attempts), .min = 1, .max = 1000000,
     .help = "give up after N attempts if there are conflicts;\n"
             "default: retry until the time-out"},
    PROTECTION_FORCE_OPTION(struct txn_settings),
};

static const struct arg_spec operands[] = {
    {.name = "ITEMS", .optional = true, .kind = ARG_TEXT, .words = "list", .offset = offsetof(struct txn_settings, items),
     .help = "items in one argument, separated by commas; default:\n"
             "read them from standard input, one per line"},
};

const struct command command_txn = {
    .name = "txn",
    .summary = "compare, read and write on any nodes, all or nothing",
    .description = "Run one transaction: if all compares match, all reads, writes and adds are done\n"
                   "at a single instant, on any number of nodes; otherwise nothing is. Items are\n"
                   "  compare ADDR HEX   the bytes at ADDR must match\n"
                   "  read ADDR LEN      print these bytes in hexadecimal\n"
                   "  write ADDR HEX     store these bytes\n"
                   "  add ADDR N         add to the 64-bit number at ADDR; print the previous value\n"
                   "HEX is pairs of hexadecimal digits, and ADDR may be NAME or NAME+OFFSET of a\n"
                   "region. Exits 3 if a compare did not match, and says which.",
    .examples = "  mcomp txn 'add 0x1000 5, add 64MiB -5'\n"
                "  mcomp txn 'compare 0x1000 0500000000000000, write 64MiB 68656c6c6f'\n"
                "  printf 'read 0 8\\nread 64MiB 8\\n' | mcomp txn",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct txn_settings),
    .run = run,
};
