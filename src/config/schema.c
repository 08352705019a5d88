/* SPDX-License-Identifier: Apache-2.0 */
/* The keys of mcomp.cfg. Files written once stay valid: keys are added or retired (retired.c), never renamed.
 * docs/reference/configuration.md has the same list. */
#include <ctype.h>
#include <string.h>

#include "base/suggest.h"
#include "base/text.h"
#include "config/internal.h"

#define KIB UINT64_C(1024)
#define MIB (KIB * 1024)
#define GIB (MIB * 1024)
#define TIB (GIB * 1024)
#define MS UINT64_C(1000000)
#define SECOND (1000 * MS)
#define YEAR (8760 * 3600 * SECOND)

#define INITIAL_BY_SUMS 0 /* check_sums() knows it */
#define FIELD(name) offsetof(struct config, name)
#define NODE_FIELD(name) offsetof(struct node_settings, inside.name)
#define OUTSIDE_FIELD(name) offsetof(struct node_settings, outside.name)
#define USER_FIELD(name) offsetof(struct config_user, name)

static const char *const compressions[] = {[CONFIG_COMPRESSION_NONE] = "none", [CONFIG_COMPRESSION_ZSTD] = "zstd", NULL};
static const char *const records[] = {[CONFIG_RECORDS_MCOMP] = "mcomp", [CONFIG_RECORDS_OPENSSL] = "openssl", NULL};
static const char *const losses[] = {[CONFIG_ON_LOSS_ASK] = "ask", [CONFIG_ON_LOSS_SNAPSHOT] = "snapshot", [CONFIG_ON_LOSS_EMPTY] = "empty",
                                     [CONFIG_ON_LOSS_JOURNAL] = "journal", NULL};
static const char *const journals[] = {[CONFIG_JOURNAL_OFF] = "off", [CONFIG_JOURNAL_ALWAYS] = "always", [CONFIG_JOURNAL_1S] = "1s", NULL};
static const char *const migrations[] = {[CONFIG_MIGRATION_OFF] = "off", [CONFIG_MIGRATION_FULL] = "full", NULL};
_Static_assert(sizeof(enum config_compression) == sizeof(uint32_t) && sizeof(enum config_on_loss) == sizeof(uint32_t),
               "a KIND_CHOICE is read and written as uint32_t");

const struct schema_key schema_keys[SCHEMA_KEYS] = {
    {.section = SECTION_ROOT, .name = "grid", .kind = KIND_GRID, .is_always_hashed = true, .required = true, .client = true,
     .offset = FIELD(grid), .example = "\"demo\""},
    {.section = SECTION_ROOT, .name = "segment_size", .kind = KIND_BYTES, .is_always_hashed = true, .required = true, .client = true,
     .offset = FIELD(segment_size),
     .least = PAGE_BYTES, .most = INT64_MAX, .example = "\"64MiB\""},
    {.section = SECTION_ROOT, .name = "nodes", .kind = KIND_COUNT, .is_always_hashed = true, .required = true, .client = true, .offset = FIELD(nodes),
     .least = 1, .most = GRID_NODES_MAX, .example = "3"},
    /* Machines may differ in this key, and 0.9 leaves it out of the hash too. */
    {.section = SECTION_ROOT, .name = "trusted_network", .kind = KIND_FLAG, .is_unhashed = true, .offset = FIELD(trusted_network),
     .example = "true"},
    {.section = SECTION_ROOT, .name = "state", .kind = KIND_PATH, .offset = FIELD(state), .initial_path = "state",
     .example = "\"/var/lib/mcomp\""},
    {.section = SECTION_ROOT, .name = "on_loss", .kind = KIND_CHOICE, .offset = FIELD(on_loss), .choices = losses,
     .initial = CONFIG_ON_LOSS_ASK, .example = "\"empty\""},
    {.section = SECTION_ROOT, .name = "copies", .kind = KIND_COUNT, .of_two = true, .offset = FIELD(copies),
     .least = 1, .most = 2, .initial = 1, .example = "1"},
    {.section = SECTION_ROOT, .name = "journal", .kind = KIND_CHOICE, .offset = FIELD(journal.mode), .choices = journals,
     .initial = CONFIG_JOURNAL_OFF, .example = "\"always\""},
    {.section = SECTION_ROOT, .name = "journal_directory", .kind = KIND_PATH, .of_journal = true, .offset = FIELD(journal.directory),
     .initial_path = "journal", .example = "\"/var/lib/mcomp/journal\""},
    {.section = SECTION_ROOT, .name = "journal_size", .kind = KIND_BYTES, .of_journal = true, .offset = FIELD(journal.bytes),
     .least = MIB, .most = INT64_MAX, .initial = INITIAL_BY_SUMS, .example = "\"8GiB\""},
    {.section = SECTION_ROOT, .name = "journal_reserve", .kind = KIND_FLAG, .of_journal = true, .offset = FIELD(journal.reserve),
     .initial = true, .example = "false"},
    {.section = SECTION_ROOT, .name = "migration", .kind = KIND_CHOICE, .offset = FIELD(migration), .choices = migrations,
     .initial = CONFIG_MIGRATION_FULL, .example = "\"off\""},
    {.section = SECTION_ROOT, .name = "max_regions", .kind = KIND_COUNT, .offset = FIELD(max_regions),
     .least = 1008, .most = 16368, .initial = 1008, .example = "16368"},
    {.section = SECTION_ROOT, .name = "read_lease", .kind = KIND_FLAG, .of_two = true, .offset = FIELD(read_lease), .example = "true"},
    {.section = SECTION_ROOT, .name = "outside_port_offset", .kind = KIND_COUNT, .of_outside = true, .offset = FIELD(outside_port_offset),
     .least = 1, .most = UINT16_MAX - 1, .zero_means = "none", .example = "1000"},

    {.section = SECTION_NODE, .name = "address", .kind = KIND_ENDPOINT, .required = true, .client = true, .offset = NODE_FIELD(address),
     .example = "\"192.0.2.1:7100\""},
    {.section = SECTION_NODE, .name = "snapshot_address", .kind = KIND_ENDPOINT, .client = true, .offset = NODE_FIELD(snapshot_address),
     .example = "\"192.0.2.1:7200\""},
    {.section = SECTION_NODE, .name = "second_address", .kind = KIND_ENDPOINT, .client = true, .of_two = true, .offset = NODE_FIELD(second_address),
     .example = "\"192.0.2.2:7110\""},
    {.section = SECTION_NODE, .name = "second_snapshot_address", .kind = KIND_ENDPOINT, .of_two = true,
     .offset = NODE_FIELD(second_snapshot_address), .example = "\"192.0.2.2:7210\""},
    {.section = SECTION_NODE, .name = "outside_address", .kind = KIND_ENDPOINT,
     .offset = OUTSIDE_FIELD(address), .example = "\"203.0.113.1:8100\""},
    {.section = SECTION_NODE, .name = "outside_snapshot_address", .kind = KIND_ENDPOINT,
     .offset = OUTSIDE_FIELD(snapshot_address), .example = "\"203.0.113.1:8200\""},
    {.section = SECTION_NODE, .name = "outside_second_address", .kind = KIND_ENDPOINT,
     .offset = OUTSIDE_FIELD(second_address), .example = "\"203.0.113.2:8110\""},
    {.section = SECTION_NODE, .name = "outside_second_snapshot_address", .kind = KIND_ENDPOINT,
     .offset = OUTSIDE_FIELD(second_snapshot_address), .example = "\"203.0.113.2:8210\""},

    {.section = SECTION_SERVER, .name = "io_threads", .kind = KIND_COUNT, .is_always_hashed = true, .offset = FIELD(server.io_threads),
     .least = 1, .most = 64, .may_be_auto = true, .initial = 1, .example = "1"},
    {.section = SECTION_SERVER, .name = "workers", .kind = KIND_COUNT, .is_always_hashed = true, .offset = FIELD(server.workers),
     .least = 1, .most = 64, .initial = 2, .example = "2"},
    {.section = SECTION_SERVER, .name = "max_connections", .kind = KIND_COUNT, .is_always_hashed = true, .offset = FIELD(server.max_connections),
     .least = 1, .most = 1048576, .initial = 4096, .example = "4096"},
    {.section = SECTION_SERVER, .name = "max_message", .kind = KIND_BYTES, .is_always_hashed = true, .client = true, .offset = FIELD(server.max_message),
     .least = MESSAGE_BYTES_MIN, .most = MESSAGE_BYTES_MAX, .initial = 4 * MIB, .example = "\"4MiB\""},
    {.section = SECTION_SERVER, .name = "inline_max", .kind = KIND_BYTES, .is_always_hashed = true, .offset = FIELD(server.inline_max),
     .least = 1, .most = MESSAGE_BYTES_MAX, .zero_means = "all on workers", .initial = 64 * KIB, .example = "\"64KiB\""},
    {.section = SECTION_SERVER, .name = "idle_timeout", .kind = KIND_TIME, .is_always_hashed = true, .offset = FIELD(server.idle_timeout_ns),
     .least = MS, .most = YEAR, .zero_means = "never", .initial = 0, .example = "\"10min\""},
    {.section = SECTION_SERVER, .name = "stall_timeout", .kind = KIND_TIME, .is_always_hashed = true, .offset = FIELD(server.stall_timeout_ns),
     .least = MS, .most = YEAR, .initial = 30 * SECOND, .example = "\"30s\""},
    {.section = SECTION_SERVER, .name = "max_buffers", .kind = KIND_BYTES, .is_always_hashed = true, .offset = FIELD(server.max_buffers),
     .least = MESSAGE_BYTES_MIN + FRAME_OVERHEAD_BYTES, .most = TIB, .initial = 256 * MIB, .example = "\"256MiB\""},
    {.section = SECTION_SERVER, .name = "metrics_port", .kind = KIND_COUNT, .is_always_hashed = true, .offset = FIELD(server.metrics_port),
     .least = 1, .most = 65535, .zero_means = "none", .initial = 0, .example = "9710"},
    {.section = SECTION_SERVER, .name = "second_metrics_port", .kind = KIND_COUNT, .of_two = true, .offset = FIELD(server.second_metrics_port),
     .least = 1, .most = 65535, .zero_means = "none", .initial = 0, .example = "9711"},
    {.section = SECTION_SERVER, .name = "grpc", .kind = KIND_FLAG, .offset = FIELD(server.grpc), .initial = true, .example = "false"},
    {.section = SECTION_SERVER, .name = "shrink_after", .kind = KIND_TIME, .offset = FIELD(server.shrink_after_ns),
     .least = SECOND, .most = YEAR, .zero_means = "only when space runs out", .initial = 60 * SECOND, .example = "\"10min\""},

    {.section = SECTION_SNAPSHOT, .name = "interval", .kind = KIND_TIME, .is_always_hashed = true, .offset = FIELD(snapshot.interval_ns),
     .least = 10 * MS, .most = YEAR, .zero_means = "only on request", .initial = 60 * SECOND, .example = "\"60s\""},
    {.section = SECTION_SNAPSHOT, .name = "full_interval", .kind = KIND_TIME, .offset = FIELD(snapshot.full_interval_ns),
     .least = 10 * MS, .most = YEAR, .zero_means = "every snapshot is a full file", .initial = 0, .example = "\"1h\""},
    {.section = SECTION_SNAPSHOT, .name = "directory", .kind = KIND_PATH, .is_always_hashed = true, .may_be_literal = true, .offset = FIELD(snapshot.directory),
     .initial_path = "snapshots", .example = "\"snapshots\""},
    {.section = SECTION_SNAPSHOT, .name = "shared", .kind = KIND_FLAG, .offset = FIELD(snapshot.shared), .example = "true"},
    {.section = SECTION_SNAPSHOT, .name = "keep", .kind = KIND_COUNT, .is_always_hashed = true, .offset = FIELD(snapshot.keep),
     .least = 1, .most = 1000000, .initial = 5, .example = "5"},
    {.section = SECTION_SNAPSHOT, .name = "keep_hourly", .kind = KIND_COUNT, .offset = FIELD(snapshot.keep_hourly),
     .least = 1, .most = 10000, .zero_means = "none besides keep", .note = "hours: the last snapshot of each", .initial = 0, .example = "24"},
    {.section = SECTION_SNAPSHOT, .name = "keep_daily", .kind = KIND_COUNT, .offset = FIELD(snapshot.keep_daily),
     .least = 1, .most = 10000, .zero_means = "none besides keep", .note = "days: the last snapshot of each", .initial = 0, .example = "30"},
    {.section = SECTION_SNAPSHOT, .name = "copies", .kind = KIND_COUNT, .offset = FIELD(snapshot.copies),
     .least = 1, .most = GRID_NODES_MAX, .initial = 2, .example = "2"},
    {.section = SECTION_SNAPSHOT, .name = "preserve_limit", .kind = KIND_BYTES, .is_always_hashed = true, .offset = FIELD(snapshot.preserve_limit),
     .least = CONFIG_PRESERVE_PAGES_MIN * PAGE_BYTES, .most = INT64_MAX, .initial = INITIAL_BY_SUMS, .example = "\"32MiB\""},
    {.section = SECTION_SNAPSHOT, .name = "pace_writers", .kind = KIND_FLAG, .is_unhashed = true, .offset = FIELD(snapshot.pace_writers),
     .initial = true, .example = "false"},
    {.section = SECTION_SNAPSHOT, .name = "rate_limit", .kind = KIND_BYTES, .is_always_hashed = true, .offset = FIELD(snapshot.rate_limit),
     .least = MIB, .most = TIB, .zero_means = "as fast as it can", .initial = 0, .example = "\"200MiB\""},
    {.section = SECTION_SNAPSHOT, .name = "compression", .kind = KIND_CHOICE, .is_always_hashed = true, .offset = FIELD(snapshot.compression),
     .choices = compressions, .initial = CONFIG_COMPRESSION_NONE, .example = "\"zstd\""},
    {.section = SECTION_SNAPSHOT, .name = "takeover", .kind = KIND_TIME, .is_always_hashed = true, .offset = FIELD(snapshot.takeover_ns),
     .least = 100 * MS, .most = YEAR, .initial = 10 * SECOND, .example = "\"10s\""},

    {.section = SECTION_OPLOG, .name = "file", .kind = KIND_PATH, .is_always_hashed = true, .may_be_literal = true, .offset = FIELD(oplog.file),
     .zero_means = "no operation log", .initial_path = "", .example = "\"mcomp.oplog\""},
    {.section = SECTION_OPLOG, .name = "reads", .kind = KIND_FLAG, .is_always_hashed = true,
     .offset = FIELD(oplog.reads), .initial = false, .example = "false"},

    {.section = SECTION_SECURITY, .name = "ca", .kind = KIND_PATH, .is_always_hashed = true, .client = true, .offset = FIELD(security.ca),
     .initial_path = "tls/ca.crt", .example = "\"tls/ca.crt\""},
    {.section = SECTION_SECURITY, .name = "cert", .kind = KIND_PATH, .is_always_hashed = true, .offset = FIELD(security.cert),
     .initial_path = "tls/node-%n.crt", .example = "\"tls/node-%n.crt\""},
    {.section = SECTION_SECURITY, .name = "key", .kind = KIND_PATH, .is_always_hashed = true, .offset = FIELD(security.key),
     .initial_path = "tls/node-%n.key", .example = "\"tls/node-%n.key\""},

    {.section = SECTION_SECURITY, .name = "revoked", .kind = KIND_SERIALS, .client = true, .offset = FIELD(security.revoked),
     .example = "\"3f:a1:07, 4e54\""},
    {.section = SECTION_SECURITY, .name = "records", .kind = KIND_CHOICE, .client = true, .offset = FIELD(security.records),
     .choices = records, .initial = CONFIG_RECORDS_MCOMP, .example = "\"openssl\""},

    {.section = SECTION_USER, .name = "names", .kind = KIND_PATTERNS, .offset = USER_FIELD(names), .example = "\"shop:*\""},
    {.section = SECTION_USER, .name = "read_names", .kind = KIND_PATTERNS, .offset = USER_FIELD(read_names), .example = "\"prices\""},
    {.section = SECTION_USER, .name = "quota", .kind = KIND_QUOTA, .offset = USER_FIELD(quota), .example = "\"2GiB\""},
    {.section = SECTION_USER, .name = "max_names", .kind = KIND_COUNT, .offset = USER_FIELD(max_names), .least = 1, .most = 1000000,
     .initial = 100, .example = "100"},
    {.section = SECTION_USER, .name = "read", .kind = KIND_RANGES, .offset = USER_FIELD(read), .example = "\"all\""},
    {.section = SECTION_USER, .name = "write", .kind = KIND_RANGES, .offset = USER_FIELD(write), .example = "\"0..64MiB\""},
    {.section = SECTION_USER, .name = "snapshots", .kind = KIND_FLAG, .offset = USER_FIELD(snapshots), .initial = false,
     .example = "true"},
    {.section = SECTION_USER, .name = "monitor", .kind = KIND_FLAG, .offset = USER_FIELD(monitor), .initial = false, .example = "true"},
    {.section = SECTION_USER, .name = "serial", .kind = KIND_SERIAL, .offset = USER_FIELD(serial), .example = "\"3f:a1:07\""},
};

static const char *const section_names[] = {
    [SECTION_ROOT] = "", [SECTION_NODE] = "node", [SECTION_SERVER] = "server", [SECTION_SNAPSHOT] = "snapshot", [SECTION_OPLOG] = "oplog",
    [SECTION_SECURITY] = "security", [SECTION_USER] = "user",
};

const char *schema_section_name(enum schema_section section)
{
    return section < SECTION_UNKNOWN ? section_names[section] : "?";
}

const char *schema_section_form(enum schema_section section)
{
    return section == SECTION_NODE ? "node I" : section == SECTION_USER ? "user \"NAME\"" : schema_section_name(section);
}

enum schema_section schema_find_section(const char *name)
{
    for (enum schema_section s = SECTION_NODE; s < SECTION_UNKNOWN; s++) {
        if (strcmp(name, section_names[s]) == 0)
            return s;
    }
    return strcmp(name, ADDED_NODE) == 0 ? SECTION_NODE : SECTION_UNKNOWN;
}

const struct schema_key *schema_find_key(enum schema_section section, const char *name)
{
    for (size_t i = 0; i < SCHEMA_KEYS; i++) {
        if (schema_keys[i].section == section && strcmp(schema_keys[i].name, name) == 0)
            return &schema_keys[i];
    }
    return NULL;
}

struct suggestion_text {
    char wanted[SUGGEST_WORD_MAX + 1]; /* in lower case */
    struct suggestion nearest;
    char *buf;
    size_t room, used;
    const char *separator;
};

static void PRINTF_LIKE(2, 3) add_text(struct suggestion_text *s, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    int n = vsnprintf(s->buf + s->used, s->room - s->used, format, args);
    va_end(args);
    if (n > 0)
        s->used = s->used + (size_t)n < s->room ? s->used + (size_t)n : s->room - 1;
}

static void add_candidate(struct suggestion_text *s, const char *name)
{
    suggest_consider(&s->nearest, s->wanted, name);
    add_text(s, "%s%s", s->separator, name);
    s->separator = ", ";
}

const char *schema_suggest(enum schema_section section, const char *name, bool is_section, char *buf, size_t buf_bytes)
{
    struct suggestion_text s = {.buf = buf, .room = buf_bytes, .separator = ""};
    for (size_t i = 0; name[i] && i < SUGGEST_WORD_MAX; i++)
        s.wanted[i] = (char)tolower((unsigned char)name[i]);
    if (!is_section) {
        for (size_t i = 0; i < SCHEMA_KEYS; i++) {
            if (schema_keys[i].section == section || strcmp(schema_keys[i].name, name) != 0)
                continue;
            if (schema_keys[i].section == SECTION_ROOT)
                add_text(&s, "%s is outside all sections; ", name);
            else
                add_text(&s, "%s belongs into a section %s; ", name, schema_section_name(schema_keys[i].section));
        }
    }
    add_text(&s, "allowed here: ");
    for (size_t i = 0; !is_section && i < SCHEMA_KEYS; i++) {
        if (schema_keys[i].section == section)
            add_candidate(&s, schema_keys[i].name);
    }
    for (enum schema_section k = SECTION_NODE; section == SECTION_ROOT && k < SECTION_UNKNOWN; k++)
        add_candidate(&s, section_names[k]);
    if (section == SECTION_ROOT)
        add_candidate(&s, ADDED_NODE);
    if (s.nearest.word)
        add_text(&s, "; did you mean %s?", s.nearest.word);
    return buf;
}
