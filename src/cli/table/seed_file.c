/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/seed_file.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <sys/stat.h>

#include "base/crc32c.h"
#include "base/units.h"
#include "cli/data/local_file.h"

#define KEY "mcomp_table"

const char *seed_file_format_path(const char *rows_path, char path[SEED_FILE_PATH_BYTES])
{
    snprintf(path, SEED_FILE_PATH_BYTES, "%s.json", rows_path);
    return path;
}

enum mcomp_status seed_file_write(const char *rows_path, uint32_t checksum, const struct table_format *format,
                                  struct err *err)
{
    char path[SEED_FILE_PATH_BYTES], text[192];
    struct stat info;
    if (stat(rows_path, &info) != 0 || !S_ISREG(info.st_mode) ||
        strncmp(rows_path, "/dev/fd/", strlen("/dev/fd/")) == 0 || strcmp(rows_path, "/dev/stdout") == 0)
        return MCOMP_OK;
    seed_file_format_path(rows_path, path);
    /* The seed is a string, since many readers of JSON round numbers of 64 bits. */
    snprintf(text, sizeof text,
             "{\"" KEY "\": {\"width\": %" PRIu32 ", \"seed\": \"%" PRIu64
             "\", \"scale\": %.17g, \"track_idle\": %s, \"crc32c\": %" PRIu32 "}}\n",
             format->width, format->seed, format->scale, format->track_idle ? "true" : "false", checksum);
    return output_file_write_text(path, text, 0600, err);
}

enum mcomp_status seed_file_read(const char *rows_path, const void *rows, size_t bytes, struct table_format *format,
                                 bool *is_stale, struct err *err)
{
    char path[SEED_FILE_PATH_BYTES];
    struct table_format saved = *format;
    json_int_t width = 0, checksum = -1;
    const char *seed;
    int tracks_idle = 0;
    seed_file_format_path(rows_path, path);
    json_t *root = json_load_file(path, 0, NULL), *table = json_object_get(root, KEY);
    const bool is_valid =
        !table || (json_unpack(table, "{s:I, s:s, s:F, s?b, s?I}", "width", &width, "seed", &seed, "scale",
                               &saved.scale, "track_idle", &tracks_idle, "crc32c", &checksum) == 0 &&
                   units_parse_integer(seed, &saved.seed, err) == MCOMP_OK);
    const bool is_present = table != NULL;
    json_decref(root);
    if (!is_valid)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is damaged: remove it", path);
    saved.track_idle = tracks_idle != 0;
    *is_stale = is_present && (width != format->width || (checksum >= 0 && checksum != crc32c(0, rows, bytes)));
    if (!*is_stale)
        *format = saved;
    return MCOMP_OK;
}
