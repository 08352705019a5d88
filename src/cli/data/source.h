/* SPDX-License-Identifier: Apache-2.0 */
/** Where the bytes come from that write and load store in the grid. */
#ifndef CLI_DATA_SOURCE_H
#define CLI_DATA_SOURCE_H

#include "cli/data/transfer.h"

/** A file, a pipe, or bytes in memory. */
struct source {
    int fd;           /* owned unless it is standard input; -1 for memory */
    char name[128];   /* for messages */
    uint64_t length;  /* bytes, or TRANSFER_UNTIL_END */
    uint8_t *memory;  /* owned */
    size_t taken;     /* of memory */
    uint64_t stored;  /* bytes that source_to_grid() has stored */
    bool is_raw;      /* Store the bytes as they are, even in an array. */
    bool is_text;     /* The bytes are characters, which must not be stored in a named array of numbers. */
    bool trusts_address; /* Do not look for an array at a plain address, unless the bytes have a known format. */
    /** Optional. Changes or shortens each piece of a file before it is stored. */
    enum mcomp_status (*filter)(void *arg, uint8_t *bytes, size_t *length, struct err *err);
    void *filter_arg;
};

/** The option --raw of a command whose settings have the type `settings`. */
#define SOURCE_RAW_OPTION(settings) \
    {.name = "raw", .kind = ARG_FLAG, .offset = offsetof(settings, raw), \
     .help = "copy the bytes as they are, even into an array, or\nthose of a snapshot"}

/** Each gives a source that the caller closes, on OK only. Errors: those of the system calls, RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status source_open_file(struct source *source, const char *path, struct err *err); /* "-": standard input */
MUST_CHECK enum mcomp_status source_open_memory(struct source *source, const void *bytes, size_t length, struct err *err);
MUST_CHECK enum mcomp_status source_open_hex(struct source *source, const char *digits, struct err *err); /* checked digits */
void source_close(struct source *source);

/** Copies up to `count` bytes from the start, without consuming them. A pipe is first read into memory, so that its length is known.
 *  Errors: those of the system calls; RESOURCE_EXHAUSTED; OUT_OF_RANGE if the pipe has more than `max_length` bytes. */
MUST_CHECK enum mcomp_status source_peek(struct source *source, uint64_t max_length, uint8_t *bytes, size_t count, struct err *err);

/** Pairs of hexadecimal digits with blanks between pairs? Errors: INVALID_ARGUMENT, with the place. */
MUST_CHECK enum mcomp_status source_check_hex(const char *digits, struct err *err);

/** Store all of it from `at` on, in pieces of `piece` bytes; title: of the progress line, or NULL. Refuses what is known not to fit before
 *  a byte is written, and a file for an array unless is_raw is set. Tells the outcome. */
enum cli_exit source_to_grid(const struct cli *cli, struct mcomp *grid, struct source *source, struct arg_place at, uint64_t piece, const char *title);

#endif
