/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/dump_screen.h"

#include <ctype.h>
#include <curses.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/units.h"
#include "cli/data/source.h"
#include "cli/inspect/place_names.h"
#include "cli/output/decode_word.h"
#include "cli/output/screen.h"
#include "cli/place.h"

#define PERIOD_MS 500         /* how often live bytes are read again */
#define ADDRESS_COLUMNS 14
#define SHOWN_BYTES 8192u     /* most that a screen can show */
#define WORD_BYTES 8u         /* that have a meaning together */
#define SEARCH_BYTES (1u << 20)
#define PATTERN_BYTES 256u
#define BACK 64u              /* places to go back to */

struct dump {
    const struct cli *cli;
    const struct byte_view *side[2]; /* the second may be NULL */
    struct place_names *names;    /* owned; of the first side. NULL: it has none */
    char place[PLACE_NAMES_BYTES]; /* what is at the cursor */
    struct screen screen;
    uint64_t first, end;          /* what may be looked at */
    uint64_t line;                /* bytes in a line */
    uint64_t top, cursor;         /* addresses; top is a multiple of line */
    uint8_t bytes[2][SHOWN_BYTES + WORD_BYTES], before[SHOWN_BYTES + WORD_BYTES];
    bool changed[SHOWN_BYTES];    /* since the look before, of the first side */
    uint64_t shown, read_top;     /* bytes that are shown, from this address on */
    uint64_t known;               /* bytes in bytes[]: so many more that the last one has a meaning, too */
    uint8_t pattern[PATTERN_BYTES];
    size_t pattern_bytes;
    uint64_t back[BACK];
    size_t back_count;
    char message[ERR_TEXT_BYTES]; /* last line, until the next key */
};

static uint64_t rows_of(const struct dump *dump)
{
    int rows = LINES - 3 - (int)DECODE_LINES;
    uint64_t most = SHOWN_BYTES / dump->line;
    return rows < 1 ? 1 : (uint64_t)rows < most ? (uint64_t)rows : most;
}

static void move_to(struct dump *dump, uint64_t address)
{
    uint64_t page = rows_of(dump) * dump->line;
    dump->cursor = address < dump->first ? dump->first : address >= dump->end ? dump->end - 1 : address;
    if (dump->cursor < dump->top)
        dump->top = dump->cursor - dump->cursor % dump->line;
    else if (dump->cursor - dump->top >= page)
        dump->top = dump->cursor - dump->cursor % dump->line - (page - dump->line);
}

/* ---- bytes ---- */

/** The bytes of a side; zeros where it has none, since the other may be larger. */
static enum mcomp_status read_side(const struct dump *dump, int side, uint64_t address, uint8_t *bytes, uint64_t length, struct err *err)
{
    uint64_t size = dump->side[side]->size, have = address < size ? size - address : 0;
    if (have < length)
        memset(bytes + have, 0, length - have);
    return byte_view_read(dump->side[side], address < size ? address : 0, bytes, length < have ? length : have, err);
}

/** Read what the screen shows. What cannot be read is said, and shown as it was. */
static void look(struct dump *dump)
{
    dump->line = !dump->side[1] || COLS >= ADDRESS_COLUMNS + 2 * 3 * 16 + 4 ? 16 : 8;
    move_to(dump, dump->cursor); /* the terminal may have another size */
    uint64_t length = rows_of(dump) * dump->line;
    struct err err;
    if (length > dump->end - dump->top)
        length = dump->end - dump->top;
    dump->known = length + WORD_BYTES < dump->end - dump->top ? length + WORD_BYTES : dump->end - dump->top;
    bool same = dump->read_top == dump->top && dump->shown == length;
    memcpy(dump->before, dump->bytes[0], sizeof dump->before);
    for (int i = 0; i < 2 && dump->side[i]; i++) {
        if (read_side(dump, i, dump->top, dump->bytes[i], dump->known, &err) == MCOMP_OK)
            continue;
        snprintf(dump->message, sizeof dump->message, "%s", err.text);
        if (i == 0)
            memcpy(dump->bytes[i], dump->before, sizeof dump->before);
    }
    for (uint64_t i = 0; i < length; i++)
        dump->changed[i] = same && dump->before[i] != dump->bytes[0][i];
    dump->shown = length;
    dump->read_top = dump->top;
    (void)place_names_describe(dump->names, dump->cursor, dump->place);
}

static void move_by(struct dump *dump, uint64_t bytes, bool forward)
{
    if (forward)
        move_to(dump, bytes > dump->end - 1 - dump->cursor ? dump->end - 1 : dump->cursor + bytes);
    else
        move_to(dump, bytes > dump->cursor - dump->first ? dump->first : dump->cursor - bytes);
}

/** Go somewhere else, and remember where one was. */
static void jump(struct dump *dump, uint64_t address)
{
    if (dump->back_count == BACK)
        memmove(dump->back, dump->back + 1, --dump->back_count * sizeof dump->back[0]);
    dump->back[dump->back_count++] = dump->cursor;
    move_to(dump, address);
}

/* ---- drawing ---- */

static int attributes_of(const struct dump *dump, int side, uint64_t at)
{
    if (dump->top + at == dump->cursor)
        return A_REVERSE | A_BOLD;
    if (dump->side[1] && dump->bytes[0][at] != dump->bytes[1][at])
        return screen_colour(&dump->screen, SCREEN_MARK);
    if (side == 0 && dump->changed[at])
        return screen_colour(&dump->screen, SCREEN_MARK);
    return screen_colour(&dump->screen, dump->bytes[side][at] ? SCREEN_PLAIN : SCREEN_QUIET);
}

static void draw_bytes(const struct dump *dump, int side, int y, int x, uint64_t row)
{
    for (uint64_t i = 0; i < dump->line; i++) {
        uint64_t at = row * dump->line + i;
        if (at >= dump->shown)
            return;
        uint8_t byte = dump->bytes[side][at];
        int attributes = attributes_of(dump, side, at), column = x + (int)(3 * i + (i >= 8));
        attron(attributes);
        screen_put(y, column, 2, "%02x", byte);
        if (!dump->side[1])
            screen_put(y, x + (int)(3 * dump->line + 2 + i), 1, "%c", isprint(byte) ? byte : '.');
        attroff(attributes);
    }
}

static void draw_meaning(const struct dump *dump)
{
    char lines[DECODE_LINES][DECODE_LINE_BYTES];
    uint64_t at = dump->cursor - dump->top;
    if (at >= dump->shown)
        return;
    decode_word(dump->bytes[0] + at, dump->known - at < WORD_BYTES ? (size_t)(dump->known - at) : WORD_BYTES, lines);
    for (int i = 0; i < (int)DECODE_LINES; i++)
        screen_put(LINES - 1 - (int)DECODE_LINES + i, 0, COLS, "%s", lines[i]);
}

static void draw(const struct dump *dump)
{
    erase();
    attron(screen_colour(&dump->screen, SCREEN_HEAD));
    mvhline(0, 0, ' ', COLS);
    screen_put(0, 0, COLS, "mcomp dump  %s%s%s  0x%" PRIx64 "  node %" PRIu64 "%s%s", dump->side[0]->name, dump->side[1] ? "  beside " : "",
               dump->side[1] ? dump->side[1]->name : "", dump->cursor, dump->cursor / dump->side[0]->segment_size,
               dump->place[0] ? "  " : "", dump->place);
    attroff(screen_colour(&dump->screen, SCREEN_HEAD));
    for (uint64_t row = 0; row * dump->line < dump->shown; row++) {
        uint64_t address = dump->top + row * dump->line;
        int y = 1 + (int)row, colour = screen_colour(&dump->screen, address % dump->side[0]->segment_size < dump->line ? SCREEN_WARN : SCREEN_PLAIN);
        attron(colour); /* where the bytes of another node begin */
        screen_put(y, 0, ADDRESS_COLUMNS, "0x%010" PRIx64, address);
        attroff(colour);
        draw_bytes(dump, 0, y, ADDRESS_COLUMNS, row);
        if (dump->side[1])
            draw_bytes(dump, 1, y, ADDRESS_COLUMNS + (int)(3 * dump->line) + 3, row);
    }
    draw_meaning(dump);
    attron(screen_colour(&dump->screen, SCREEN_HEAD));
    mvhline(LINES - 1, 0, ' ', COLS);
    if (dump->message[0])
        screen_put(LINES - 1, 0, COLS, "%s", dump->message);
    else
        screen_put_keys(dump->side[1] ? "g go to  / text  x bytes  n next  d next difference  f follow pointer  b back  arrows"
                                      : "g go to  / text  x bytes  n next  f follow pointer  b back  e edit  arrows");
    attroff(screen_colour(&dump->screen, SCREEN_HEAD));
    refresh();
}

/* ---- searching ---- */

/** Looks at a piece of both sides, and says where in it. */
typedef bool (*finder)(const struct dump *dump, uint8_t *const piece[2], uint64_t bytes, uint64_t *at);

/** Go through the bytes behind the cursor in pieces, of which each has the last `overlap` bytes of the one before. Any key ends it. */
static void search(struct dump *dump, const char *what, size_t overlap, finder found)
{
    uint8_t *piece[2] = {malloc(SEARCH_BYTES), dump->side[1] ? malloc(SEARCH_BYTES) : NULL};
    struct err err = {.code = MCOMP_OK};
    uint64_t address = dump->cursor + 1, at;
    snprintf(dump->message, sizeof dump->message, "%s: not found before the end", what);
    while (piece[0] && (piece[1] || !dump->side[1]) && address < dump->end) {
        uint64_t length = dump->end - address < SEARCH_BYTES ? dump->end - address : SEARCH_BYTES;
        enum mcomp_status status = read_side(dump, 0, address, piece[0], length, &err);
        if (status == MCOMP_OK && dump->side[1])
            status = read_side(dump, 1, address, piece[1], length, &err);
        if (status != MCOMP_OK) {
            snprintf(dump->message, sizeof dump->message, "%s", err.text);
            break;
        }
        if (found(dump, piece, length, &at)) {
            dump->message[0] = 0;
            jump(dump, address + at);
            break;
        }
        if (length <= overlap)
            break;
        address += length - overlap;
        screen_put(LINES - 1, 0, COLS, "%s: searching at 0x%" PRIx64 " … press any key to stop ", what, address);
        refresh();
        if (screen_wait(&dump->screen, -1, 0) != SCREEN_TIME) {
            snprintf(dump->message, sizeof dump->message, "%s: not found before 0x%" PRIx64, what, address);
            break;
        }
    }
    free(piece[0]);
    free(piece[1]);
}

static bool find_pattern(const struct dump *dump, uint8_t *const piece[2], uint64_t bytes, uint64_t *at)
{
    const uint8_t *place = memmem(piece[0], bytes, dump->pattern, dump->pattern_bytes);
    *at = place ? (uint64_t)(place - piece[0]) : 0;
    return place;
}

static bool find_difference(const struct dump *dump UNUSED, uint8_t *const piece[2], uint64_t bytes, uint64_t *at)
{
    for (*at = 0; *at < bytes; ++*at)
        if (piece[0][*at] != piece[1][*at])
            return true;
    return false;
}

static void search_pattern(struct dump *dump)
{
    if (dump->pattern_bytes == 0)
        snprintf(dump->message, sizeof dump->message, "nothing to search for yet: press / for text or x for bytes");
    else
        search(dump, "search", dump->pattern_bytes - 1, find_pattern);
}

/* ---- what keys ask for ---- */

/** Hexadecimal digits, as bytes. 0: none, or wrong ones, which is said. */
static size_t ask_hex(struct dump *dump, const char *question, uint8_t *bytes, size_t room)
{
    char text[3 * PATTERN_BYTES] = "";
    struct source source;
    struct err err;
    if (!screen_ask(&dump->screen, question, text, sizeof text) || !text[0])
        return 0;
    if (source_check_hex(text, &err) != MCOMP_OK || source_open_hex(&source, text, &err) != MCOMP_OK) {
        snprintf(dump->message, sizeof dump->message, "%s", err.text);
        return 0;
    }
    size_t length = source.length <= room ? (size_t)source.length : 0;
    memcpy(bytes, source.memory, length);
    source_close(&source);
    return length;
}

static void ask_text(struct dump *dump)
{
    char text[PATTERN_BYTES] = "";
    if (!screen_ask(&dump->screen, "text:", text, sizeof text) || !text[0])
        return;
    dump->pattern_bytes = strlen(text);
    memcpy(dump->pattern, text, dump->pattern_bytes);
    search_pattern(dump);
}

static void ask_address(struct dump *dump)
{
    char text[64] = "";
    uint64_t address;
    struct err err;
    if (!screen_ask(&dump->screen, "go to address:", text, sizeof text) || !text[0])
        return;
    if (units_parse_bytes(text, &address, &err) != MCOMP_OK)
        snprintf(dump->message, sizeof dump->message, "%s", err.text);
    else if (address < dump->first || address >= dump->end)
        snprintf(dump->message, sizeof dump->message, "0x%" PRIx64 " is outside the range 0x%" PRIx64 " to 0x%" PRIx64, address, dump->first, dump->end - 1);
    else
        jump(dump, address);
}

static void follow_pointer(struct dump *dump)
{
    uint64_t at = dump->cursor - dump->top;
    if (at + WORD_BYTES > dump->known)
        return;
    uint64_t address = decode_integer(dump->bytes[0] + at, WORD_BYTES);
    if (address < dump->first || address >= dump->end)
        snprintf(dump->message, sizeof dump->message, "0x%" PRIx64 " is not an address in this range", address);
    else
        jump(dump, address);
}

static void edit(struct dump *dump)
{
    uint8_t bytes[PATTERN_BYTES];
    char question[128], answer[8] = "";
    struct mcomp_error error;
    if (!dump->side[0]->grid || dump->side[1]) {
        snprintf(dump->message, sizeof dump->message, "only the grid can be edited, and not with --beside");
        return;
    }
    size_t length = ask_hex(dump, "new bytes from here on, in hexadecimal:", bytes, sizeof bytes);
    if (length == 0)
        return;
    if (length > dump->end - dump->cursor) {
        snprintf(dump->message, sizeof dump->message, "%zu bytes do not fit before the end", length);
        return;
    }
    snprintf(question, sizeof question, "write %zu byte%s at 0x%" PRIx64 "? yes or no:", length, length == 1 ? "" : "s", dump->cursor);
    if (!screen_ask(&dump->screen, question, answer, sizeof answer) || strcmp(answer, "yes") != 0)
        snprintf(dump->message, sizeof dump->message, "nothing was written");
    else if (place_write(dump->side[0]->grid, dump->side[0]->region, dump->cursor, bytes, length, dump->side[0]->timeout_ms, &error) != MCOMP_OK)
        snprintf(dump->message, sizeof dump->message, "%s", error.text);
    else
        snprintf(dump->message, sizeof dump->message, "written");
}

static void take_command(struct dump *dump)
{
    switch (dump->screen.key) {
    case 'g':
        ask_address(dump);
        break;
    case '/':
        ask_text(dump);
        break;
    case 'x':
        dump->pattern_bytes = ask_hex(dump, "bytes, in hexadecimal:", dump->pattern, sizeof dump->pattern);
        if (dump->pattern_bytes)
            search_pattern(dump);
        break;
    case 'n':
        search_pattern(dump);
        break;
    case 'd':
        if (dump->side[1])
            search(dump, "difference", 0, find_difference);
        break;
    case 'f':
        follow_pointer(dump);
        break;
    case 'b':
        if (dump->back_count > 0)
            move_to(dump, dump->back[--dump->back_count]);
        break;
    case 'e':
        edit(dump);
        break;
    default:
        break;
    }
}

/** false: leave. */
static bool take_key(struct dump *dump)
{
    uint64_t page = rows_of(dump) * dump->line;
    dump->message[0] = 0;
    switch (dump->screen.key) {
    case 'q':
    case 27:
        return false;
    case KEY_LEFT:
    case KEY_RIGHT:
        move_by(dump, 1, dump->screen.key == KEY_RIGHT);
        break;
    case KEY_UP:
    case KEY_DOWN:
        move_by(dump, dump->line, dump->screen.key == KEY_DOWN);
        break;
    case KEY_PPAGE:
    case KEY_NPAGE:
        move_by(dump, page, dump->screen.key == KEY_NPAGE);
        break;
    case KEY_HOME:
    case KEY_END:
        jump(dump, dump->screen.key == KEY_HOME ? dump->first : dump->end - 1);
        break;
    default:
        take_command(dump);
        break;
    }
    return true;
}

enum cli_exit dump_screen(const struct cli *cli, const struct byte_view *left, const struct byte_view *right, uint64_t address, uint64_t length)
{
    struct dump *dump = calloc(1, sizeof *dump);
    struct err err;
    if (!dump)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    dump->cli = cli;
    dump->side[0] = left;
    dump->side[1] = right;
    dump->first = dump->cursor = address;
    dump->end = address + length;
    dump->line = 16;
    dump->top = address - address % dump->line;
    if (screen_open(&dump->screen, cli, &err) != MCOMP_OK) {
        free(dump);
        return cli_fail_err(cli, &err);
    }
    dump->names = place_names_open(left);
    bool live = left->grid || (right && right->grid);
    for (enum screen_event event = SCREEN_TIME; event != SCREEN_END;) {
        look(dump);
        draw(dump);
        event = screen_wait(&dump->screen, -1, live ? PERIOD_MS : -1);
        if (event == SCREEN_KEY && !take_key(dump))
            break;
    }
    screen_close(&dump->screen);
    enum cli_exit code = screen_exit(&dump->screen);
    place_names_close(dump->names);
    free(dump);
    return code;
}
