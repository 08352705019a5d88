/* SPDX-License-Identifier: Apache-2.0 */
/** How a file becomes a struct config, step by step; for this folder only.
 *
 *    lexer_next      text → words, strings, marks; whatever is no text is a problem
 *    parser_read     these → settings and sections, each with its line; mistakes of grammar are problems
 *    check_settings  settings → struct config; unknown names, wrong values and contradictions are problems
 *
 *  A step does not stop at its first problem. Nothing here is shared by threads. */
#ifndef CONFIG_INTERNAL_H
#define CONFIG_INTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "base/err.h"
#include "config/config.h"

/* ---- problems ---- */

#define PROBLEMS_MAX 100u /* more are counted, not kept */

struct problem {
    uint32_t line; /* 1 … */
    char text[ERR_TEXT_BYTES];
};

/** What is wrong with a file. Zero-initialised is empty. */
struct problems {
    struct problem *item; /* owned */
    size_t count, capacity;
    size_t dropped;       /* beyond PROBLEMS_MAX */
    bool out_of_memory;
};

/** Text: "what is wrong: what would be right". */
void problems_add(struct problems *problems, uint32_t line, const char *format, ...) PRINTF_LIKE(3, 4);

/** Print all, by line, to out (may be NULL), set *err to the first; OK if there is none. */
enum mcomp_status problems_report(struct problems *problems, const char *file, FILE *out, struct err *err);
void problems_free(struct problems *problems);

/* ---- schema: the sections and keys that a file may have ---- */

enum schema_section {
    SECTION_ROOT,
    SECTION_NODE,
    SECTION_SERVER,
    SECTION_SNAPSHOT,
    SECTION_OPLOG,
    SECTION_SECURITY,
    SECTION_USER,
    SECTION_UNKNOWN, /* not in the schema */
};

#define ADDED_NODE "added_node" /* alternative name of SECTION_NODE, for nodes that join a running grid */

enum schema_kind { KIND_GRID, KIND_COUNT, KIND_BYTES, KIND_TIME, KIND_FLAG, KIND_CHOICE, KIND_PATH, KIND_ENDPOINT, KIND_RANGES, KIND_SERIAL, KIND_SERIALS,
                   KIND_PATTERNS, KIND_QUOTA };

/** The values of a node's section. */
struct node_settings {
    struct config_node inside, outside;
};

struct schema_key {
    enum schema_section section;
    const char *name;
    enum schema_kind kind;
    bool required;
    bool client;              /* clients need it, too */
    bool of_two;              /* means nothing without copies = 2, and is not printed then */
    bool of_journal;          /* the same without a journal */
    bool of_outside;          /* the same without outside addresses */
    bool is_unhashed;         /* left out of the hashes, so that machines may differ in it */
    bool is_always_hashed;    /* counts in the hashes even if the file omits it. Never set it for a new key, or every file's hash changes */
    bool may_be_auto;         /* COUNT: the word "auto" is allowed too, and is stored as 0 */
    bool may_be_literal;      /* PATH: servers accept a leading ~ or $ as part of the file's name */
    size_t offset;            /* of the field in struct config; in struct node_settings for SECTION_NODE, in struct config_user for SECTION_USER */
    uint64_t least, most;     /* COUNT, BYTES, TIME: bounds of the value, both included */
    const char *zero_means;   /* not NULL: 0 is allowed too, and means this */
    const char *note;         /* COUNT: what is counted; may be NULL */
    uint64_t initial;         /* value when the file gives none */
    const char *initial_path; /* the same for PATH */
    const char *const *choices; /* CHOICE: words for the values 0, 1, …, then NULL */
    const char *example;      /* a right value, as written in a file */
};

#define SCHEMA_KEYS 64u
extern const struct schema_key schema_keys[SCHEMA_KEYS];
_Static_assert(SCHEMA_KEYS <= 128, "config->literal_paths has a bit for each key");

/** "node", "server", …; "" for SECTION_ROOT. */
const char *schema_section_name(enum schema_section section);

/** How it begins in a file: "node I", "server". */
const char *schema_section_form(enum schema_section section);

/** There may be several, told apart by their titles. */
static inline bool schema_has_title(enum schema_section section)
{
    return section == SECTION_NODE || section == SECTION_USER;
}

/** SECTION_UNKNOWN when there is no section of that name. */
enum schema_section schema_find_section(const char *name);
const struct schema_key *schema_find_key(enum schema_section section, const char *name);

/** What to say about a key or section that is not in the schema: the name that was meant, if one is near, and all that are allowed
 *  there. Returns buf. */
const char *schema_suggest(enum schema_section section, const char *name, bool is_section, char *buf, size_t buf_bytes);

/* ---- retired settings ---- */

/** A setting that has no effect, because its safe value is the only behaviour. A file may still have it, with any value: a server that refused its file
 *  would not come back from an upgrade. */
struct retired_setting {
    const char *name;      /* a top-level key */
    const char *value;     /* the only retired value of a key that still exists, or NULL */
    const char *behaviour; /* what happens regardless */
};

#define RETIRED_SETTINGS 6u
extern const struct retired_setting retired_settings[RETIRED_SETTINGS];

/** Returns the bit of config->retired for a top-level setting, or 0 if it is not retired. */
uint32_t retired_find(const char *name, const char *value);

/* ---- lexer ---- */

enum token_kind { TOKEN_END, TOKEN_WORD, TOKEN_STRING, TOKEN_EQUAL, TOKEN_OPEN, TOKEN_CLOSE };

struct token {
    enum token_kind kind;
    const char *text; /* in the lexer's pool; of a string what it means */
    const char *source; /* its first character in the file's text */
    uint32_t line;
    bool first;       /* on its line */
    bool refused;     /* a string with something wrong in it, which has been told */
};

struct lexer {
    const char *at, *end;  /* rest of the text */
    char line_end;         /* '\n', or '\r' in a file without any '\n' */
    uint32_t line;
    bool first;            /* no token on this line yet */
    bool refused;          /* a problem was added */
    bool stopped;          /* … for which the rest of the file was left out */
    uint32_t refused_line; /* the last line with a character that has no place, 0 if none */
    char *pool, *free;     /* texts of tokens, each with a final NUL */
    struct problems *problems;
};

/** Borrows the text. The caller frees the pool. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status lexer_open(struct lexer *lexer, const char *text, size_t bytes, struct problems *problems, struct err *err);

/** The next token; TOKEN_END at the end, again and again. */
struct token lexer_next(struct lexer *lexer);

/* ---- parser ---- */

#define IN_ROOT UINT32_MAX

struct setting {
    const struct schema_key *key; /* NULL: unknown */
    const char *name, *value; /* in texts */
    uint32_t section; /* index into sections, or IN_ROOT */
    uint32_t name_line, line; /* of the name, of the value */
    bool refused;     /* what is wrong with the value has been told */
};

struct section {
    enum schema_section kind;
    const char *name, *title; /* in texts; title may be NULL */
    uint32_t name_line, line; /* of the name, of the '{' */
};

struct reading {
    char *texts; /* owned */
    struct setting *settings; /* owned, in the order of the file */
    size_t setting_count, setting_capacity;
    struct section *sections; /* owned, in the order of the file */
    size_t section_count, section_capacity;
    uint32_t lines; /* of the file */
    bool complete;  /* false: parts of the file made no sense, and what is missing may stand there */
};

/** Errors: RESOURCE_EXHAUSTED. On OK the caller calls reading_free(). */
MUST_CHECK enum mcomp_status parser_read(const char *text, size_t bytes, struct reading *reading, struct problems *problems, struct err *err);
void reading_free(struct reading *reading);

/** The first setting of that key; NULL if the file does not give it. */
const struct setting *reading_find(const struct reading *reading, const struct schema_key *key);

/* ---- paths ---- */

/** The path that value means in the file of that name. Returns false if it does not fit out. */
MUST_CHECK bool paths_resolve(const char *file, const char *value, char *out, size_t room);

/** What config_parse() says of defaults: initial is "state" or "snapshots". Looks whether a folder exists. */
MUST_CHECK bool paths_default(const char *file, const char *initial, char *out, size_t room);

/** Put the working directory before a relative path. Returns false if that does not fit, or is unknown. */
MUST_CHECK bool paths_make_absolute(char *path, size_t room);

/* ---- users ---- */

/** The sections of users while a file is read: in its order. */
struct users {
    struct config_user *item; /* owned */
    uint32_t *section;        /* owned; index into reading->sections of each */
    size_t count;
};

/** Take the names of all users. What is wrong with them is a problem. Errors: RESOURCE_EXHAUSTED; the caller calls users_free() in any case. */
MUST_CHECK enum mcomp_status users_read(struct users *users, const struct reading *reading, struct problems *problems, struct err *err);

/** The user whose section has that index. NULL: its name was wrong. */
struct config_user *users_find(const struct users *users, uint32_t section);

/** Sort by name and move into *config. Names that are there twice are a problem. */
void users_move(struct users *users, struct config *config, struct problems *problems);
void users_free(struct users *users);
void users_free_one(struct config_user *user); /* frees what the user owns, but not the struct */

/** Parses a list such as "shop:*, cart". Owns: the caller frees patterns->item. On failure returns false, and writes cause and remedy to `message`. */
MUST_CHECK bool patterns_parse(const char *text, struct config_patterns *patterns, char *message, size_t message_bytes);

/** Stores a setting in `user` if it holds ranges, patterns or a quota, and ignores other settings. `grid_bytes` is 0 if unknown. On failure returns false, and
 *  writes cause and remedy to `message`. */
MUST_CHECK bool users_parse_right(struct config_user *user, const struct setting *setting, uint64_t grid_bytes, char *message, size_t message_bytes);

/** Reports users who have `names` without `quota`, or limits without `names`. Call before users_move(). */
void users_check_limits(const struct users *users, const struct reading *reading, struct problems *problems);

/** Prints a quota as it is written in the file, without the quotes. */
void users_print_quota(uint64_t quota, FILE *out);

/** "0..64MiB, 128MiB..1GiB", "all" or "none", of a grid of that size (0: not known). On failure returns false, and what holds what is wrong and what would be
 *  right. */
MUST_CHECK bool users_parse_ranges(const char *text, uint64_t grid_bytes, struct config_ranges *ranges, char *what, size_t what_bytes);

/** "0A:1B, 2c" → "a1b 2c ". Returns false if one is no serial number, or there are too many. */
MUST_CHECK bool users_parse_serials(const char *text, char out[CONFIG_REVOKED_BYTES]);

/** "0A:1B:…" → "a1b…". Returns false if that is no serial number. */
MUST_CHECK bool users_parse_serial(const char *text, char out[CONFIG_SERIAL_BYTES]);

/** What is wrong with the name of a grid or user; NULL if nothing is. */
const char *users_check_name(const char *name);

/* ---- check ---- */

/** What a file is read for. */
enum check_for {
    CHECK_FOR_SERVER,
    CHECK_FOR_CLIENT, /* what concerns servers only is no problem; where it is wrong, defaults take its place */
    CHECK_FOR_AUTHOR  /* as a server does, and a path that begins with ~ or $ is a problem, too */
};

/** Fill *config (path is set already) from the settings.
 *  RESOURCE_EXHAUSTED, or OK; on OK *config is whole if no problem was added. */
MUST_CHECK enum mcomp_status check_settings(struct config *config, const struct reading *reading, enum check_for reader, struct problems *problems,
                                            struct err *err);

/* ---- print ---- */

/** Set the hashes of a config that is complete otherwise. */
void print_hashes(struct config *config, const struct reading *reading);

#endif
