/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/snapshot/labels.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "base/durable_file.h"
#include "base/file_permissions.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "base/text.h"

#define LETTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
#define DIGITS "0123456789"
#define NAME_CHARACTERS LETTERS DIGITS "_-"
#define STEM_TAIL_BYTES (sizeof "-00000100-20260203T101112Z" - 1)

#define FIRST_LINE "mcomp labels 1\n"
#define LAST_LINE_FORMAT "crc32c %08" PRIx32 "\n"
#define LAST_LINE_BYTES (sizeof "crc32c 0123abcd\n" - 1)
#define LINE_BYTES (24u + LABEL_KEY_BYTES + SNAPSHOT_NAME_BYTES)
#define FILE_BYTES_MAX (4u << 20)

/* ---- names ---- */

/** Returns true for the name of a snapshot of any grid, without its suffix. */
static bool is_snapshot_stem(const char *name)
{
    char grid[LABEL_BYTES_MAX + 1], file[SNAPSHOT_NAME_BYTES];
    size_t bytes = strlen(name);
    if (bytes <= STEM_TAIL_BYTES)
        return false;
    snprintf(grid, sizeof grid, "%.*s", (int)(bytes - STEM_TAIL_BYTES), name);
    snprintf(file, sizeof file, "%s" SNAPSHOT_SUFFIX, name);
    return snapshot_is_name(file, grid);
}

static bool is_name(const char *name)
{
    size_t bytes = strspn(name, NAME_CHARACTERS);
    return strspn(name, LETTERS) > 0 && bytes <= LABEL_BYTES_MAX && !name[bytes] && strcasecmp(name, "newest") != 0 &&
           !is_snapshot_stem(name);
}

static enum mcomp_status refuse_name(const char *name, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    return err_set(
        err, MCOMP_INVALID_ARGUMENT,
        "%s is not a valid label: use up to %u letters, digits, _ and -, starting with a letter, and neither "
        "'newest' nor the name of a snapshot",
        text_quote(name, quoted), LABEL_BYTES_MAX);
}

enum mcomp_status label_check_name(const char *name, struct err *err)
{
    return is_name(name) ? MCOMP_OK : refuse_name(name, err);
}

/** Returns the length of a key's "USER:", or 0. */
static size_t owner_bytes(const char *key)
{
    size_t bytes = strspn(key, NAME_CHARACTERS ".");
    return bytes > 0 && bytes < SNAPSHOT_USER_BYTES && key[bytes] == ':' ? bytes + 1 : 0;
}

static bool belongs_to(const char *key, const char *user)
{
    return owner_bytes(key) == strlen(user) + 1 && strncmp(key, user, strlen(user)) == 0;
}

bool label_is_key(const char *text)
{
    return is_name(text + owner_bytes(text));
}

enum mcomp_status label_make_key(char key[LABEL_KEY_BYTES], const char *user, const char *text, struct err *err)
{
    if (!label_is_key(text))
        return refuse_name(text, err);
    bool needs_owner = user[0] && !owner_bytes(text);
    if (user[0] && !needs_owner && !belongs_to(text, user))
        return err_set(err, MCOMP_PERMISSION_DENIED, "only an administrator may use another user's label");
    snprintf(key, LABEL_KEY_BYTES, "%s%s%s", needs_owner ? user : "", needs_owner ? ":" : "", text);
    return MCOMP_OK;
}

const char *label_name_for(const struct label *label, const char *user)
{
    if (!user[0])
        return label->key;
    return belongs_to(label->key, user) ? label->key + owner_bytes(label->key) : NULL;
}

/* ---- tables ---- */

void label_table_free(struct label_table *table)
{
    free(table->label);
    *table = (struct label_table){0};
}

const struct label *label_table_find(const struct label_table *table, const char *key)
{
    for (size_t i = 0; i < table->count; i++)
        if (table->label[i].file[0] && strcmp(table->label[i].key, key) == 0)
            return &table->label[i];
    return NULL;
}

bool label_table_has_file(const struct label_table *table, const char *file)
{
    for (size_t i = 0; i < table->count; i++)
        if (table->label[i].file[0] && strcmp(table->label[i].file, file) == 0)
            return true;
    return false;
}

bool label_table_is_first_for_file(const struct label_table *table, size_t index)
{
    const struct label_table earlier = {table->label, index};
    return table->label[index].file[0] && !label_table_has_file(&earlier, table->label[index].file);
}

uint64_t label_table_next_version(const struct label_table *table)
{
    uint64_t highest = 0;
    for (size_t i = 0; i < table->count; i++)
        highest = MAX(table->label[i].version, highest);
    return highest + 1;
}

enum mcomp_status label_table_check_limits(const struct label_table *table, const char *key, struct err *err)
{
    size_t all = 0, own = 0, bytes = owner_bytes(key);
    if (label_table_find(table, key))
        return MCOMP_OK;
    for (size_t i = 0; i < table->count; i++) {
        const struct label *label = &table->label[i];
        all += label->file[0] != 0;
        own += label->file[0] && owner_bytes(label->key) == bytes && strncmp(label->key, key, bytes) == 0;
    }
    if (own < LABELS_PER_USER && all < LABELS_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                   "a %s can have at most %u labels: give an existing one again, or run 'mcomp snapshot unlabel LABEL'",
                   own < LABELS_PER_USER ? "grid" : "user", own < LABELS_PER_USER ? LABELS_MAX : LABELS_PER_USER);
}

/** Of concurrent changes, the one with the later file wins, and a deletion loses. */
static int newest_first(const void *left, const void *right)
{
    const struct label *a = left, *b = right;
    if (a->version != b->version)
        return a->version > b->version ? -1 : 1;
    int order = strcmp(b->file, a->file);
    return order ? order : strcmp(a->key, b->key);
}

static int by_key(const void *left, const void *right)
{
    int order = strcmp(((const struct label *)left)->key, ((const struct label *)right)->key);
    return order ? order : newest_first(left, right);
}

static void drop_old_tombstones(struct label_table *table)
{
    size_t count = 0, tombstones = 0;
    qsort(table->label, table->count, sizeof *table->label, newest_first);
    for (size_t i = 0; i < table->count; i++)
        if (table->label[i].file[0] || tombstones++ < LABEL_TOMBSTONES_MAX)
            table->label[count++] = table->label[i];
    table->count = count;
    qsort(table->label, table->count, sizeof *table->label, by_key);
}

enum mcomp_status label_table_merge(struct label_table *table, const struct label_table *other, struct err *err)
{
    size_t total = table->count + other->count;
    if (other->count == 0)
        return MCOMP_OK;
    struct label *all = realloc(table->label, total * sizeof *all);
    if (!all)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for labels");
    memcpy(all + table->count, other->label, other->count * sizeof *all);
    qsort(all, total, sizeof *all, by_key);
    *table = (struct label_table){all, 1};
    for (size_t i = 1; i < total; i++)
        if (strcmp(all[i].key, all[table->count - 1].key) != 0)
            all[table->count++] = all[i];
    if (table->count > LABEL_TOMBSTONES_MAX)
        drop_old_tombstones(table);
    return MCOMP_OK;
}

/* ---- text ---- */

static size_t format_line(const struct label *label, char line[LINE_BYTES])
{
    return (size_t)snprintf(line, LINE_BYTES, "%" PRIu64 " %s %s\n", label->version, label->key,
                            label->file[0] ? label->file : "-");
}

uint32_t label_table_digest(const struct label_table *table)
{
    char line[LINE_BYTES];
    uint32_t crc = 0;
    for (size_t i = 0; i < table->count; i++)
        crc = crc32c(crc, line, format_line(&table->label[i], line));
    return crc == 0 && table->count > 0 ? 1 : crc;
}

char *label_table_format(const struct label_table *table)
{
    char *text = malloc(sizeof FIRST_LINE + table->count * LINE_BYTES + LAST_LINE_BYTES);
    if (!text)
        return NULL;
    size_t used = sizeof FIRST_LINE - 1;
    memcpy(text, FIRST_LINE, sizeof FIRST_LINE);
    for (size_t i = 0; i < table->count; i++)
        used += format_line(&table->label[i], text + used);
    snprintf(text + used, LAST_LINE_BYTES + 1, LAST_LINE_FORMAT, crc32c(0, text, used));
    return text;
}

/** Copies the field at *at, which must end with `separator`, and advances past it. */
static bool parse_field(const char **at, char separator, char *field, size_t capacity)
{
    size_t bytes = strspn(*at, NAME_CHARACTERS ".:");
    if (bytes == 0 || bytes >= capacity || (*at)[bytes] != separator)
        return false;
    memcpy(field, *at, bytes);
    field[bytes] = 0;
    *at += bytes + 1;
    return true;
}

static bool parse_line(const char **at, struct label *label)
{
    char version[20]; /* 19 digits cannot overflow */
    if (!parse_field(at, ' ', version, sizeof version) || version[strspn(version, DIGITS)] ||
        !parse_field(at, ' ', label->key, sizeof label->key) || !parse_field(at, '\n', label->file, sizeof label->file))
        return false;
    label->version = strtoull(version, NULL, 10);
    if (strcmp(label->file, "-") == 0)
        label->file[0] = 0;
    return label_is_key(label->key);
}

enum mcomp_status label_table_merge_text(struct label_table *table, const char *text, struct err *err)
{
    char last_line[LAST_LINE_BYTES + 1];
    size_t bytes = strlen(text), lines = 0;
    if (bytes < sizeof FIRST_LINE - 1 + LAST_LINE_BYTES || strncmp(text, FIRST_LINE, sizeof FIRST_LINE - 1) != 0)
        return err_set(err, MCOMP_DATA_LOSS, "not a table of labels");
    const char *at = text + sizeof FIRST_LINE - 1, *end = text + bytes - LAST_LINE_BYTES;
    snprintf(last_line, sizeof last_line, LAST_LINE_FORMAT, crc32c(0, text, bytes - LAST_LINE_BYTES));
    if (strcmp(end, last_line) != 0)
        return err_set(err, MCOMP_DATA_LOSS, "wrong checksum");
    for (const char *c = at; c < end; c++)
        lines += *c == '\n';
    struct label_table parsed = {calloc(lines + 1, sizeof *parsed.label), 0};
    if (!parsed.label)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for labels");
    while (parsed.count < lines && parse_line(&at, &parsed.label[parsed.count]))
        parsed.count++;
    enum mcomp_status status = parsed.count == lines && at == end ? label_table_merge(table, &parsed, err)
                                                                  : err_set(err, MCOMP_DATA_LOSS, "malformed line");
    label_table_free(&parsed);
    return status;
}

/* ---- files ---- */

/** Returns true for GRID@PROCESS.labels. No grid has @ in its name. */
static bool is_label_file(const char *name, const char *grid)
{
    const char *dot = strrchr(name, '.');
    return strncmp(name, grid, strlen(grid)) == 0 && name[strlen(grid)] == '@' && dot &&
           strcmp(dot, LABELS_SUFFIX) == 0;
}

static enum mcomp_status merge_open_file(struct label_table *table, int fd, const char *path, struct err *err)
{
    struct stat st;
    if (fstat(fd, &st) != 0)
        return err_sys(err, errno, "cannot read %s", path);
    size_t bytes = (size_t)MIN(st.st_size, FILE_BYTES_MAX);
    char *text = calloc(bytes + 1, 1);
    if (!text)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for labels");
    enum mcomp_status status = read(fd, text, bytes) < 0 ? err_sys(err, errno, "cannot read %s", path)
                                                         : label_table_merge_text(table, text, err);
    free(text);
    if (status != MCOMP_DATA_LOSS)
        return status;
    return err_set(err, status, "%s is damaged: move it away; labels that no other node has are then lost", path);
}

static enum mcomp_status merge_file(struct label_table *table, const char *directory, const char *name, struct err *err)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", directory, name);
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return err_path(err, errno, path, "cannot read %s", path);
    enum mcomp_status status = merge_open_file(table, fd, path, err);
    close(fd);
    return status;
}

enum mcomp_status label_table_load(struct label_table *table, const char *directory, const char *grid, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    DIR *listing = opendir(directory);
    if (!listing)
        return errno == ENOENT ? MCOMP_OK : err_path(err, errno, directory, "cannot list directory %s", directory);
    for (;;) {
        struct err failure;
        errno = 0;
        const struct dirent *entry = readdir(listing);
        if (!entry && errno != 0)
            status = err_sys(err, errno, "cannot list directory %s", directory);
        if (!entry)
            break;
        if (is_label_file(entry->d_name, grid) && merge_file(table, directory, entry->d_name, &failure) != MCOMP_OK) {
            *err = failure;
            status = failure.code;
        }
    }
    closedir(listing);
    return status;
}

enum mcomp_status label_table_save(const struct label_table *table, const char *directory, const char *grid,
                                   uint32_t node, bool second, struct err *err)
{
    char name[SNAPSHOT_NAME_BYTES], *text = label_table_format(table);
    if (!text)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for labels");
    snprintf(name, sizeof name, "%s@%" PRIu32 "%s" LABELS_SUFFIX, grid, node, second ? "-second" : "");
    enum mcomp_status status = durable_file_write(directory, name, text, strlen(text), err);
    free(text);
    return status;
}
