/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/output/screen.h"

#include <curses.h>
#include <errno.h>
#include <locale.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <wchar.h>

#include "base/text.h"

#define ESCAPE 27
#define ESCAPE_WAIT_MS 25 /* after ESC, for the rest of a key's sequence */
#define HEAT_PAIRS 16     /* first pair of the scale */

/* Of the 256 colours of xterm: dark blue, over green and yellow, to red and white. */
static const short heat_colours[SCREEN_HEAT_STEPS] = {17, 18, 19, 25, 31, 37, 35, 34, 70, 106, 142, 178, 208, 202, 196, 231};

bool screen_possible(const struct cli *cli)
{
    const char *terminal = getenv("TERM");
    return cli->out_terminal && isatty(STDIN_FILENO) && terminal && *terminal && strcmp(terminal, "dumb") != 0;
}

static void start_colours(struct screen *screen, const struct cli *cli)
{
    screen->colour = cli->out_colour && has_colors();
    if (!screen->colour)
        return;
    start_color();
    use_default_colors();
    screen->many = COLORS >= 256 && COLOR_PAIRS > HEAT_PAIRS + (int)SCREEN_HEAT_STEPS;
    static const short tones[SCREEN_TONES][2] = {
        [SCREEN_PLAIN] = {-1, -1}, [SCREEN_GOOD] = {COLOR_GREEN, -1}, [SCREEN_BAD] = {COLOR_RED, -1}, [SCREEN_WARN] = {COLOR_YELLOW, -1},
        [SCREEN_QUIET] = {COLOR_CYAN, -1}, [SCREEN_HEAD] = {COLOR_BLACK, COLOR_GREEN}, [SCREEN_MARK] = {COLOR_BLACK, COLOR_YELLOW},
    };
    for (short i = 1; i < SCREEN_TONES; i++)
        init_pair(i, tones[i][0], tones[i][1]);
    for (short i = 0; screen->many && i < (short)SCREEN_HEAT_STEPS; i++)
        init_pair((short)(HEAT_PAIRS + i), i > 9 ? COLOR_BLACK : COLOR_WHITE, heat_colours[i]);
}

enum mcomp_status screen_open(struct screen *screen, const struct cli *cli, struct err *err)
{
    *screen = (struct screen){0};
    if (!screen_possible(cli))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "standard input and output must be a terminal, and TERM must name its type");
    if (interrupt_open(&screen->interrupt, err) != MCOMP_OK)
        return err->code;
    setlocale(LC_CTYPE, ""); /* for characters beyond ASCII */
    if (!newterm(NULL, stdout, stdin)) {
        interrupt_close(&screen->interrupt);
        return err_set(err, MCOMP_FAILED_PRECONDITION, "TERM=%s cannot show full-screen output; try TERM=xterm", getenv("TERM"));
    }
    set_escdelay(ESCAPE_WAIT_MS);
    cbreak();
    noecho();
    nonl();
    keypad(stdscr, TRUE);
    nodelay(stdscr, TRUE);
    leaveok(stdscr, TRUE);
    curs_set(0);
    start_colours(screen, cli);
    return MCOMP_OK;
}

void screen_close(struct screen *screen)
{
    endwin();
    interrupt_close(&screen->interrupt);
}

enum screen_event screen_wait(struct screen *screen, int fd, int wait_ms)
{
    for (;;) {
        screen->key = getch();
        if (screen->key == KEY_RESIZE)
            return SCREEN_RESIZE;
        if (screen->key != ERR)
            return SCREEN_KEY;
        struct pollfd fds[] = {{.fd = STDIN_FILENO, .events = POLLIN}, {.fd = screen->interrupt.fd, .events = POLLIN}, {.fd = fd, .events = POLLIN}};
        int ready = poll(fds, 3, wait_ms);
        if (ready < 0 && errno == EINTR)
            continue; /* SIGWINCH: getch() says it */
        if (ready <= 0)
            return SCREEN_TIME;
        if (fds[1].revents && interrupt_take(&screen->interrupt))
            return SCREEN_END;
        if (fds[0].revents & (POLLHUP | POLLERR | POLLNVAL))
            return SCREEN_END;
        if (fds[2].revents && !fds[0].revents)
            return SCREEN_NEWS;
    }
}

int screen_colour(const struct screen *screen, enum screen_tone tone)
{
    static const int plain[SCREEN_TONES] = {[SCREEN_GOOD] = A_NORMAL, [SCREEN_BAD] = A_BOLD,     [SCREEN_WARN] = A_BOLD,
                                            [SCREEN_QUIET] = A_DIM,   [SCREEN_HEAD] = A_REVERSE, [SCREEN_MARK] = A_REVERSE};
    return screen->colour ? (int)COLOR_PAIR(tone) : plain[tone];
}

int screen_heat(const struct screen *screen, unsigned heat)
{
    MC_ASSERT(heat < SCREEN_HEAT_STEPS);
    return screen->many ? (int)COLOR_PAIR(HEAT_PAIRS + (int)heat) : A_NORMAL;
}

enum cli_exit screen_exit(const struct screen *screen)
{
    return screen->interrupt.taken ? CLI_INTERRUPTED : CLI_DONE;
}

/** Bytes of a text that take at most so many columns. */
static int fitting(const char *text, int columns)
{
    const char *at = text;
    mbstate_t state = {0};
    wchar_t character;
    for (size_t bytes; (bytes = mbrtowc(&character, at, MB_CUR_MAX, &state)) > 0 && bytes <= MB_CUR_MAX; at += bytes) {
        int width = wcwidth(character);
        columns -= width > 0 ? width : 0;
        if (columns < 0)
            break;
    }
    return (int)(at - text);
}

void screen_put(int y, int x, int width, const char *format, ...)
{
    char raw[1024], text[sizeof raw];
    va_list args;
    va_start(args, format);
    vsnprintf(raw, sizeof raw, format, args);
    va_end(args);
    (void)text_show(text, sizeof text, raw, strlen(raw));
    int room = COLS - x < width ? COLS - x : width;
    if (y >= 0 && y < LINES && x >= 0 && room > 0)
        mvaddnstr(y, x, text, fitting(text, room));
}

void screen_put_keys(const char *keys)
{
    static const char quit[] = "  q quit";
    int length = (int)strlen(keys), room = COLS - (int)strlen(quit);
    if (length > room) {
        length = room > 0 ? room : 0;
        while (length > 0 && strncmp(keys + length, "  ", 2) != 0)
            length--;
    }
    screen_put(LINES - 1, 0, COLS, "%.*s%s", length, keys, length ? quit : quit + 2);
}

bool screen_ask(struct screen *screen, const char *question, char *text, size_t room)
{
    for (;;) {
        int x = (int)strlen(question) + 1;
        size_t length = strlen(text);
        move(LINES - 1, 0);
        clrtoeol();
        screen_put(LINES - 1, 0, COLS, "%s %s", question, text);
        mvchgat(LINES - 1, x + (int)length, 1, A_REVERSE, 0, NULL);
        refresh();
        enum screen_event event = screen_wait(screen, -1, -1);
        if (event == SCREEN_END)
            return false;
        if (event != SCREEN_KEY)
            continue;
        if (screen->key == ESCAPE)
            return false;
        if (screen->key == '\r' || screen->key == '\n' || screen->key == KEY_ENTER)
            return true;
        if ((screen->key == KEY_BACKSPACE || screen->key == 127 || screen->key == 8) && length > 0)
            text[length - 1] = 0;
        else if (screen->key >= ' ' && screen->key < 127 && length + 1 < room)
            text[length] = (char)screen->key, text[length + 1] = 0;
    }
}
