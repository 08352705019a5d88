/* SPDX-License-Identifier: Apache-2.0 */
#include "config/url.h"

#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/limits.h"
#include "base/minmax.h"
#include "base/suggest.h"
#include "base/text.h"
#include "config/endpoint.h"
#include "config/internal.h"

#define TIME_MS_MAX 86400000u /* 24h */
#define NAME_BYTES_MAX 32u    /* longest option name */
#define CLIENT_NAME_BYTES_MAX 64u

static const struct url_option {
    const char *name;
    size_t offset;
    size_t bytes_max; /* maximum length of a string value, or 0 for a duration */
} options[] = {
    {"timeout", offsetof(struct url, timeout_ms), 0},
    {"connect_timeout", offsetof(struct url, connect_timeout_ms), 0},
    {"client_name", offsetof(struct url, client_name), CLIENT_NAME_BYTES_MAX},
    {"ca", offsetof(struct url, ca), CONFIG_PATH_BYTES - 1},
    {"cert", offsetof(struct url, cert), CONFIG_PATH_BYTES - 1},
    {"key", offsetof(struct url, key), CONFIG_PATH_BYTES - 1},
};
#define OPTIONS (sizeof options / sizeof *options)

bool is_url(const char *text)
{
    const char *slash = strchr(text, '/');
    return slash && slash > text && slash[-1] == ':' && slash[1] == '/';
}

const char *url_from_env(void)
{
    const char *text = getenv("MCOMP_URL");
    return text && *text ? text : NULL;
}

static int hex_value(char c)
{
    static const char digits[] = "0123456789abcdef";
    const char *at = c ? strchr(digits, c >= 'A' && c <= 'F' ? c | 0x20 : c) : NULL;
    return at ? (int)(at - digits) : -1;
}

/** Percent-decodes the text in place. */
static void percent_decode(char *text)
{
    char *to = text;
    for (; *text; text++) {
        bool encoded = *text == '%';
        *to++ = (char)(encoded ? hex_value(text[1]) << 4 | hex_value(text[2]) : *text);
        text += encoded ? 2 : 0;
    }
    *to = 0;
}

/** Checks a connection string for invalid characters. Returns an error message, or NULL. */
static const char *check_text(const char *text)
{
    if (strchr(text, '@'))
        return "it has a user or a password: mcomp uses certificates, whose files are named in ca, cert and key. In the name of a file, write @ as %40";
    for (const char *at = text; *at; at++) {
        if (*at <= ' ' || *at > '~' || *at == '#')
            return "write spaces, # and characters outside ASCII as percent-encoded UTF-8, such as %20";
    }
    for (const char *at = text; (at = strchr(at, '%')); at += 3) {
        if (hex_value(at[1]) < 0 || hex_value(at[2]) < 0)
            return "a % without two hexadecimal digits after it: write % itself as %25";
    }
    return NULL;
}

/** Returns true if the decoded text is UTF-8 without control characters. Takes a length because the text may contain a
 *  NUL. */
static bool is_plain_text(const char *text, size_t bytes)
{
    for (size_t at = 0, step; at < bytes; at += step) {
        step = text_char_bytes(text + at, bytes - at);
        if (!step)
            return false;
    }
    return true;
}

static enum mcomp_status check_encoding(const char *text, struct err *err)
{
    size_t escapes = 0;
    for (const char *at = text; (at = strchr(at, '%')); at++)
        escapes++;
    char *copy = strdup(text);
    if (!copy)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    percent_decode(copy);
    bool plain = is_plain_text(copy, strlen(text) - 2 * escapes);
    free(copy);
    return plain ? MCOMP_OK
                 : err_set(err, MCOMP_INVALID_ARGUMENT,
                           "its percent-encoded bytes are not text: write UTF-8 without control characters");
}

static enum mcomp_status check_addresses(const char *addresses, struct err *err)
{
    struct config_endpoint *found = calloc(GRID_NODES_MAX, sizeof *found);
    enum mcomp_status status = found ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    for (unsigned count = 0; status == MCOMP_OK && addresses; count++) {
        char text[sizeof found->text + 1];
        size_t bytes = strcspn(addresses, ",");
        snprintf(text, sizeof text, "%.*s", (int)MIN(bytes, sizeof text), addresses);
        addresses = addresses[bytes] ? addresses + bytes + 1 : NULL;
        if (count == GRID_NODES_MAX)
            status = err_set(err, MCOMP_INVALID_ARGUMENT, "it has more than %u addresses", GRID_NODES_MAX);
        else if (endpoint_parse(&found[count], text, NULL) != MCOMP_OK)
            status = err_set(err, MCOMP_INVALID_ARGUMENT, "address %u is not valid: write HOST:PORT, or [IPv6]:PORT",
                             count + 1);
        for (unsigned i = 0; status == MCOMP_OK && i < count; i++) {
            if (strcmp(found[i].text, found[count].text) == 0)
                status = err_set(err, MCOMP_INVALID_ARGUMENT, "address %u is the same as address %u", count + 1, i + 1);
        }
    }
    free(found);
    return status;
}

/** Parses a duration such as "500ms", "10s", "2min" or "1h" into milliseconds. Returns 0 if it is invalid or too
 *  long. */
static uint32_t parse_duration_ms(const char *text)
{
    static const struct {
        const char *name;
        uint32_t ms;
    } units[] = {{"ms", 1}, {"s", 1000}, {"min", 60000}, {"h", 3600000}};
    size_t digits = strspn(text, "0123456789");
    uint64_t number = 0;
    for (size_t i = 0; i < digits; i++)
        number = number > TIME_MS_MAX ? number : number * 10 + (uint64_t)(text[i] - '0');
    for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
        if (strcmp(text + digits, units[i].name) == 0)
            return number * units[i].ms <= TIME_MS_MAX ? (uint32_t)number * units[i].ms : 0;
    }
    return 0;
}

static enum mcomp_status reject_unknown_option(const char *name, struct err *err)
{
    struct suggestion best = {0};
    for (size_t i = 0; i < OPTIONS; i++)
        suggest_consider(&best, name, options[i].name);
    return best.word
               ? err_set(err, MCOMP_INVALID_ARGUMENT, "unknown option \"%s\": did you mean %s?", name, best.word)
               : err_set(err, MCOMP_INVALID_ARGUMENT,
                         "unknown option \"%s\": write timeout, connect_timeout, client_name, ca, cert or key", name);
}

/** Parses one NAME=VALUE option. `number` is its position, for error messages. */
static enum mcomp_status parse_option(struct url *url, char *text, unsigned number, struct err *err)
{
    size_t bytes = strspn(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-");
    if (bytes == 0 || bytes > NAME_BYTES_MAX || text[bytes] != '=' || !text[bytes + 1])
        return err_set(err, MCOMP_INVALID_ARGUMENT, "option %u is not NAME=VALUE", number);
    const struct url_option *option = options;
    char *value = text + bytes + 1;
    text[bytes] = 0;
    while (option < options + OPTIONS && strcmp(option->name, text) != 0)
        option++;
    if (option == options + OPTIONS)
        return reject_unknown_option(text, err);
    void *field = (char *)url + option->offset;
    percent_decode(value);
    if (option->bytes_max == 0) {
        uint32_t *time = field;
        if (*time)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is given twice", text);
        *time = parse_duration_ms(value);
        return *time ? MCOMP_OK
                     : err_set(err, MCOMP_INVALID_ARGUMENT,
                               "%s is not a time from 1ms to 24h: write it as in 500ms, 10s or 2min", text);
    }
    const char **string = field;
    if (*string)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is given twice", text);
    *string = value;
    return strlen(value) <= option->bytes_max
               ? MCOMP_OK
               : err_set(err, MCOMP_INVALID_ARGUMENT, "%s is longer than %zu bytes", text, option->bytes_max);
}

static enum mcomp_status parse_options(struct url *url, char *text, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (unsigned number = 1; status == MCOMP_OK && text; number++)
        status = parse_option(url, strsep(&text, "&"), number, err);
    if (status == MCOMP_OK && !url->cert != !url->key)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "cert and key belong together: give both");
    if (status == MCOMP_OK && url->cert && !url->ca)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "cert and key need ca, the file with the certificate of the grid's authority");
    return status;
}

/** Removes a trailing `last` character, unless it is the only character. */
static void strip_trailing(char *text, char last)
{
    size_t bytes = strlen(text);
    if (bytes > 1 && text[bytes - 1] == last)
        text[bytes - 1] = 0;
}

/** Parses url->text, a copy of the string after the scheme. */
static enum mcomp_status parse_url_body(struct url *url, struct err *err)
{
    const char *problem = check_text(url->text);
    enum mcomp_status status =
        problem ? err_set(err, MCOMP_INVALID_ARGUMENT, "%s", problem) : check_encoding(url->text, err);
    char *query = url->text, *front = strsep(&query, "?"), *grid = front, *addresses = strsep(&grid, "/");
    if (status != MCOMP_OK)
        return status;
    percent_decode(addresses);
    url->addresses = addresses;
    status = check_addresses(addresses, err);
    if (status != MCOMP_OK)
        return status;
    if (grid && *grid) {
        strip_trailing(grid, '/');
        percent_decode(grid);
        url->grid = grid;
        if (users_check_name(grid))
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "the part after / is not the name of a grid: write 1 to 64 of A-Z a-z 0-9 . _ -, "
                           "without a dot in front");
    }
    if (query)
        strip_trailing(query, '&');
    return parse_options(url, query && *query ? query : NULL, err);
}

/** Skips the white space around a text, and one pair of quotes, which `docker run --env-file` keeps. Returns the start,
 *  and sets the length. */
static const char *trim_text(const char *text, size_t *bytes)
{
    static const char blanks[] = " \t\r\n";
    text += strspn(text, blanks);
    *bytes = strlen(text);
    while (*bytes > 0 && strchr(blanks, text[*bytes - 1]))
        --*bytes;
    bool quoted = *bytes >= 2 && strchr("\"'", *text) && text[*bytes - 1] == *text;
    *bytes -= quoted ? 2 : 0;
    return text + quoted;
}

enum mcomp_status url_parse(struct url *url, const char *text, const char *name, struct err *err)
{
    *url = (struct url){0};
    size_t bytes;
    text = trim_text(text, &bytes);
    const char *scheme = strcasestr(text, URL_SCHEME);
    if (!scheme)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: write mcomp://HOST:PORT", name);
    if (scheme != text)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s: remove the text before mcomp://, such as a quote, a space or an invisible character", name);
    url->text = strndup(text + strlen(URL_SCHEME), bytes - strlen(URL_SCHEME));
    if (!url->text)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status status = parse_url_body(url, err);
    if (status == MCOMP_OK)
        return MCOMP_OK;
    url_free(url);
    return err_wrap(err, status, "%s", name);
}

void url_free(struct url *url)
{
    free(url->text);
    *url = (struct url){0};
}
