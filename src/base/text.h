/* SPDX-License-Identifier: Apache-2.0 */
/** Bytes from outside made fit for one line of text: log lines and error messages. */
#ifndef BASE_TEXT_H
#define BASE_TEXT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** Escape in[0 … in_bytes) into out, which holds room bytes including the final NUL (room ≥ 1). Quotes and backslashes get a backslash,
 *  control bytes and whatever is not UTF-8 become \n, \r, \t or \xNN, and invisible characters \uNNNN. What does not fit is left out and "..." put in its
 *  place; an escape or a character is never cut in two. Returns the bytes written, without the NUL. Any thread. */
size_t text_escape(char *out, size_t room, const char *in, size_t in_bytes);

/** Like text_escape(), for text that is not put into quotes: escapes only what is not UTF-8, and what text_is_unsafe() names. */
size_t text_show(char *out, size_t room, const char *in, size_t in_bytes);

/** Like text_show(), but also escapes invisible characters. For messages, where they may be the cause of the error. Returns out. */
const char *text_reveal(char *out, size_t room, const char *in);

#define TEXT_QUOTE_BYTES 96u

/** `"in"`, escaped, for an error message that quotes its input; longer input is cut. Returns buf. */
const char *text_quote(const char *in, char buf[TEXT_QUOTE_BYTES]);

/** Length of the character that begins at in (NUL-terminated or not, left ≥ 1 bytes left) if it is printable UTF-8, else 0. */
size_t text_char_bytes(const char *in, size_t left);

/** Decodes the character at `in`, where left ≥ 1 bytes remain. Returns its length, or 0 if it is not valid UTF-8. */
size_t text_decode(const char *in, size_t left, uint32_t *code);

/** Returns true for characters that control a terminal or change the layout of a line: C0, DEL, C1, line and paragraph separators, and bidirectional
 *  controls. */
bool text_is_unsafe(uint32_t code);

/** Returns the length of the character at `in`, or 0 if it is unsafe or not valid UTF-8. */
size_t text_safe_bytes(const char *in, size_t left);

/** Returns true for characters beyond ASCII that show as a blank or not at all: mainly Unicode's White_Space and Default_Ignorable_Code_Point. */
bool text_is_invisible(uint32_t code);

/** Bytes of a text that was cut after `bytes` bytes, without the beginning of a character that may have been left at its end. */
size_t text_whole(const char *text, size_t bytes);

/** Returns the length of the longest prefix that is valid UTF-8: `bytes` if the whole text is. NUL is a valid character. */
size_t text_utf8_prefix(const char *text, size_t bytes);

/** Put a question mark in place of each byte that is not UTF-8. */
void text_make_utf8(char *text, size_t bytes);

#endif
