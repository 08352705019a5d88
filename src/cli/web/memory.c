/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/memory.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define RUNS_MAX 512u
#define TIMEOUT_MS 1000u

/* ---- numbers in text ---- */

/** Take a decimal number, and what follows it if that is one of `ends`; at the end of the text, *end is 0. */
static bool take_number(const char **text, uint64_t *number, const char *ends, char *end)
{
    char *behind;
    if (**text < '0' || **text > '9')
        return false;
    *number = strtoull(*text, &behind, 10);
    *end = *behind;
    *text = behind + (*behind != '\0');
    return *end == '\0' || strchr(ends, *end);
}

/** "FIRST-LAST" or "FIRST". *more: another one follows. */
static bool take_range(const char **text, uint64_t *first, uint64_t *count, bool *more)
{
    char end;
    uint64_t last;
    if (!take_number(text, first, "-,", &end))
        return false;
    last = *first;
    if (end == '-' && !take_number(text, &last, ",", &end))
        return false;
    *count = last - *first + 1;
    *more = end == ',';
    return last >= *first && *count != 0;
}

/* ---- the map ---- */

static bool take_runs(const struct tiles *tiles, const char *text, uint64_t cell_bytes, struct tile_run run[RUNS_MAX], struct tile_question *question,
                      unsigned *count)
{
    uint64_t tile_bytes = cell_bytes * TILE_CELLS, all = (tiles->segment_bytes + tile_bytes - 1) / tile_bytes, node, next = 0;
    char end;
    *count = 0;
    question->run = run;
    for (bool more = true; more; question->runs++) {
        struct tile_run *now = &run[question->runs];
        if (question->runs == RUNS_MAX || !take_number(&text, &node, ":", &end) || end != ':' || node >= tiles->nodes ||
            !take_range(&text, &now->first, &now->count, &more) || now->first >= all || now->count > all - now->first || now->count > TILES_MAX - *count)
            return false;
        if (question->runs && (node < now[-1].node || (node == now[-1].node && now->first < next)))
            return false;
        now->node = (uint32_t)node;
        next = now->first + now->count;
        *count += (unsigned)now->count;
    }
    return true;
}

static bool take_by(const char *text, enum tile_by *by)
{
    static const char *const names[] = {"time", "writes", "changed"};
    for (unsigned i = 0; i < sizeof names / sizeof *names; i++) {
        *by = (enum tile_by)i;
        if (strcmp(text, names[i]) == 0)
            return true;
    }
    return false;
}

static bool take_whole_number(const char *text, uint64_t least, uint64_t most, uint64_t *number)
{
    char end;
    return take_number(&text, number, "", &end) && *number >= least && *number <= most;
}

/** Which share of each square's pages differs. */
static void put_changes(const struct tiles *tiles, const struct changes *changes, const struct tile_question *question, uint8_t *shades)
{
    size_t hint = 0;
    for (unsigned i = 0; i < question->runs; i++) {
        const struct tile_run *run = &question->run[i];
        uint64_t base = run->node * tiles->segment_bytes, at = run->first * TILE_CELLS * question->cell_bytes;
        for (uint64_t n = 0; n < run->count * TILE_CELLS; n++, at += question->cell_bytes) {
            uint64_t end = at + question->cell_bytes < tiles->segment_bytes ? at + question->cell_bytes : tiles->segment_bytes;
            *shades++ = at < end ? tile_share(changes_pages(changes, base + at, base + end, &hint), question->cell_bytes) : TILE_OUTSIDE;
        }
    }
}

enum mcomp_status memory_map(struct tiles *tiles, const struct memory_squares *asked, struct answer *answer, struct err *err)
{
    const char *cell = asked->cell, *runs = asked->tiles, *by = asked->changes ? "changed" : asked->by, *since = asked->since;
    struct tile_run run[RUNS_MAX];
    struct tile_question question = {0};
    unsigned count;
    uint64_t round = 0, after_s = 0;
    if (!cell || !take_whole_number(cell, TILES_PAGE_BYTES, UINT64_C(1) << 48, &question.cell_bytes) ||
        (question.cell_bytes & (question.cell_bytes - 1)) != 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "cell: use a power of 2 from 4096 on");
    if (!by || !take_by(by, &question.by))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "by: use time, writes or changed");
    if (since && !take_whole_number(since, 0, UINT32_MAX, &round))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "since: use the number of a snapshot");
    if (asked->after && !take_whole_number(asked->after, 0, UINT32_MAX, &after_s))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "after: use seconds since 1970");
    if (!runs || !take_runs(tiles, runs, question.cell_bytes, run, &question, &count))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "tiles: use NODE:FIRST-LAST,... in their order, with at most %u tiles of the grid", TILES_MAX);
    question.since_round = (uint32_t)round;
    question.since_s = (uint32_t)after_s;
    *answer = (struct answer){.code = 200, .text = malloc((size_t)count * TILE_CELLS), .bytes = (size_t)count * TILE_CELLS};
    if (!answer->text)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    if (asked->changes)
        put_changes(tiles, asked->changes, &question, (uint8_t *)answer->text);
    else
        tiles_get(tiles, &question, (uint8_t *)answer->text);
    return MCOMP_OK;
}

/* ---- bytes ---- */

/** Reads pages of one node in one request, or one by one if the user may not read all of them. *silent: a node that did not answer before, which is not asked
 *  again now. */
static void read_pages(struct mcomp *grid, uint64_t first, uint64_t count, uint32_t node, uint32_t *silent, uint8_t *to)
{
    uint8_t *bytes = malloc(count * MCOMP_PAGE_BYTES);
    enum mcomp_status code = MCOMP_UNAVAILABLE;
    if (bytes && node != *silent)
        code = mcomp_read(grid, first * MCOMP_PAGE_BYTES, bytes, count * MCOMP_PAGE_BYTES, TIMEOUT_MS, NULL);
    const bool is_denied = code == MCOMP_PERMISSION_DENIED && count > 1;
    for (uint64_t i = 0; i < count; i++, to += 1 + MCOMP_PAGE_BYTES) {
        if (is_denied && node != *silent)
            code = mcomp_read(grid, (first + i) * MCOMP_PAGE_BYTES, bytes + i * MCOMP_PAGE_BYTES, MCOMP_PAGE_BYTES, TIMEOUT_MS, NULL);
        if (code == MCOMP_UNAVAILABLE || code == MCOMP_DEADLINE_EXCEEDED)
            *silent = node;
        to[0] = code == MCOMP_OK;
        if (code == MCOMP_OK)
            memcpy(to + 1, bytes + i * MCOMP_PAGE_BYTES, MCOMP_PAGE_BYTES);
        else
            memset(to + 1, 0, MCOMP_PAGE_BYTES);
    }
    free(bytes);
}

enum mcomp_status memory_bytes(struct mcomp *grid, const char *pages, struct answer *answer, struct err *err)
{
    uint64_t all = mcomp_size(grid) / MCOMP_PAGE_BYTES, of_node = mcomp_segment_size(grid) / MCOMP_PAGE_BYTES, first, count;
    const size_t room = (size_t)MEMORY_PAGES_MAX * (1 + MCOMP_PAGE_BYTES);
    uint32_t silent = UINT32_MAX;
    *answer = (struct answer){.code = 200, .text = malloc(room)};
    if (!answer->text)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    for (bool more = true; more;) {
        if (!pages || !take_range(&pages, &first, &count, &more) || first >= all || count > all - first ||
            count > (room - answer->bytes) / (1 + MCOMP_PAGE_BYTES)) {
            free(answer->text);
            return err_set(err, MCOMP_INVALID_ARGUMENT, "pages: use FIRST-LAST,... with at most %u pages of the grid", MEMORY_PAGES_MAX);
        }
        for (uint64_t part; count; first += part, count -= part) {
            part = of_node - first % of_node < count ? of_node - first % of_node : count;
            read_pages(grid, first, part, (uint32_t)(first / of_node), &silent, (uint8_t *)answer->text + answer->bytes);
            answer->bytes += part * (1 + MCOMP_PAGE_BYTES);
        }
    }
    return MCOMP_OK;
}
