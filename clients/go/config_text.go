// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// What clients read from mcomp.cfg, outside of sections and in them. Everything else is the servers', and is ignored.
var configKeys = map[string][]string{
	"":           {"grid", "segment_size", "nodes"},
	"node":       nodeKeys,
	"added_node": nodeKeys,
	"server":     {"max_message"},
	"security":   {"ca", "revoked"},
}

// The keys of a node's section, in the order of NodeConfig's fields.
var nodeKeys = []string{"address", "snapshot_address", "second_address", "second_snapshot_address"}

// All sections of mcomp.cfg.
var sectionNames = []string{"node", "added_node", "server", "snapshot", "oplog", "security", "user"}

// A setting is a key with its value, or the section of a node as such. Names are like "grid", "server max_message", "node 0", "node 0 address".
// The sections node and security are settings themselves, without a value.
type setting struct {
	name, value string
	line        int
}

// A mistake is the first thing that is wrong with a file.
type mistake struct {
	line int
	text string
}

func (m *mistake) Error() string { return m.text }

func wrongAt(line int, format string, args ...any) error {
	return &mistake{line, fmt.Sprintf(format, args...)}
}

// A token is a word, a string, or one of the marks = { }. At the end there are tokens without a kind.
type token struct {
	kind byte // 'w', '"', or the mark
	text string
	line int
}

func (t token) isValue() bool { return t.kind == 'w' || t.kind == '"' }

func (t token) isSection() bool {
	for _, name := range sectionNames {
		if t.kind == 'w' && t.text == name {
			return true
		}
	}
	return false
}

// isLeftOut tells whether a value that may be on a later line is missing: next is the next setting or section, or the end of this one.
func isLeftOut(next []token) bool {
	if !next[0].isValue() {
		return next[0].kind != 0
	}
	if next[0].kind == 'w' && (next[1].kind == '=' || next[1].kind == '{') {
		return true
	}
	return next[0].isSection() && next[1].isValue() && !next[1].isSection() && next[2].kind == '{'
}

var (
	blanks  = regexp.MustCompile(`^(?:[ \t\r\n\x{a0}]|#[^\n]*|//[^\n]*|/\*(?s:.*?)\*/)+`)
	word    = regexp.MustCompile(`^[A-Za-z0-9_.:/%\[\]~@-]+`)
	quoted  = regexp.MustCompile(`^(?:"(?:[^"\\\r\n]|\\[^\r\n])*"|'(?:[^'\\\r\n]|\\[^\r\n])*')`)
	escaped = regexp.MustCompile(`(?s)\\(.)`)
)

func isControl(r rune) bool { return unicode.IsControl(r) && r != '\t' }

// isInvisible reports whether a character beyond ASCII shows as a blank or not at all.
func isInvisible(r rune) bool {
	return r > unicode.MaxASCII && (r == 0x2800 || unicode.In(r, unicode.Z, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point))
}

// reveal escapes invisible characters, so that a message does not quote a value that looks right.
func reveal(text string) string {
	var shown strings.Builder
	for _, r := range text {
		if isInvisible(r) {
			shown.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		} else {
			shown.WriteRune(r)
		}
	}
	return shown.String()
}

// readTokens takes a text apart. Comments may be in any encoding.
func readTokens(text string) (tokens []token, err error) {
	if strings.HasPrefix(text, "\xff\xfe") || strings.HasPrefix(text, "\xfe\xff") {
		return nil, wrongAt(1, "the file is in UTF-16: save it as UTF-8 (in Notepad: Save As, Encoding: UTF-8)")
	}
	text = strings.TrimPrefix(text, "\ufeff")
	for line := 1; ; {
		skip := blanks.FindString(text)
		line += strings.Count(skip, "\n")
		if text = text[len(skip):]; text == "" {
			return tokens, nil
		}
		found := word.FindString(text)
		if comment := strings.Index(found, "/*"); comment >= 0 {
			found = found[:comment]
		} else if strings.HasSuffix(found, "/") && strings.HasPrefix(text[len(found):], "*") {
			found = found[:len(found)-1]
		}
		next := token{'w', found, line}
		if found == "" && strings.IndexByte("={}", text[0]) >= 0 {
			found = text[:1]
			next = token{text[0], found, line}
		} else if found == "" {
			if found = quoted.FindString(text); found == "" {
				return nil, wrongAt(line, "%s", explain(text))
			}
			value, wrong := unquote(found)
			if wrong != "" {
				return nil, wrongAt(line, "%s", wrong)
			}
			next = token{'"', value, line}
		}
		tokens = append(tokens, next)
		text = text[len(found):]
	}
}

// unquote returns what a string means, or what is wrong with it.
func unquote(text string) (value, wrong string) {
	inside := text[1 : len(text)-1]
	for _, escape := range escaped.FindAllStringSubmatch(inside, -1) {
		if escape[1] != `\` && escape[1] != text[:1] {
			return "", `unknown escape in a string: write \\ for a backslash, and a backslash before the quote that is to stand in it`
		}
	}
	if strings.Contains(inside, "${") {
		return "", "variables like ${NAME} are not replaced: write the value itself, so that the file means the same on each machine"
	}
	if !utf8.ValidString(inside) || strings.IndexFunc(inside, isControl) >= 0 {
		return "", "a string holds a byte that is not text: write plain UTF-8 text"
	}
	return escaped.ReplaceAllString(inside, "$1"), ""
}

// explain says what is wrong with a text that no token begins with.
func explain(text string) string {
	first, size := utf8.DecodeRuneInString(text)
	switch {
	case strings.HasPrefix(text, "/*"):
		return "the comment that begins here is not closed: put */ at its end"
	case first == '"' || first == '\'':
		return "string not closed: put a quote at its end, on the same line"
	case first == 0:
		return `byte \x00 is not text: if the file is in UTF-16, save it as UTF-8`
	case first == utf8.RuneError && size == 1 || isControl(first):
		return fmt.Sprintf(`byte \x%02x is not text: mcomp.cfg is plain UTF-8 text`, text[0])
	case !unicode.IsPrint(first) || isInvisible(first):
		return fmt.Sprintf("unexpected character %U, which cannot be seen: remove it, or type a space in its place", first)
	case strings.ContainsRune("\u2018\u2019\u201a\u201b\u201c\u201d\u201e\u201f\u00ab\u00bb`", first):
		return fmt.Sprintf(`unexpected character %c: write plain quotes, as in "64MiB"`, first)
	}
	return fmt.Sprintf("unexpected character %c: write KEY = VALUE or NAME { ... }, and a value with other characters in quotes", first)
}

// readSettings checks the grammar of a whole file, and returns what is for clients.
func readSettings(text string) (settings []setting, err error) {
	tokens, err := readTokens(text)
	if err != nil {
		return nil, err
	}
	if len(tokens) == 0 {
		return nil, wrongAt(1, "the file is empty: it needs grid, segment_size, nodes and a section node I { address = \"HOST:PORT\" } for each node")
	}
	section, opened := "", 0 // the section's name and line
	secure := false          // there was a section security
	for tokens = append(tokens, make([]token, 4)...); tokens[0].kind != 0; {
		name, second, third := tokens[0], tokens[1], tokens[2]
		used := 1
		switch {
		case name.kind == '}' && opened > 0:
			section, opened = "", 0
		case name.kind == '}':
			err = wrongAt(name.line, "} closes nothing: remove it, or write the NAME { that it belongs to")
		case name.kind == '"':
			err = wrongAt(name.line, `a string may only follow "=": write keys and section names without quotes, and one value for each key`)
		case name.kind != 'w':
			err = wrongAt(name.line, "unexpected %s: write KEY = VALUE, or NAME { ... }", name.text)
		case second.kind == '=' && third.line > second.line && isLeftOut(tokens[2:]):
			err = wrongAt(name.line, "%s has no value: write %s = VALUE", name.text, name.text)
		case second.kind == '=' && third.isValue():
			var ours bool
			if ours, err = isOurs(name, configKeys[strings.Split(section, " ")[0]]); ours {
				settings = append(settings, setting{strings.TrimSpace(section + " " + name.text), third.text, third.line})
			}
			used = 3
		case second.kind == '=' && third.kind != 0:
			err = wrongAt(third.line, "unexpected %s: write %s = VALUE", third.text, name.text)
		case second.kind == '{' || second.isValue() && third.kind == '{':
			title := second
			if used = 2; second.kind != '{' {
				used = 3
			}
			line := tokens[used-1].line
			if opened > 0 {
				return nil, wrongAt(line, "a section begins inside the one of line %d: close that with } first (sections do not nest)", opened)
			}
			opened = line
			if section, err = openSection(name, title, line); strings.Contains(section, "node ") || section == "security" && !secure {
				settings = append(settings, setting{section, "", line})
			}
			secure = secure || section == "security"
		case second.kind == 0 || second.kind == '=':
			err = wrongAt(name.line, "the file ends in the middle of a setting: write %s = VALUE", name.text)
		default:
			err = wrongAt(name.line, "%s needs a value: write %s = VALUE, or NAME { ... }; a value with spaces needs quotes", name.text, strings.Trim(name.text, "[]:"))
		}
		if err != nil {
			return nil, err
		}
		tokens = tokens[used:]
	}
	if opened > 0 {
		return nil, wrongAt(opened, "the section that begins here is not closed: put } at its end")
	}
	return settings, nil
}

// isOurs tells whether a name is one of those known. What is not is the servers', unless it is ours but for the case of letters.
func isOurs(name token, known []string) (bool, error) {
	for _, one := range known {
		if name.text == one {
			return true, nil
		}
		if strings.EqualFold(name.text, one) {
			return false, wrongAt(name.line, "unknown name %q: did you mean %s?", name.text, one)
		}
	}
	return false, nil
}

// openSection returns the section's name for settings, "?" for what only servers read.
func openSection(name, title token, line int) (section string, err error) {
	ours, err := isOurs(name, []string{"node", "added_node", "server", "security"})
	if !ours || err != nil {
		return "?", err
	}
	if name.text != "node" && name.text != "added_node" {
		return name.text, nil
	}
	number, err := parseCount(title.text)
	if !title.isValue() || err != nil || number >= nodesMax {
		return "?", wrongAt(line, "%q is not a node's number: write node I with I from 0 to N-1 (at most %d), as in node 0 { ... }", title.text, nodesMax-1)
	}
	return fmt.Sprintf("%s %d", name.text, number), nil
}
