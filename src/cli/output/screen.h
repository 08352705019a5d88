/* SPDX-License-Identifier: Apache-2.0 */
/** A command that takes the whole terminal: opening and closing, colours, and one place to wait for keys, signals and news. What is drawn is drawn by
 *  ncurses' own calls (curses.h) between screen_wait() and the next.
 *
 *      if (screen_open(&screen, cli, &err) != MCOMP_OK) …
 *      for (;;) { erase(); draw(); refresh(); if (screen_wait(&screen, fd, ms) == SCREEN_KEY && screen.key == 'q') break; }
 *      screen_close(&screen);
 *
 *  One screen in a process, one thread. */
#ifndef CLI_OUTPUT_SCREEN_H
#define CLI_OUTPUT_SCREEN_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "cli/cli.h"
#include "cli/interrupt.h"

enum screen_event {
    SCREEN_KEY,    /* screen.key: a character, or KEY_… of curses.h */
    SCREEN_RESIZE, /* the terminal has another size: draw anew */
    SCREEN_NEWS,   /* the descriptor given has become readable */
    SCREEN_TIME,   /* the time is over */
    SCREEN_END     /* SIGINT or SIGTERM, or the terminal is gone: close, and end with screen_exit() */
};

/** Colours, by what they mean; for attron(screen_colour(&screen, SCREEN_GOOD)). Without colours (NO_COLOR) they are bold, dim or reverse. */
enum screen_tone { SCREEN_PLAIN, SCREEN_GOOD, SCREEN_BAD, SCREEN_WARN, SCREEN_QUIET, SCREEN_HEAD, SCREEN_MARK, SCREEN_TONES };

#define SCREEN_HEAT_STEPS 16u /* of the scale from cold to hot */

struct screen {
    struct interrupt interrupt;
    bool colour;     /* the terminal has colours, and the user wants them */
    bool many;       /* 256 of them: heat is shown as a scale */
    int key;
};

/** Can a command take the terminal? Standard input and output are one, and TERM names it. */
bool screen_possible(const struct cli *cli);

/** Errors: FAILED_PRECONDITION: there is no terminal, or none that ncurses knows; the text says what would do. On OK the caller calls screen_close(). */
MUST_CHECK enum mcomp_status screen_open(struct screen *screen, const struct cli *cli, struct err *err);

/** The terminal is as it was. */
void screen_close(struct screen *screen);

/** Wait for a key, a signal, fd (-1: none) or the end of wait_ms (-1: never). */
enum screen_event screen_wait(struct screen *screen, int fd, int wait_ms);

/** Attributes for curses' attron() and the like. */
int screen_colour(const struct screen *screen, enum screen_tone tone);

/** Background of a cell of heat 0 (cold) … SCREEN_HEAT_STEPS - 1 (hot). */
int screen_heat(const struct screen *screen, unsigned heat);

/** The exit code of a command whose screen the user has left: by a key 0, by a signal 130. */
enum cli_exit screen_exit(const struct screen *screen);

/** Ask for a line of text in the last line of the screen, with what is in `text` to begin with. false: ESC, or SCREEN_END. */
bool screen_ask(struct screen *screen, const char *question, char *text, size_t room);

/** Text with at most `width` columns at (y, x), cut if it must be. Control characters are escaped. */
void screen_put(int y, int x, int width, const char *format, ...) PRINTF_LIKE(4, 5);

/** Shows the keys in the last line, followed by "q quit". Two spaces separate the keys; the last ones are left out if the terminal is too narrow. */
void screen_put_keys(const char *keys);

#endif
