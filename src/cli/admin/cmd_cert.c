/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp cert init, node, user, admin and renew: issue a grid's TLS certificates without using the openssl tool. */
#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/admin/cert_files.h"
#include "cli/admin/node_keys.h"
#include "cli/commands.h"
#include "cli/inspect/findings.h"
#include "cli/output/output.h"
#include "config/addresses.h"

#define DATE_BYTES 10 /* Length of a date such as 2027-12-21. */
/* Renew this many days before expiry, which is before `mcomp doctor` and the log start to warn. */
#define RENEW_WITHIN_DAYS 60
#define HOSTS_BYTES (ISSUE_NAMES_BYTES + CONFIG_HOST_BYTES)
#define NO_OWNER UINT32_MAX

struct cert_context;

struct cert_settings {
    enum mcomp_status (*action)(struct cert_context *context, struct err *err);
    const char *role;     /* "user" or "admin". */
    const char *subject;  /* The command's operand. */
    const char *names;    /* Extra host names, for tools that verify them. */
    uint64_t days, owner; /* `owner` is NO_OWNER if not given. */
    bool replace, mine, all;
};

#define DAYS_OPTION(text)                            \
    {.name = "days",                                 \
     .kind = ARG_COUNT,                              \
     .value = "N",                                   \
     .min = 1,                                       \
     .max = ISSUE_DAYS_MAX,                          \
     .offset = offsetof(struct cert_settings, days), \
     .help = (text)}
#define REPLACE_OPTION                                  \
    {.name = "replace",                                 \
     .kind = ARG_FLAG,                                  \
     .offset = offsetof(struct cert_settings, replace), \
     .help = "replace the existing key and certificate with\nnew ones"}

#define OWNER_OPTION                                  \
    {.name = "owner",                                 \
     .kind = ARG_COUNT,                               \
     .value = "UID",                                  \
     .min = 0,                                        \
     .max = UINT32_MAX - 1,                           \
     .offset = offsetof(struct cert_settings, owner), \
     .help = "ID of the user who will own the files, such as\n7100 for containers; requires root"}

/** State of a running cert command. */
struct cert_context {
    const struct cli *cli;
    const struct cert_settings *settings;
    struct config config; /* Owned. */
    struct cert_paths authority;
    struct issuer *issuer; /* Owned. NULL if the command does not need the CA key. */
    json_t *issued;        /* Owned. The issued certificates, for --json. */
};

/* ---- output ---- */

static const char *format_date(int64_t seconds, char text[CLOCK_TEXT_BYTES])
{
    clock_format_utc(seconds > 0 ? (uint64_t)seconds * NS_PER_S : 0, text);
    text[DATE_BYTES] = 0;
    return text;
}

/** Reports an issued certificate as text or JSON. `key` is true if a new key was written too. */
static void report_issued(struct cert_context *context, const struct cert_paths *paths, bool key)
{
    struct certificate_info info;
    char subject[IDENTITY_TEXT_BYTES], until[CLOCK_TEXT_BYTES];
    if (certificate_inspect(paths->cert, context->authority.cert, context->config.grid, &info, NULL) != MCOMP_OK)
        return;
    snprintf(subject, sizeof subject, "%s", "authority");
    if (!info.authority)
        identity_text(&info.identity, subject);
    format_date(info.identity.not_after_s, until);
    if (context->cli->json)
        json_array_append_new(context->issued, json_pack("{s:s, s:o, s:o, s:s, s:o}", "who", subject, "cert",
                                                         output_json_text(paths->cert), "key",
                                                         key ? output_json_text(paths->key) : json_null(), "serial",
                                                         info.identity.serial, "not_after",
                                                         output_json_number((uint64_t)info.identity.not_after_s)));
    else if (key)
        printf("%s, until %s:\n  %s\n  %s\n", subject, until, paths->cert, paths->key);
    else
        printf("%s, until %s:\n  %s\n", subject, until, paths->cert);
}

/** Prints a hint about the next step. Does nothing with --json. */
static void PRINTF_LIKE(2, 3) print_hint(const struct cert_context *context, const char *format, ...)
{
    if (context->cli->json)
        return;
    va_list args;
    va_start(args, format);
    vprintf(format, args);
    va_end(args);
}

static void print_tls_hint(const struct cert_context *context)
{
    if (!context->config.security.on)
        print_hint(context,
                   "To switch TLS on, add the line 'security { }' to %s on all machines, and restart the servers.\n",
                   context->config.path);
}

/* ---- issuing ---- */

/** Formats an identity as "mcomp cert renew" accepts it, for example "user-ana". Returns `text`. */
static const char *format_short_name(const struct identity *identity, char text[IDENTITY_TEXT_BYTES])
{
    identity_text(identity, text);
    char *space = strchr(text, ' ');
    if (space)
        *space = '-';
    return text;
}

/** Appends a hint about renewing or replacing to an ALREADY_EXISTS error. Returns `code`. */
static enum mcomp_status add_remedy(enum mcomp_status code, const char *name, struct err *err)
{
    char text[192];
    if (code != MCOMP_ALREADY_EXISTS)
        return code;
    snprintf(text, sizeof text, ": 'mcomp cert renew %s' extends it, --replace creates a new key and certificate",
             name);
    err_append(err, text);
    return code;
}

/** Reports the serial number of the certificate that the last issued one has overwritten, and all `serials` of its
 *  key. */
static void report_replaced(struct cert_context *context, const char *serial, const char *serials)
{
    if (context->cli->json) {
        json_t *issued = json_array_get(context->issued, json_array_size(context->issued) - 1);
        json_object_set_new(issued, "replaced_serial", json_string(serial));
        json_object_set_new(issued, "serials_to_revoke", json_string(serials));
    }
    print_hint(
        context,
        "The replaced key works until its certificates expire. To revoke them, install the new files, add their serial numbers to %s on all\n"
        "machines, and reload the services:\n  security { revoked = \"%s\" }\n",
        context->config.path, serials);
}

/** Appends hosts to a comma-separated list. Omits an IPv6 zone ID, which is meaningless on other machines. */
static void append_hosts(char list[HOSTS_BYTES], const char *hosts)
{
    size_t used = strlen(list);
    snprintf(list + used, HOSTS_BYTES - used, "%s%s", used ? "," : "", hosts);
    char *zone = strchr(list, '%');
    if (zone)
        memmove(zone, zone + strcspn(zone, ","), strlen(zone + strcspn(zone, ",")) + 1);
}

static enum mcomp_status issue_and_write(struct cert_context *context, const struct identity *identity, struct err *err)
{
    struct pem_buffer cert = {0}, key = {0};
    struct cert_paths paths;
    char hosts[HOSTS_BYTES] = "";
    bool node = identity->role == IDENTITY_NODE;
    if (node)
        config_list_hosts(&context->config, identity->node, hosts, sizeof hosts);
    if (context->settings->names)
        append_hosts(hosts, context->settings->names);
    const struct certificate_spec spec = {
        .identity = *identity, .hosts = *hosts ? hosts : NULL, .days = (uint32_t)context->settings->days};
    uint32_t owner = context->settings->owner != NO_OWNER ? (uint32_t)context->settings->owner
                     : node                               ? cert_files_daemon_uid(&context->config)
                                                          : NO_OWNER;
    if (context->settings->owner != NO_OWNER && owner != geteuid() && geteuid() != 0)
        return err_set(err, MCOMP_PERMISSION_DENIED,
                       "--owner=%" PRIu32 ": only root may give files to another user: use sudo", owner);
    enum mcomp_status code = context->settings->mine
                                 ? cert_files_default_paths(context->config.grid, &paths, err)
                                 : cert_files_identity_paths(&context->config, identity, &paths, err);
    struct certificate_info old;
    bool has_old =
        code == MCOMP_OK && context->settings->replace &&
        certificate_inspect(paths.cert, context->authority.cert, context->config.grid, &old, NULL) == MCOMP_OK &&
        old.identity.serial[0];
    char *serials = NULL;
    if (has_old)
        code = node_keys_list_serials(&context->config, &old, &serials, err);
    if (code == MCOMP_OK)
        code = issue_certificate(context->issuer, &spec, &cert, &key, err);
    if (code == MCOMP_OK && has_old && old.identity.role != IDENTITY_NONE)
        code = node_keys_record(&context->config, &old, true, err);
    if (code == MCOMP_OK)
        code = cert_files_write(&paths, &cert, &key, context->settings->replace, owner, err);
    pem_buffer_free(&cert);
    pem_buffer_free(&key);
    if (code == MCOMP_OK)
        report_issued(context, &paths, true);
    if (code == MCOMP_OK && has_old)
        report_replaced(context, old.identity.serial, serials);
    free(serials);
    return code;
}

static enum mcomp_status run_init(struct cert_context *context, struct err *err)
{
    struct pem_buffer cert = {0}, key = {0};
    enum mcomp_status code = context->settings->replace ? MCOMP_OK : cert_files_check_lost_ca(&context->config, err);
    if (code == MCOMP_OK)
        code = issue_ca_certificate(context->config.grid, (uint32_t)context->settings->days, &cert, &key, err);
    if (code == MCOMP_OK)
        code = cert_files_write(&context->authority, &cert, &key, context->settings->replace, UINT32_MAX, err);
    pem_buffer_free(&cert);
    pem_buffer_free(&key);
    if (code != MCOMP_OK)
        return add_remedy(code, "ca", err);
    report_issued(context, &context->authority, true);
    print_hint(
        context,
        "Copy the first file to all machines of the grid and of its clients. The second signs certificates: keep it here, and copy it nowhere.\n"
        "Next: mcomp cert node\n");
    return MCOMP_OK;
}

static enum mcomp_status parse_node(const struct cert_context *context, uint32_t *node, struct err *err)
{
    uint64_t number;
    char quoted[TEXT_QUOTE_BYTES];
    if (units_parse_integer(context->settings->subject, &number, NULL) != MCOMP_OK ||
        number >= config_listed_nodes(&context->config))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s is not a node of the grid: use a number from 0 to %" PRIu32
                       ", or nothing for all nodes. To add a "
                       "node, first append its added_node section",
                       text_quote(context->settings->subject, quoted), config_listed_nodes(&context->config) - 1);
    *node = (uint32_t)number;
    return MCOMP_OK;
}

/** Prints where the new node certificates go, and the next step. */
static void print_node_hints(const struct cert_context *context, const struct node_set *issued)
{
    const struct config *config = &context->config;
    uint32_t first = MCOMP_NO_NODE;
    for (uint32_t i = 0; i < config_listed_nodes(config); i++) {
        const char *home = config->node[i].address.host, *second = config->node[i].second_address.host;
        bool has_two = second[0] && strcmp(home, second) != 0;
        if (!issued->has[i])
            continue;
        first = MIN(i, first);
        print_hint(context, "Copy the files of node %" PRIu32 ", and %s, to the same place on %s%s%s.\n", i,
                   context->authority.cert, home, has_two ? " and, for its second process, on " : "",
                   has_two ? second : "");
    }
    if (first == MCOMP_NO_NODE)
        return;
    print_tls_hint(context);
    print_hint(context, "Next: %s\n",
               context->settings->replace ? "send the node's servers and snapshot processes SIGHUP (systemctl reload)"
               : first >= config->nodes
                   ? "copy mcomp.cfg to all nodes, and start the new one"
                   : "mcomp cert admin NAME --mine, unless you have a certificate; then start the servers");
}

static enum mcomp_status run_node(struct cert_context *context, struct err *err)
{
    uint32_t first = 0, end = config_listed_nodes(&context->config);
    struct node_set issued = {0};
    struct identity identity = {.role = IDENTITY_NODE};
    char text[IDENTITY_TEXT_BYTES];
    enum mcomp_status code = context->settings->subject ? parse_node(context, &first, err) : MCOMP_OK;
    if (code != MCOMP_OK)
        return code;
    if (context->settings->subject)
        end = first + 1;
    memcpy(identity.grid, context->config.grid, sizeof identity.grid);
    for (identity.node = first; identity.node < end; identity.node++) {
        code = issue_and_write(context, &identity, err);
        issued.has[identity.node] = code == MCOMP_OK;
        if (code == MCOMP_ALREADY_EXISTS && !context->settings->subject)
            /* Continue with the other nodes. */
            print_hint(context, "node %" PRIu32 ": %s\n", identity.node, err->text);
        else if (code != MCOMP_OK)
            return add_remedy(code, format_short_name(&identity, text), err);
    }
    print_node_hints(context, &issued);
    return MCOMP_OK;
}

static void print_user_hints(const struct cert_context *context, const struct identity *identity)
{
    const struct config_user *user = config_user_find(&context->config, identity->name);
    if (!context->settings->mine)
        print_hint(
            context,
            "Give both files and %s to that person or program, as ~/.config/mcomp/%s.crt and .key, or named by MCOMP_CERT and MCOMP_KEY.\n",
            context->authority.cert, context->config.grid);
    if (identity->role == IDENTITY_USER && !user)
        print_hint(
            context,
            "The user may do nothing yet: add a line such as  user \"%s\" { names = \"%s:*\"  quota = \"1GiB\" }  to %s, and send "
            "the servers SIGHUP.\n",
            identity->name, isalpha((unsigned char)identity->name[0]) ? identity->name : "app", context->config.path);
    else if (identity->role == IDENTITY_USER && user->serial[0])
        print_hint(context,
                   "Line %" PRIu32
                   " of %s lets in only the certificate %s: put the new serial number there ('mcomp cert list').\n",
                   user->line, context->config.path, user->serial);
    print_tls_hint(context);
}

static enum mcomp_status run_user(struct cert_context *context, struct err *err)
{
    char uri[GRID_NAME_BYTES_MAX + TEXT_QUOTE_BYTES + 32], quoted[TEXT_QUOTE_BYTES], text[IDENTITY_TEXT_BYTES];
    struct identity identity;
    int n = snprintf(uri, sizeof uri, "mcomp://%s/%s/%s", context->config.grid, context->settings->role,
                     context->settings->subject);
    if ((size_t)n >= sizeof uri || identity_parse(&identity, uri, (size_t)n, NULL) != MCOMP_OK)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s is not a valid name: use 1 to 64 letters, digits and . _ - with no leading dot, such as ana",
                       text_quote(context->settings->subject, quoted));
    enum mcomp_status code = issue_and_write(context, &identity, err);
    if (code != MCOMP_OK)
        return add_remedy(code, format_short_name(&identity, text), err);
    print_user_hints(context, &identity);
    return MCOMP_OK;
}

/* ---- renewing ---- */

/** Returns true if `name` identifies the certificate: "ca", "node-0", "user-ana", or its path. */
static bool matches_name(const struct cert_file *cert_file, const char *name)
{
    char text[IDENTITY_TEXT_BYTES];
    return strcmp(cert_file->path, name) == 0 ||
           strcmp(cert_file->info.authority ? "ca" : format_short_name(&cert_file->info.identity, text), name) == 0;
}

/** Returns true if the certificate is due for renewal. The CA is due earlier, because it must outlive the certificates
 *  that it issues. */
static bool is_due_for_renewal(const struct cert_file *cert_file)
{
    int64_t left = cert_file->info.identity.not_after_s - (int64_t)(clock_utc_ns() / NS_PER_S);
    return left < S_PER_DAY * (cert_file->info.authority ? ISSUE_DAYS : RENEW_WITHIN_DAYS);
}

/** Records a user's or administrator's old and new certificate, since copies of a key are renewed separately. */
static void record_renewal(const struct cert_context *context, const struct cert_file *old)
{
    struct certificate_info renewed;
    struct err err;
    if (node_keys_record(&context->config, &old->info, false, &err) != MCOMP_OK ||
        cert_files_inspect(&context->config, old->path, &renewed, &err) != MCOMP_OK ||
        node_keys_record(&context->config, &renewed, false, &err) != MCOMP_OK)
        cli_message(context->cli, "warning: if you ever revoke %s, also list its old serial number %s: %s", old->path,
                    old->info.identity.serial, err.text);
}

static enum mcomp_status renew_certificate(struct cert_context *context, const struct cert_file *cert_file,
                                           struct err *err)
{
    struct pem_buffer cert;
    struct cert_paths paths = {0};
    uint32_t days = context->settings->days     ? (uint32_t)context->settings->days
                    : cert_file->info.authority ? ISSUE_AUTHORITY_DAYS
                                                : ISSUE_DAYS;
    snprintf(paths.cert, sizeof paths.cert, "%s", cert_file->path);
    if (identity_check_revoked(&cert_file->info.identity, context->config.security.revoked, err) != MCOMP_OK)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s is revoked, and a renewal would let its key back in: issue a new one with --replace",
                       cert_file->path);
    const struct identity *identity = &cert_file->info.identity;
    const struct config_user *user =
        identity->role == IDENTITY_USER ? config_user_find(&context->config, identity->name) : NULL;
    const bool is_pinned = user && strcmp(user->serial, identity->serial) == 0;
    enum mcomp_status code = issue_renewal(context->issuer, cert_file->path, days, is_pinned, &cert, err);
    if (code == MCOMP_OK && cert_file->info.identity.role == IDENTITY_NODE)
        code = node_keys_record(&context->config, &cert_file->info, false, err);
    if (code == MCOMP_OK)
        code = cert_files_write(&paths, &cert, NULL, true, UINT32_MAX, err);
    pem_buffer_free(&cert);
    if (code == MCOMP_OK)
        report_issued(context, &paths, false);
    if (code == MCOMP_OK && !cert_file->info.authority && cert_file->info.identity.role != IDENTITY_NODE)
        record_renewal(context, cert_file);
    if (code == MCOMP_OK && is_pinned)
        cli_message(context->cli, "%s keeps its serial number, because the user's serial in %s admits no other",
                    cert_file->path, context->config.path);
    /* Reload the CA, so that the remaining certificates are limited by its new expiry date. */
    if (code == MCOMP_OK && cert_file->info.authority) {
        issuer_close(context->issuer);
        context->issuer = NULL;
        code = issuer_open(&context->issuer, context->authority.cert, context->authority.key, err);
    }
    return code;
}

static enum mcomp_status run_renew(struct cert_context *context, struct err *err)
{
    struct cert_file *cert_file;
    size_t count, renewed = 0;
    const char *subject = context->settings->subject;
    char quoted[TEXT_QUOTE_BYTES];
    enum mcomp_status code = cert_files_find(&context->config, &cert_file, &count, err);
    if (code != MCOMP_OK)
        return code;
    for (size_t i = 0; i < count && code == MCOMP_OK; i++) {
        if (subject ? !matches_name(&cert_file[i], subject)
                    : !context->settings->all && !is_due_for_renewal(&cert_file[i]))
            continue;
        code = renew_certificate(context, &cert_file[i], err);
        renewed += code == MCOMP_OK;
        if (code == MCOMP_INVALID_ARGUMENT && !subject) { /* The certificate is revoked, or managed by another tool. */
            print_hint(context, "%s\n", err->text);
            code = MCOMP_OK;
        }
    }
    free(cert_file);
    if (code != MCOMP_OK)
        return code;
    if (subject && renewed == 0)
        return err_set(err, MCOMP_NOT_FOUND, "there is no certificate called %s: 'mcomp cert list' shows them all",
                       text_quote(subject, quoted));
    if (renewed == 0)
        print_hint(context, "Nothing expires within %d days.\n", RENEW_WITHIN_DAYS);
    else
        print_hint(
            context,
            "The keys stay. Copy the new certificates to where the old ones are; servers and clients load them by\n"
            "themselves.%s\n",
            context->config.copies > 1 ? " A node's certificate is also on the machine of its second process." : "");
    return MCOMP_OK;
}

/* ---- commands ---- */

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct cert_settings *settings = opaque;
    struct cert_context context = {.cli = cli, .settings = settings, .issued = json_array()};
    struct err err;
    enum mcomp_status code = config_load(&context.config, cli->config_path, NULL, &err);
    if (code == MCOMP_OK)
        code = cert_files_ca_paths(&context.config, &context.authority, &err);
    if (code == MCOMP_OK && settings->action != run_init) {
        code = issuer_open(&context.issuer, context.authority.cert, context.authority.key, &err);
        if (code == MCOMP_NOT_FOUND)
            err_append(&err, ". Run this where 'mcomp cert init' created the CA, or run that first if the grid is new");
    }
    if (code == MCOMP_OK)
        code = settings->action(&context, &err);
    issuer_close(context.issuer);
    config_free(&context.config);
    if (code == MCOMP_OK && cli->json)
        return cli_json_done(cli, output_json(context.issued));
    json_decref(context.issued);
    return code == MCOMP_OK ? CLI_DONE : cli_fail_err(cli, &err);
}

static const struct cert_settings
    init_defaults = {.action = run_init, .days = ISSUE_AUTHORITY_DAYS, .owner = NO_OWNER},
    node_defaults = {.action = run_node, .days = ISSUE_DAYS, .owner = NO_OWNER},
    user_defaults = {.action = run_user, .role = "user", .days = ISSUE_DAYS, .owner = NO_OWNER},
    admin_defaults = {.action = run_user, .role = "admin", .days = ISSUE_DAYS, .owner = NO_OWNER},
    renew_defaults = {.action = run_renew};

static const struct arg_spec init_options[] = {
    DAYS_OPTION("how long the CA is valid; default 3650"),
    REPLACE_OPTION,
};

const struct command command_cert_init = {
    .name = "cert init",
    .wants_file = true,
    .summary = "create a grid's certificate authority (CA)",
    .description = "Create the grid's certificate authority: ca.crt, for everyone, and ca.key, which\n"
                   "signs certificates and stays on this machine. They go where the configuration\n"
                   "says (section security), by default to the directory tls next to it.",
    .examples = "  mcomp cert init\n"
                "  mcomp cert node\n"
                "  mcomp cert admin ana --mine",
    .options = ARG_TABLE(init_options),
    .defaults = &init_defaults,
    .settings_bytes = sizeof init_defaults,
    .run = run,
};

static const struct arg_spec node_options[] = {
    {.name = "name",
     .kind = ARG_TEXT,
     .value = "HOST,...",
     .offset = offsetof(struct cert_settings, names),
     .help = "host names and addresses for tools that check them,\nbesides the node's addresses and GRID.mcomp"},
    DAYS_OPTION("how long it is valid; default 365"),
    OWNER_OPTION,
    REPLACE_OPTION,
};

static const struct arg_spec node_operands[] = {
    {.name = "I",
     .kind = ARG_TEXT,
     .optional = true,
     .offset = offsetof(struct cert_settings, subject),
     .help = "number of the node; default: all nodes"},
};

const struct command command_cert_node = {
    .name = "cert node",
    .wants_file = true,
    .summary = "issue node certificates",
    .description = "Make a key and a certificate for a node, or for each node that has none. The\n"
                   "node's server and its snapshot process use them.",
    .examples = "  mcomp cert node\n"
                "  mcomp cert node 2 --replace --name node2.example,10.0.0.3",
    .options = ARG_TABLE(node_options),
    .operands = ARG_TABLE(node_operands),
    .defaults = &node_defaults,
    .settings_bytes = sizeof node_defaults,
    .run = run,
};

static const struct arg_spec user_options[] = {
    {.name = "mine",
     .kind = ARG_FLAG,
     .offset = offsetof(struct cert_settings, mine),
     .help = "put it where the programs of this user on this\nmachine find it: ~/.config/mcomp"},
    DAYS_OPTION("how long it is valid; default 365"),
    OWNER_OPTION,
    REPLACE_OPTION,
};

static const struct arg_spec user_operands[] = {
    {.name = "NAME",
     .kind = ARG_TEXT,
     .offset = offsetof(struct cert_settings, subject),
     .help = "of the person or program"},
};

const struct command command_cert_user = {
    .name = "cert user",
    .wants_file = true,
    .summary = "issue a user certificate",
    .description = "Create a key and certificate for a person or program. The user section of that\n"
                   "name in the configuration says what it may do.",
    .examples = "  mcomp cert user ana\n"
                "  mcomp cert user backup --days 90",
    .options = ARG_TABLE(user_options),
    .operands = ARG_TABLE(user_operands),
    .defaults = &user_defaults,
    .settings_bytes = sizeof user_defaults,
    .run = run,
};

const struct command command_cert_admin = {
    .name = "cert admin",
    .wants_file = true,
    .summary = "issue an administrator certificate",
    .description = "Create a key and certificate for an administrator, who may do everything.",
    .examples = "  mcomp cert admin ana --mine",
    .options = ARG_TABLE(user_options),
    .operands = ARG_TABLE(user_operands),
    .defaults = &admin_defaults,
    .settings_bytes = sizeof admin_defaults,
    .run = run,
};

static const struct arg_spec renew_options[] = {
    {.name = "all",
     .kind = ARG_FLAG,
     .offset = offsetof(struct cert_settings, all),
     .help = "renew all certificates that 'mcomp cert list' shows"},
    DAYS_OPTION("how long they are valid; default 365, the\nauthority's 3650"),
};

static const struct arg_spec renew_operands[] = {
    {.name = "NAME",
     .kind = ARG_TEXT,
     .optional = true,
     .offset = offsetof(struct cert_settings, subject),
     .help = "ca, node-0, user-ana ..., or a certificate's path;\ndefault: all that expire soon"},
};

const struct command command_cert_renew = {
    .name = "cert renew",
    .wants_file = true,
    .summary = "extend the validity of certificates",
    .description = "Replace certificates with new ones for the same names and keys. The keys\n"
                   "need not be on this machine. Without NAME, renew what expires in 60 days, and\n"
                   "the authority in its last year.",
    .examples = "  mcomp cert renew\n"
                "  mcomp cert renew user-ana",
    .options = ARG_TABLE(renew_options),
    .operands = ARG_TABLE(renew_operands),
    .defaults = &renew_defaults,
    .settings_bytes = sizeof renew_defaults,
    .run = run,
};
