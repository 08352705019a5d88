/* SPDX-License-Identifier: Apache-2.0 */
/* Label names, merging and parsing of label tables, and their effect on retention. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "storage/snapshot/labels.h"
#include "storage/snapshot/retention.h"

static void put(struct label_table *table, const char *key, const char *file, uint64_t version)
{
    struct label label = {.version = version};
    struct err err;
    snprintf(label.key, sizeof label.key, "%s", key);
    snprintf(label.file, sizeof label.file, "%s", file);
    assert_int_equal(label_table_merge(table, &(struct label_table){&label, 1}, &err), MCOMP_OK);
}

static void labels_look_like_nothing_else(void **state)
{
    const char *const invalid[] = {
        "",         "newest", "Newest", "@now", "-",   "16:44", "2026-12-21",
        "a.mcsnap", "a/b",    "a b",    "a\nb", "a:b", "\xc3",  "demo-00000100-20260203T101112Z"};
    char name[LABEL_BYTES_MAX + 2] = {0}, key[LABEL_KEY_BYTES];
    struct err err;
    (void)state;
    for (size_t i = 0; i < sizeof invalid / sizeof *invalid; i++)
        assert_int_equal(label_check_name(invalid[i], &err), MCOMP_INVALID_ARGUMENT);
    memset(name, 'x', LABEL_BYTES_MAX);
    assert_int_equal(label_check_name(name, &err), MCOMP_OK);
    name[LABEL_BYTES_MAX] = 'x';
    assert_int_equal(label_check_name(name, &err), MCOMP_INVALID_ARGUMENT);
    assert_int_equal(label_make_key(key, "a.b", "epoch_3-best", &err), MCOMP_OK);
    assert_string_equal(key, "a.b:epoch_3-best");
    assert_int_equal(label_make_key(key, "an", "ana:best", &err), MCOMP_PERMISSION_DENIED);
    assert_int_equal(label_make_key(key, "", "ana:best", &err), MCOMP_OK);
}

static void replicas_converge_in_any_order(void **state)
{
    struct label_table forward = {0}, backward = {0};
    char key[16], file[16];
    (void)state;
    for (unsigned i = 0; i < 2 * 60; i++) {
        unsigned change = i < 60 ? i : 2 * 60 - 1 - i;
        snprintf(key, sizeof key, "k%u", change * change % 7);
        snprintf(file, sizeof file, "f%02u", change);
        put(i < 60 ? &forward : &backward, key, change % 3 ? file : "", change / 8); /* many concurrent changes */
    }
    assert_int_equal(label_table_digest(&forward), label_table_digest(&backward));
    assert_string_equal(label_table_find(&forward, "k0")->file, "f56");
    put(&forward, "k0", "", label_table_next_version(&forward));
    put(&forward, "k0", "f56", 7);
    assert_null(label_table_find(&forward, "k0"));
    label_table_free(&forward);
    label_table_free(&backward);
}

static void tombstones_and_labels_are_bounded(void **state)
{
    struct label_table table = {0}, deleted = {calloc(2000, sizeof *deleted.label), 2000};
    struct err err;
    char key[32];
    (void)state;
    for (unsigned i = 0; i < LABELS_PER_USER; i++) {
        snprintf(key, sizeof key, "ana:k%u", i);
        assert_int_equal(label_table_check_limits(&table, key, &err), MCOMP_OK);
        put(&table, key, "file", 1);
    }
    assert_non_null(deleted.label);
    for (unsigned i = 0; i < deleted.count; i++) {
        snprintf(deleted.label[i].key, LABEL_KEY_BYTES, "old%u", i);
        deleted.label[i].version = 2 + i;
    }
    assert_int_equal(label_table_merge(&table, &deleted, &err), MCOMP_OK);
    assert_int_equal(table.count, LABELS_PER_USER + LABEL_TOMBSTONES_MAX);
    assert_int_equal(label_table_next_version(&table), 2002);
    assert_int_equal(label_table_check_limits(&table, "ana:more", &err), MCOMP_RESOURCE_EXHAUSTED);
    assert_int_equal(label_table_check_limits(&table, "ana:k0", &err), MCOMP_OK);
    assert_int_equal(label_table_check_limits(&table, "bob:more", &err), MCOMP_OK);
    assert_int_equal(label_table_check_limits(&table, "more", &err), MCOMP_OK);
    label_table_free(&table);
    label_table_free(&deleted);
}

static void each_changed_or_missing_byte_is_detected(void **state)
{
    struct label_table table = {0}, parsed = {0};
    struct err err;
    (void)state;
    put(&table, "ana:best", "demo-00000100-20260203T101112Z.mcsnap", 1);
    put(&table, "deleted", "", 2);
    char *text = label_table_format(&table);
    for (size_t i = 0; text[i]; i++) {
        const char original = text[i];
        for (int flips = 0; flips < 2; flips++) {
            text[i] = (char)(flips ? original ^ 1 : 0);
            assert_int_equal(label_table_merge_text(&parsed, text, &err), MCOMP_DATA_LOSS);
        }
        text[i] = original;
    }
    assert_int_equal(parsed.count, 0);
    assert_int_equal(label_table_merge_text(&parsed, text, &err), MCOMP_OK);
    assert_int_equal(label_table_digest(&parsed), label_table_digest(&table));
    free(text);
    label_table_free(&table);
    label_table_free(&parsed);
}

/** `kinds` has a letter for each file, newest first: periodic, requested, or a user's. Rounds count down to 1. */
static void assert_kept(struct retention retention, const char *kinds, const char *expected)
{
    static struct snapshot_entry entries[16];
    uint8_t reasons[16];
    char kept[17] = {0};
    size_t count = strlen(kinds);
    for (size_t i = 0; i < count; i++) {
        entries[i] = (struct snapshot_entry){.sound = true, .round = (uint32_t)(count - i)};
        snprintf(entries[i].name, sizeof entries[i].name, "f%zu", count - i);
        entries[i].user[0] = (char)(kinds[i] == 'p' ? 0 : kinds[i] == 'r' ? SNAPSHOT_ANY_USER[0] : 'u');
    }
    retention_choose(&retention, entries, count, reasons);
    for (size_t i = 0; i < count; i++)
        kept[i] = (char)(reasons[i] ? kinds[i] : '-');
    assert_string_equal(kept, expected);
}

static void retention_keeps_requested_and_labeled_files(void **state)
{
    struct label_table table = {0};
    (void)state;
    put(&table, "best", "f1", 1);
    assert_kept((struct retention){.keep = 2}, "ppprpurpr", "pp-r-ur--");
    assert_kept((struct retention){.keep = 2}, "rrpp", "rr--");
    assert_kept((struct retention){.keep = 1, .labels = &table}, "prrr", "pr-r");
    assert_kept((struct retention){.keep = 1, .unknown_round = 3}, "rrupr", "r-u-r");
    assert_kept((struct retention){.keep = 1, .hold_round = 2}, "rrprr", "rr-r-");
    label_table_free(&table);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(labels_look_like_nothing_else),
        cmocka_unit_test(replicas_converge_in_any_order),
        cmocka_unit_test(tombstones_and_labels_are_bounded),
        cmocka_unit_test(each_changed_or_missing_byte_is_detected),
        cmocka_unit_test(retention_keeps_requested_and_labeled_files),
    };
    return cmocka_run_group_tests_name("labels of snapshots", tests, NULL, NULL);
}
