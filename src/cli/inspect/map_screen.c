/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/map_screen.h"

#include <curses.h>
#include <inttypes.h>
#include <string.h>

#include "base/clock.h"
#include "base/units.h"
#include "cli/output/screen.h"

#define PERIOD_MS 1000
#define ADDRESS_COLUMNS 14
#define FIRST_ROW 2
#define LAST_ROWS 3           /* the cell under the cursor, the scale, the keys */
#define SNAPSHOT_EVERY 5u     /* looks, until it is asked for a new snapshot */

struct view {
    const struct cli *cli;
    struct mcomp *grid;
    struct screen screen;
    uint64_t address, length;   /* shown */
    uint64_t all_from, all_length; /* what the user asked for: as far as one can zoom out */
    uint64_t cursor;            /* address */
    enum heat_by by;
    uint32_t columns, since_round;
    struct heat heat;
    bool loaded;
};

static uint32_t rows_of(const struct view *view, const struct heat_part *part)
{
    return (part->count - 1) / view->columns + 1;
}

static uint32_t cell_at(const struct view *view, uint64_t address)
{
    for (uint32_t i = 0; i < view->heat.part_count; i++) {
        const struct heat_part *part = &view->heat.parts[i];
        if (address >= part->address && address - part->address < part->length)
            return part->first + (uint32_t)((address - part->address) / view->heat.cell_bytes);
    }
    return 0;
}

/** Cells as large as needed for all parts to fit, each with a line for its node. */
static bool load(struct view *view, struct err *err)
{
    uint64_t segment_size = mcomp_segment_size(view->grid);
    uint32_t nodes = (uint32_t)((view->address + view->length - 1) / segment_size - view->address / segment_size + 1);
    int room = LINES - FIRST_ROW - LAST_ROWS - (int)nodes;
    uint32_t rows = room > (int)nodes ? (uint32_t)room / nodes : 1;
    view->columns = 8;
    while (ADDRESS_COLUMNS + (int)view->columns * 2 < COLS)
        view->columns *= 2;
    if (view->loaded)
        heat_free(&view->heat);
    view->loaded = heat_load(&view->heat, view->grid, view->address, view->length, 0, view->columns * rows, view->since_round,
                             cli_timeout_ms(view->cli), err) == MCOMP_OK;
    return view->loaded;
}

/* ---- drawing ---- */

static void draw_cell(const struct view *view, int y, int x, uint8_t heat, bool here)
{
    chtype letter = (chtype)heat_letter(heat);
    if (heat < HEAT_STEPS && view->screen.many)
        letter = ' ' | (chtype)screen_heat(&view->screen, heat);
    mvaddch(y, x, here ? (letter & A_CHARTEXT) | A_REVERSE | A_BOLD : letter);
}

static void draw_parts(const struct view *view)
{
    const struct heat *heat = &view->heat;
    uint32_t cursor = cell_at(view, view->cursor);
    int y = FIRST_ROW;
    for (uint32_t i = 0; i < heat->part_count && y < LINES - LAST_ROWS; i++) {
        const struct heat_part *part = &heat->parts[i];
        attron(screen_colour(&view->screen, part->known ? SCREEN_QUIET : SCREEN_BAD));
        screen_put(y++, 0, COLS, "node %" PRIu32 "%s%s", part->node, part->known ? "" : ": ", part->known ? "" : part->error.text);
        attroff(screen_colour(&view->screen, part->known ? SCREEN_QUIET : SCREEN_BAD));
        for (uint32_t row = 0; row < rows_of(view, part) && y < LINES - LAST_ROWS; row++, y++) {
            screen_put(y, 0, ADDRESS_COLUMNS, "0x%010" PRIx64, part->address + (uint64_t)row * view->columns * heat->cell_bytes);
            for (uint32_t at = row * view->columns; at < (row + 1) * view->columns && at < part->count; at++)
                draw_cell(view, y, ADDRESS_COLUMNS + (int)(at % view->columns), heat_of(heat, part->first + at, view->by), part->first + at == cursor);
        }
    }
}

static void draw_cursor(const struct view *view)
{
    const struct heat *heat = &view->heat;
    uint32_t index = cell_at(view, view->cursor);
    const struct mcomp_map_cell *cell = &heat->cells[index];
    uint64_t length, address = heat_cell(heat, index, &length);
    char size[UNITS_TEXT_BYTES], ago[UNITS_TEXT_BYTES] = "never";
    if (cell->last_write_s)
        units_format_duration((heat->now_s > cell->last_write_s ? heat->now_s - cell->last_write_s : 0) * UINT64_C(1000000000), ago);
    screen_put(LINES - 3, 0, COLS, "0x%" PRIx64 ", %s: %" PRIu64 " write%s, last %s%s; %" PRIu32 "/%" PRIu64 " pages written, %" PRIu32 " changed", address,
               units_format_bytes(length, size), cell->writes, cell->writes == 1 ? "" : "s", ago, cell->last_write_s ? " ago" : "", cell->pages_written,
               length / MCOMP_PAGE_BYTES, cell->pages_changed);
}

static void draw_scale(const struct view *view)
{
    static const char *const names[] = {[HEAT_BY_TIME] = "last written: ", [HEAT_BY_WRITES] = "how often: ", [HEAT_BY_CHANGED] = "changed: "};
    char cold[HEAT_LABEL_BYTES], hot[HEAT_LABEL_BYTES];
    int y = LINES - 2, x = (int)strlen(names[view->by]);
    screen_put(y, 0, COLS, "%s%s", names[view->by], heat_label(&view->heat, 1, view->by, cold));
    x += (int)strlen(cold) + 1;
    for (unsigned step = 0; step < HEAT_STEPS; step++)
        draw_cell(view, y, x++, (uint8_t)step, false);
    screen_put(y, x + 1, COLS, "%s", heat_label(&view->heat, HEAT_STEPS - 1, view->by, hot));
}

static void draw(const struct view *view)
{
    char all[UNITS_TEXT_BYTES], cell[UNITS_TEXT_BYTES];
    erase();
    attron(screen_colour(&view->screen, SCREEN_HEAD));
    mvhline(0, 0, ' ', COLS);
    screen_put(0, 0, COLS, "mcomp map  grid %s  %s from 0x%" PRIx64 "  %s per cell", mcomp_name(view->grid), units_format_bytes(view->heat.length, all),
               view->heat.address, units_format_bytes(view->heat.cell_bytes, cell));
    attroff(screen_colour(&view->screen, SCREEN_HEAD));
    draw_parts(view);
    draw_cursor(view);
    draw_scale(view);
    attron(screen_colour(&view->screen, SCREEN_HEAD));
    mvhline(LINES - 1, 0, ' ', COLS);
    screen_put_keys("arrows move  + zoom in  - zoom out  t time  w writes  c changes");
    attroff(screen_colour(&view->screen, SCREEN_HEAD));
    refresh();
}

/* ---- keys ---- */

/** Show a part of what was asked for, a quarter or four times as long, with the cursor in its middle. */
static void zoom(struct view *view, bool in)
{
    uint64_t length = in ? view->length / 4 : view->length * 4, least = (uint64_t)view->columns * MCOMP_PAGE_BYTES;
    if (length < least)
        length = least;
    if (length > view->all_length)
        length = view->all_length;
    uint64_t from = view->cursor > length / 2 ? view->cursor - length / 2 : 0, end = view->all_from + view->all_length;
    from -= from % MCOMP_PAGE_BYTES;
    if (from < view->all_from)
        from = view->all_from;
    view->address = from > end - length ? end - length : from;
    view->length = length;
}

/** Move the cursor by so many bytes, and the view with it. */
static void move_by(struct view *view, uint64_t bytes, bool forward)
{
    uint64_t last = view->all_from + view->all_length - 1;
    if (forward)
        view->cursor = bytes > last - view->cursor ? last : view->cursor + bytes;
    else
        view->cursor = bytes > view->cursor - view->all_from ? view->all_from : view->cursor - bytes;
    if (view->cursor < view->address || view->cursor - view->address >= view->length) {
        uint64_t from = view->cursor - view->cursor % MCOMP_PAGE_BYTES, end = view->all_from + view->all_length;
        from = forward && from >= view->length / 2 ? from - view->length / 2 / MCOMP_PAGE_BYTES * MCOMP_PAGE_BYTES : from;
        view->address = from > end - view->length ? end - view->length : from < view->all_from ? view->all_from : from;
    }
}

/** false: leave. */
static bool take_key(struct view *view)
{
    uint64_t cell = view->heat.cell_bytes, row = cell * view->columns;
    switch (view->screen.key) {
    case 'q':
    case 27:
        return false;
    case 't':
        view->by = HEAT_BY_TIME;
        break;
    case 'w':
        view->by = HEAT_BY_WRITES;
        break;
    case 'c':
        view->by = HEAT_BY_CHANGED;
        break;
    case '+':
    case '=':
    case '-':
        zoom(view, view->screen.key != '-');
        break;
    case KEY_LEFT:
    case KEY_RIGHT:
        move_by(view, cell, view->screen.key == KEY_RIGHT);
        break;
    case KEY_UP:
    case KEY_DOWN:
        move_by(view, row, view->screen.key == KEY_DOWN);
        break;
    case KEY_PPAGE:
    case KEY_NPAGE:
        move_by(view, view->length / 2, view->screen.key == KEY_NPAGE);
        break;
    default:
        break;
    }
    return true;
}

static enum mcomp_status follow(struct view *view, struct err *err)
{
    for (unsigned looks = 0;;) {
        if (looks++ % SNAPSHOT_EVERY == 0)
            view->since_round = heat_last_snapshot(view->cli);
        if (!load(view, err))
            return err->code;
        draw(view);
        for (uint64_t end_ns = clock_mono_ns() + PERIOD_MS * UINT64_C(1000000);;) {
            uint64_t now_ns = clock_mono_ns();
            enum screen_event event = screen_wait(&view->screen, -1, now_ns < end_ns ? (int)((end_ns - now_ns) / 1000000u) : 0);
            if (event == SCREEN_END || (event == SCREEN_KEY && !take_key(view)))
                return MCOMP_OK;
            if (event != SCREEN_KEY)
                break;
            uint64_t first = view->heat.address, length = view->heat.length;
            if (view->address != first || view->length != length)
                break; /* other cells: ask for them */
            draw(view);
        }
    }
}

enum cli_exit map_screen(const struct cli *cli, struct mcomp *grid, uint64_t address, uint64_t length, enum heat_by by)
{
    uint64_t from = address - address % MCOMP_PAGE_BYTES, end = (address + length + MCOMP_PAGE_BYTES - 1) / MCOMP_PAGE_BYTES * MCOMP_PAGE_BYTES;
    struct view view = {.cli = cli, .grid = grid, .address = from, .length = end - from, .all_from = from, .all_length = end - from, .cursor = from, .by = by};
    struct err err;
    if (screen_open(&view.screen, cli, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "--live: %s; without --live, the map is printed", err.text);
    enum mcomp_status status = follow(&view, &err);
    screen_close(&view.screen);
    if (view.loaded)
        heat_free(&view.heat);
    return status == MCOMP_OK ? screen_exit(&view.screen) : cli_fail_err(cli, &err);
}
