/* SPDX-License-Identifier: Apache-2.0 */
/* Tests with seeded random files: layout does not affect meaning, and corrupt input is handled safely. See test/fuzz
 * for longer runs. */
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <unistd.h>

#include <cmocka.h>

#include "config/internal.h"
#include "lib/any_config.h"
#include "unit/config/parse.h"

#define SEED UINT64_C(20260203)
#define ROUNDS 1000u

static uint64_t state;

/** Returns a random number in [0, below), using xorshift64*. */
static size_t random_below(size_t below)
{
    state ^= state >> 12;
    state ^= state << 25;
    state ^= state >> 27;
    return (size_t)((state * UINT64_C(2685821657736338717)) >> 33) % below;
}

struct text {
    char bytes[8192];
    size_t count;
};

static void add(struct text *text, const char *bytes, size_t count)
{
    assert_true(text->count + count <= sizeof text->bytes);
    memcpy(text->bytes + text->count, bytes, count);
    text->count += count;
}

static void add_words(struct text *text, const char *words)
{
    add(text, words, strlen(words));
}

/** Appends random whitespace and comments; at least one separator if `needed`. */
static void add_blank(struct text *text, bool needed)
{
    static const char *const blanks[] = {
        " ",    "\t",   "\n", "\r\n", "\xc2\xa0", "# \xe9 \" '\n", " // { \xe2\x80\xa8 }\n", "/* } = \n\xff */",
        "/**/", "  \r "};
    for (size_t i = random_below(3) + needed; i > 0; i--)
        add_words(text, blanks[random_below(sizeof blanks / sizeof *blanks)]);
}

static void add_value(struct text *text, const char *value)
{
    static const char *const quotes[] = {"\"", "'", ""};
    const char *quote = quotes[random_below(strchr(value, ' ') ? 2 : 3)];
    add_words(text, quote);
    add_words(text, value);
    add_words(text, quote);
}

/** A setting with equivalent spellings of its value. */
struct setting_spellings {
    const char *name, *values[3];
};

static void add_settings(struct text *text, const struct setting_spellings *settings, size_t count)
{
    bool done[8] = {false};
    for (size_t left = count; left > 0; left--) {
        size_t i = random_below(count);
        while (done[i])
            i = (i + 1) % count;
        done[i] = true;
        add_words(text, settings[i].name);
        add_blank(text, false);
        add_words(text, "=");
        add_blank(text, false);
        add_value(text, settings[i].values[random_below(3)]);
        add_blank(text, true);
    }
}

static void add_section(struct text *text, const char *name, const char *title,
                        const struct setting_spellings *settings, size_t count)
{
    add_words(text, name);
    add_blank(text, true);
    if (title)
        add_value(text, title);
    add_blank(text, false);
    add_words(text, "{");
    add_blank(text, false);
    add_settings(text, settings, count);
    add_words(text, "}");
    add_blank(text, false);
}

static void generate_file(struct text *text)
{
    static const struct setting_spellings top[] = {{"grid", {"g", "g", "g"}},
                                                   {"segment_size", {"64KiB", "65536", "0.0625 mib"}},
                                                   {"nodes", {"2", "0x2", "002"}},
                                                   {"state", {"/s", "/s", "/s"}}};
    static const struct setting_spellings node0[] = {{"address", {"a.example:1", "A.Example.:1", "a.example:001"}},
                                                     {"snapshot_address", {"[::1]:2", "[0:0::1]:2", "[::1]:2"}}};
    static const struct setting_spellings node1[] = {{"address", {"10.0.0.1:1", "10.0.0.1:1", "10.0.0.1:1"}}};
    static const struct setting_spellings server[] = {{"workers", {"3", "0x3", "3"}},
                                                      {"idle_timeout", {"90s", "1.5min", "90 S"}},
                                                      {"max_message", {"8KiB", "8192", "8k"}}};
    static const struct setting_spellings oplog[] = {{"reads", {"yes", "true", "ON"}}, {"file", {"a", "a", "a"}}};
    *text = (struct text){0};
    add_words(text, random_below(4) ? "" : "\xef\xbb\xbf");
    add_blank(text, false);
    for (size_t i = 0, first = random_below(5); i < 5; i++) {
        switch ((first + i) % 5) {
        case 0:
            add_settings(text, top, 4);
            break;
        case 1:
            add_section(text, "node", "0", node0, 2);
            break;
        case 2:
            add_section(text, "node", "0x1", node1, 1);
            break;
        case 3:
            add_section(text, "server", NULL, server, 3);
            break;
        default:
            add_section(text, "oplog", NULL, oplog, 2);
        }
    }
}

static void layout_does_not_affect_meaning(void **unused)
{
    (void)unused;
    uint32_t hash = 0;
    state = SEED;
    for (unsigned i = 0; i < ROUNDS; i++) {
        struct text text;
        generate_file(&text);
        struct parsed parsed = parse_bytes(text.bytes, text.count);
        if (parsed.status != MCOMP_OK || (i > 0 && parsed.config.hash != hash))
            fail_msg("round %u: %s\n%.*s", i, parsed.said, (int)text.count, text.bytes);
        hash = parsed.config.hash;
        assert_true(check_any_config((const uint8_t *)text.bytes, text.count));
        parsed_free(&parsed);
    }
}

/** Inserts, changes or deletes a random byte or token. */
static void mutate_text(struct text *text)
{
    static const char *const words[] = {"{",    "}",    "=", "\"",   "'", "\\", "/*", "*/", "#",    "\n",       "\r",
                                        "\xff", "\xc2", "$", "${A}", "~", ",",  "0",  "-1", "node", "grid = x "};
    size_t at = random_below(text->count), cut = random_below(3) ? 0 : random_below(20);
    if (cut > text->count - at)
        cut = text->count - at;
    memmove(text->bytes + at, text->bytes + at + cut, text->count - at - cut);
    text->count -= cut;
    const char *word = words[random_below(sizeof words / sizeof *words)];
    size_t count = strlen(word);
    memmove(text->bytes + at + count, text->bytes + at, text->count - at);
    memcpy(text->bytes + at, word, count);
    text->count += count;
}

static void corrupt_files_are_handled_safely(void **unused)
{
    (void)unused;
    state = SEED;
    unsigned accepted = 0;
    for (unsigned i = 0; i < ROUNDS; i++) {
        struct text text;
        generate_file(&text);
        for (size_t changes = 1 + random_below(4); changes > 0; changes--)
            mutate_text(&text);
        accepted += check_any_config((const uint8_t *)text.bytes, text.count);
    }
    assert_in_range(accepted, 1, ROUNDS - 1);
}

/* A change of this list changes the hash of every file, so machines would seem to differ during an upgrade. */
static void always_hashed_keys_are_fixed(void **unused)
{
    (void)unused;
    static const char first[] =
        " grid segment_size nodes server.io_threads server.workers server.max_connections "
        "server.max_message server.inline_max server.idle_timeout server.stall_timeout server.max_buffers server.metrics_port "
        "snapshot.interval snapshot.directory snapshot.keep snapshot.preserve_limit snapshot.rate_limit snapshot.compression "
        "snapshot.takeover oplog.file oplog.reads security.ca security.cert security.key ";
    for (size_t i = 0; i < SCHEMA_KEYS; i++) {
        const struct schema_key *key = &schema_keys[i];
        char name[64];
        snprintf(name, sizeof name, " %s%s%s ", schema_section_name(key->section),
                 key->section == SECTION_ROOT ? "" : ".", key->name);
        if ((strstr(first, name) != NULL) != key->is_always_hashed)
            fail_msg("%s has is_always_hashed = %d", name, key->is_always_hashed);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(layout_does_not_affect_meaning),
        cmocka_unit_test(corrupt_files_are_handled_safely),
        cmocka_unit_test(always_hashed_keys_are_fixed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
