/* SPDX-License-Identifier: Apache-2.0 */
#include "base/text.h"

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#define ELLIPSIS "..."
#define ELLIPSIS_BYTES (sizeof ELLIPSIS - 1)
#define ESCAPE_BYTES_MAX 4u /* \xNN, and the longest UTF-8 character */

/** How many bytes a character has that begins with this one. */
static size_t bytes_after_lead(uint8_t lead)
{
    return lead >= 0xf0 ? 4 : lead >= 0xe0 ? 3 : lead >= 0xc0 ? 2 : 1;
}

/** Length of the character that begins at in if it is UTF-8, else 0. */
static size_t utf8_bytes(const char *in, size_t left, uint32_t *code)
{
    const uint8_t *byte = (const uint8_t *)in;
    *code = byte[0];
    if (byte[0] < 0x80)
        return 1;
    size_t bytes = bytes_after_lead(byte[0]);
    if (byte[0] < 0xc2 || byte[0] > 0xf4 || left < bytes)
        return 0;
    *code = byte[0] & (0x7fu >> bytes);
    for (size_t i = 1; i < bytes; i++) {
        if ((byte[i] & 0xc0) != 0x80)
            return 0;
        *code = *code << 6 | (byte[i] & 0x3fu);
    }
    /* Too long a form, a surrogate, or beyond Unicode. */
    static const uint32_t smallest[] = {0, 0, 0x80, 0x800, 0x10000};
    if (*code < smallest[bytes] || (*code >= 0xd800 && *code <= 0xdfff) || *code > 0x10ffff)
        return 0;
    return bytes;
}

size_t text_char_bytes(const char *in, size_t left)
{
    uint32_t code;
    size_t bytes = utf8_bytes(in, left, &code);
    return code < 0x20 || (code >= 0x7f && code < 0xa0) ? 0 : bytes;
}

size_t text_whole(const char *text, size_t bytes)
{
    size_t lead = bytes;
    while (lead > 0 && bytes - lead < 3 && ((uint8_t)text[lead - 1] & 0xc0) == 0x80)
        lead--;
    return lead > 0 && lead - 1 + bytes_after_lead((uint8_t)text[lead - 1]) > bytes ? lead - 1 : bytes;
}

size_t text_utf8_prefix(const char *text, size_t bytes)
{
    size_t at = 0;
    while (at < bytes) {
        uint64_t word = UINT64_MAX;
        uint32_t code;
        if (bytes - at >= sizeof word)
            memcpy(&word, text + at, sizeof word);
        bool is_ascii = (word & UINT64_C(0x8080808080808080)) == 0;
        size_t step = is_ascii ? sizeof word : utf8_bytes(text + at, bytes - at, &code);
        if (step == 0)
            break;
        at += step;
    }
    return at;
}

void text_make_utf8(char *text, size_t bytes)
{
    uint32_t code;
    for (size_t at = 0, step; at < bytes; at += step) {
        step = utf8_bytes(text + at, bytes - at, &code);
        if (step)
            continue;
        text[at] = '?';
        step = 1;
    }
}

/** One character or byte of in, escaped into out. Returns bytes taken and sets *written. */
static size_t escape_one(char out[ESCAPE_BYTES_MAX], size_t *written, const char *in, size_t left, bool quoted)
{
    static const char hex[] = "0123456789abcdef";
    static const char plain[] = "\"\\\n\r\t", letter[] = "\"\\nrt";
    const char *special = *in ? strchr(plain, *in) : NULL;
    if (special && (quoted || special >= plain + 2)) {
        out[0] = '\\';
        out[1] = letter[special - plain];
        *written = 2;
        return 1;
    }
    size_t bytes = text_char_bytes(in, left);
    if (bytes > 0) {
        memcpy(out, in, bytes);
        *written = bytes;
        return bytes;
    }
    out[0] = '\\';
    out[1] = 'x';
    out[2] = hex[(uint8_t)*in >> 4];
    out[3] = hex[(uint8_t)*in & 15];
    *written = 4;
    return 1;
}

static size_t escape(char *out, size_t room, const char *in, size_t in_bytes, bool quoted)
{
    size_t used = 0, taken = 0;
    size_t cut = 0; /* the last place where "..." still fits */
    while (taken < in_bytes) {
        char piece[ESCAPE_BYTES_MAX];
        size_t written;
        size_t step = escape_one(piece, &written, in + taken, in_bytes - taken, quoted);
        if (used + written + 1 > room)
            break;
        if (used + ELLIPSIS_BYTES + 1 <= room)
            cut = used;
        memcpy(out + used, piece, written);
        used += written;
        taken += step;
    }
    if (taken < in_bytes) {
        if (used + ELLIPSIS_BYTES + 1 <= room)
            cut = used;
        size_t dots = room - 1 - cut < ELLIPSIS_BYTES ? room - 1 - cut : ELLIPSIS_BYTES;
        memcpy(out + cut, ELLIPSIS, dots);
        used = cut + dots;
    }
    out[used] = 0;
    return used;
}

size_t text_escape(char *out, size_t room, const char *in, size_t in_bytes)
{
    return escape(out, room, in, in_bytes, true);
}

size_t text_show(char *out, size_t room, const char *in, size_t in_bytes)
{
    return escape(out, room, in, in_bytes, false);
}

const char *text_quote(const char *in, char buf[TEXT_QUOTE_BYTES])
{
    buf[0] = '"';
    size_t used = 1 + text_escape(buf + 1, TEXT_QUOTE_BYTES - 2, in, strlen(in));
    buf[used] = '"';
    buf[used + 1] = 0;
    return buf;
}
