/* SPDX-License-Identifier: Apache-2.0 */
#include "base/text.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define ELLIPSIS "..."
#define ELLIPSIS_BYTES (sizeof ELLIPSIS - 1)
#define ESCAPE_BYTES_MAX sizeof "\\U0010ffff"

enum escaping { ESCAPE_UNSAFE = 0, ESCAPE_INVISIBLE = 1 << 0, ESCAPE_QUOTES = 1 << 1 };

/** How many bytes a character has that begins with this one. */
static size_t bytes_after_lead(uint8_t lead)
{
    return lead >= 0xf0 ? 4 : lead >= 0xe0 ? 3 : lead >= 0xc0 ? 2 : 1;
}

size_t text_decode(const char *in, size_t left, uint32_t *code)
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
    size_t bytes = text_decode(in, left, &code);
    return code < 0x20 || (code >= 0x7f && code < 0xa0) ? 0 : bytes;
}

bool text_is_unsafe(uint32_t code)
{
    return code < 0x20 || (code >= 0x7f && code < 0xa0) || code == 0x61c || code == 0x200e || code == 0x200f || (code >= 0x2028 && code <= 0x202e) ||
           (code >= 0x2066 && code <= 0x2069);
}

size_t text_safe_bytes(const char *in, size_t left)
{
    uint32_t code;
    size_t bytes = text_decode(in, left, &code);
    return text_is_unsafe(code) ? 0 : bytes;
}

bool text_is_invisible(uint32_t code)
{
    static const uint32_t ranges[][2] = {{0xa0, 0xa0},     {0xad, 0xad},     {0x34f, 0x34f},   {0x61c, 0x61c},     {0x115f, 0x1160},   {0x1680, 0x1680},
                                         {0x17b4, 0x17b5}, {0x180b, 0x180f}, {0x2000, 0x200f}, {0x2028, 0x202f},   {0x205f, 0x206f},   {0x2800, 0x2800},
                                         {0x3000, 0x3000}, {0x3164, 0x3164}, {0xfe00, 0xfe0f}, {0xfeff, 0xfeff},   {0xffa0, 0xffa0},   {0xfff0, 0xfffb},
                                         {0x1bca0, 0x1bca3}, {0x1d173, 0x1d17a}, {0xe0000, 0xe0fff}};
    for (size_t i = 0; i < sizeof ranges / sizeof *ranges && code >= ranges[i][0]; i++) {
        if (code <= ranges[i][1])
            return true;
    }
    return false;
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
    if (bytes >= sizeof(uint64_t)) { /* Most text is ASCII. The last word may overlap the one before it. */
        uint64_t word, last;
        memcpy(&last, text + bytes - sizeof last, sizeof last);
        for (; at < bytes - sizeof word; at += sizeof word) {
            memcpy(&word, text + at, sizeof word);
            if (word & UINT64_C(0x8080808080808080))
                break;
        }
        if (at >= bytes - sizeof word && !(last & UINT64_C(0x8080808080808080)))
            return bytes;
    }
    while (at < bytes) {
        uint64_t word = UINT64_MAX;
        uint32_t code;
        if (bytes - at >= sizeof word)
            memcpy(&word, text + at, sizeof word);
        bool is_ascii = (word & UINT64_C(0x8080808080808080)) == 0;
        size_t step = is_ascii ? sizeof word : text_decode(text + at, bytes - at, &code);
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
        step = text_decode(text + at, bytes - at, &code);
        if (step)
            continue;
        text[at] = '?';
        step = 1;
    }
}

/** One character or byte of in, escaped into out. Returns bytes taken and sets *written. */
static size_t escape_one(char out[ESCAPE_BYTES_MAX], size_t *written, const char *in, size_t left, unsigned how)
{
    static const char hex[] = "0123456789abcdef";
    static const char plain[] = "\"\\\n\r\t", letter[] = "\"\\nrt";
    const char *special = *in ? strchr(plain, *in) : NULL;
    if (special && (how & ESCAPE_QUOTES || special >= plain + 2)) {
        out[0] = '\\';
        out[1] = letter[special - plain];
        *written = 2;
        return 1;
    }
    uint32_t code;
    size_t bytes = text_decode(in, left, &code);
    if (bytes > 0 && text_is_invisible(code) && (how & ESCAPE_INVISIBLE || text_is_unsafe(code))) {
        *written = (size_t)snprintf(out, ESCAPE_BYTES_MAX, code > 0xffff ? "\\U%08" PRIx32 : "\\u%04" PRIx32, code);
        return bytes;
    }
    if (bytes > 0 && !text_is_unsafe(code)) {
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

static size_t escape(char *out, size_t room, const char *in, size_t in_bytes, unsigned how)
{
    size_t used = 0, taken = 0;
    size_t cut = 0; /* the last place where "..." still fits */
    while (taken < in_bytes) {
        char piece[ESCAPE_BYTES_MAX];
        size_t written;
        size_t step = escape_one(piece, &written, in + taken, in_bytes - taken, how);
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
    return escape(out, room, in, in_bytes, ESCAPE_INVISIBLE | ESCAPE_QUOTES);
}

size_t text_show(char *out, size_t room, const char *in, size_t in_bytes)
{
    return escape(out, room, in, in_bytes, ESCAPE_UNSAFE);
}

const char *text_reveal(char *out, size_t room, const char *in)
{
    (void)escape(out, room, in, strlen(in), ESCAPE_INVISIBLE);
    return out;
}

const char *text_quote(const char *in, char buf[TEXT_QUOTE_BYTES])
{
    buf[0] = '"';
    size_t used = 1 + text_escape(buf + 1, TEXT_QUOTE_BYTES - 2, in, strlen(in));
    buf[used] = '"';
    buf[used + 1] = 0;
    return buf;
}
