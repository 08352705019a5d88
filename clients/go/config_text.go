// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"fmt"
	"regexp"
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

func syntaxError(line int) error { return wrongAt(line, "invalid syntax, or text that is not UTF-8") }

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

// isLeftOut tells whether a value that may be on a later line is missing: next is the next setting or section.
func isLeftOut(next []token) bool {
	if next[0].kind == 'w' && (next[1].kind == '=' || next[1].kind == '{') {
		return true
	}
	return next[0].isSection() && next[1].isValue() && !next[1].isSection() && next[2].kind == '{'
}

var (
	blanks  = regexp.MustCompile(`^(?:[ \t\r\n\x{a0}]|#[^\n]*|//[^\n]*|/\*(?s:.*?)\*/)+`)
	word    = regexp.MustCompile(`^[A-Za-z0-9_.:/%\[\]~@-]+`)
	quoted  = regexp.MustCompile(`^(?:"(?:[^"\\]|\\["\\])*"|'(?:[^'\\]|\\['\\])*')`)
	escaped = regexp.MustCompile(`(?s)\\(.)`)
)

func isControl(r rune) bool { return unicode.IsControl(r) && r != '\t' }

// readTokens takes a text apart. Comments may be in any encoding.
func readTokens(text string) (tokens []token, err error) {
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
			found = quoted.FindString(text)
			if found == "" || strings.Contains(found, "${") || !utf8.ValidString(found) || strings.IndexFunc(found, isControl) >= 0 {
				return nil, syntaxError(line)
			}
			next = token{'"', escaped.ReplaceAllString(found[1:len(found)-1], "$1"), line}
		}
		tokens = append(tokens, next)
		text = text[len(found):]
	}
}

// readSettings checks the grammar of a whole file, and returns what is for clients.
func readSettings(text string) (settings []setting, err error) {
	tokens, err := readTokens(text)
	if err != nil {
		return nil, err
	}
	if len(tokens) == 0 {
		return nil, wrongAt(1, "the file is empty")
	}
	section, opened := "", 0 // the section's name and line
	secure := false          // there was a section security
	for tokens = append(tokens, make([]token, 4)...); tokens[0].kind != 0; {
		name, second, third := tokens[0], tokens[1], tokens[2]
		used := 1
		switch {
		case name.kind == '}' && opened > 0:
			section, opened = "", 0
		case name.kind != 'w', second.kind == '=' && third.line > second.line && isLeftOut(tokens[2:]):
			err = syntaxError(name.line)
		case second.kind == '=' && third.isValue():
			var ours bool
			if ours, err = isOurs(name, configKeys[strings.Split(section, " ")[0]]); ours {
				settings = append(settings, setting{strings.TrimSpace(section + " " + name.text), third.text, third.line})
			}
			used = 3
		case opened == 0 && (second.kind == '{' || second.isValue() && third.kind == '{'):
			title := second
			if used = 2; second.kind != '{' {
				used = 3
			}
			opened = tokens[used-1].line
			if section, err = openSection(name, title, opened); strings.Contains(section, "node ") || section == "security" && !secure {
				settings = append(settings, setting{section, "", opened})
			}
			secure = secure || section == "security"
		default:
			err = syntaxError(name.line)
		}
		if err != nil {
			return nil, err
		}
		tokens = tokens[used:]
	}
	if opened > 0 {
		return nil, syntaxError(opened)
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
