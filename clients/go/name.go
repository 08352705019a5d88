// SPDX-License-Identifier: Apache-2.0

package mcomp

// This file converts between the names that users write and their stored spelling, as docs/reference/names.md specifies.

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"regexp"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

const (
	nameBytesMax   = 255
	plainNameMax   = 64
	nameStemMax    = 28
	recentNamesMax = 1024
	labelAt        = 768 // where a structure with a hashed name keeps the full one
	labelBytes     = 256
	fieldsSuffix   = ".dtype"
	prefixPattern  = `(?:dict|jobs|log|dict-[0-9]{1,3})/`
	hashPattern    = `[\w./:-]{1,28}_\.[_.]_[w-z0-9_-][\w-]{22}`
)

var (
	namePrefix    = regexp.MustCompile(`^` + prefixPattern)
	nameStem      = regexp.MustCompile(`^[\w./:-]*`)
	encodedBody   = regexp.MustCompile(`^(?:(.+)_\._|Z(.*)_\.\.)([\w-]*)$`)
	hashedBody    = regexp.MustCompile(`^(?:[A-Za-z].{0,27}_\._|Z.{0,27}_\.\.)_[w-z0-9_-][\w-]{22}$`)
	labelledName  = regexp.MustCompile(`^` + prefixPattern + hashPattern + `$`)
	hashOrCommand = regexp.MustCompile(`'mcomp [^']*|(?:` + prefixPattern + `)?` + hashPattern)
	phoneNumber   = regexp.MustCompile(`:\+[0-9]{10}`)
)

// recentNames holds recently hashed names by their stored spelling, for error messages.
var recentNames struct {
	sync.Mutex
	full map[string]string
}

// escapeColons replaces each colon with ".-", because a stored name has no colons.
func escapeColons(name string) string { return strings.ReplaceAll(name, ":", ".-") }

// isPlainName reports whether the directory holds this name without encoding it.
func isPlainName(name string) bool {
	for i, c := range []byte(name) {
		isLetter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
		if !isLetter && (i == 0 || (c < '-' || c > ':') && c != '_') { // the range is "-./", the digits and ':'
			return false
		}
	}
	return name != "" && len(name)+strings.Count(name, ":") <= plainNameMax
}

func splitName(name string) (prefix, body, suffix string) {
	prefix = namePrefix.FindString(name)
	if prefix == "" && name != fieldsSuffix && strings.HasSuffix(name, fieldsSuffix) {
		suffix = fieldsSuffix
	}
	return prefix, name[len(prefix) : len(name)-len(suffix)], suffix
}

// isRegionName reports whether a region or lock may have this name.
func isRegionName(name string) bool {
	_, body, _ := splitName(name)
	return name != "" && len(body) <= nameBytesMax && utf8.ValidString(name) && strings.IndexFunc(name, unicode.IsControl) < 0
}

func checkRegionName(name string) *Error {
	if isRegionName(name) {
		return nil
	}
	return failf(InvalidArgument, "%q is not a name for a region: use 1 to %d bytes of UTF-8 text without control characters", name, nameBytesMax)
}

// encodeName returns the spelling that requests use. Plain and invalid names stay as they are.
func encodeName(name string) string {
	if isPlainName(name) || !isRegionName(name) {
		return name
	}
	prefix, body, suffix := splitName(name)
	stem, _, _ := strings.Cut(nameStem.FindString(body), ".-")
	marker, tail := "_._", body[len(stem):]
	if !isPlainName(body[:1]) {
		stem, marker = "Z"+stem, "_.."
	}
	encoded := stem + marker + base64.RawURLEncoding.EncodeToString([]byte(tail))
	if len(escapeColons(encoded)) > partNameMax {
		for len(stem)+strings.Count(stem, ":") > nameStemMax {
			stem = stem[:len(stem)-1]
		}
		hash := sha256.Sum256([]byte(body))
		encoded = stem + marker + base64.RawURLEncoding.EncodeToString(append([]byte{0xff}, hash[:17]...))
		recentNames.Lock()
		defer recentNames.Unlock()
		if recentNames.full == nil || len(recentNames.full) >= recentNamesMax {
			recentNames.full = map[string]string{}
		}
		recentNames.full[encoded] = body
	}
	return prefix + encoded + suffix
}

// parseOffset returns the number in NAME+NUMBER. Only a plain name can have one, and a phone number is none.
func parseOffset(place string) (offset uint64, found bool) {
	if name, text, hasPlus := strings.Cut(place, "+"); hasPlus && isPlainName(name) {
		if offset, err := parseSize(text); err == nil && !phoneNumber.MatchString(place) {
			return offset, true
		}
	}
	return 0, false
}

// isAddress reports whether the place of a lock is a number.
func isAddress(place string) bool {
	if place == "" || isPlainName(place[:1]) {
		return false
	}
	_, err := parseSize(place)
	return err == nil
}

// encodeLockName is like encodeName, but leaves an address, or a plain name with an offset, as it is.
func encodeLockName(place string) string {
	if offset, found := parseOffset(place); found && offset%wordBytes == 0 || isAddress(place) {
		return place
	}
	return encodeName(place)
}

// isAlias reports whether the name is the stored spelling of another, or has the form of a hashed one.
func isAlias(name string) bool {
	if !strings.Contains(name, "_.") && !strings.Contains(name, ".-") || !isPlainName(name) {
		return false
	}
	_, body, _ := splitName(name)
	return shownName(name) != name || hashedBody.MatchString(body)
}

// storedName returns a name as the directory stores it.
func storedName(name string) string { return escapeColons(encodeName(name)) }

// shownName returns a name in any spelling as the user wrote it, unless it is hashed. This package keeps and compares region names in this spelling.
func shownName(name string) string {
	if name = encodeName(name); !isPlainName(name) {
		return name
	}
	if name = strings.ReplaceAll(name, ".-", ":"); !strings.Contains(name, "_.") {
		return name
	}
	prefix, body, suffix := splitName(name)
	if match := encodedBody.FindStringSubmatch(body); match != nil {
		tail, err := base64.RawURLEncoding.DecodeString(match[3])
		if decoded := prefix + match[1] + match[2] + string(tail) + suffix; err == nil && encodeName(decoded) == name {
			return decoded
		}
	}
	return name
}

// storedName returns the structure's name as the directory stores it, without the prefix.
func (s *structure) storedName() string {
	_, body, _ := splitName(storedName(s.region))
	return body
}

// label returns the value for OpenPart.full_name.
func (s *structure) label() string {
	if labelledName.MatchString(s.region) && escapeColons(s.name) != s.storedName() {
		return s.name
	}
	return ""
}

// withFullNames completes a listing. It lists again if a structure has moved before its label was read.
func (g *Grid) withFullNames(ctx context.Context, all []RegionInfo) []RegionInfo {
	const attempts = 4
	for attempt := 1; ; attempt++ {
		unnamed := g.readFullNames(ctx, all)
		if len(unnamed) == 0 || attempt == attempts {
			return all
		}
		current, err := g.listRegions(ctx)
		for i := range current {
			if unnamed[current[i].Name] == current[i].Address {
				delete(unnamed, current[i].Name)
			}
		}
		if err != nil || len(unnamed) == 0 {
			return all
		}
		all = current
	}
}

// readFullNames replaces the hashed names of structures with the full ones, as far as those can be read. It returns the
// addresses of the others by name.
func (g *Grid) readFullNames(ctx context.Context, all []RegionInfo) map[string]uint64 {
	unnamed := map[string]uint64{}
	var hashed []*RegionInfo
	var reads []Item
	for i := range all {
		if labelledName.MatchString(all[i].Name) && all[i].Length >= labelAt+labelBytes {
			hashed, reads = append(hashed, &all[i]), append(reads, Read(all[i].Address+labelAt, make([]byte, labelBytes)))
		}
	}
	if len(reads) > 0 {
		_ = g.Multi(ctx, reads...) // after an error, the labels from other nodes still count
	}
	for i, info := range hashed {
		if full := namePrefix.FindString(info.Name) + strings.TrimRight(string(reads[i].data), "\x00"); encodeName(full) == info.Name {
			info.Name = full
		} else {
			unnamed[info.Name] = info.Address
		}
	}
	return unnamed
}

// showNames replaces recently hashed names in a message with the full ones, except in suggested commands.
func showNames(message string) string {
	recentNames.Lock()
	defer recentNames.Unlock()
	if recentNames.full == nil {
		return message
	}
	return hashOrCommand.ReplaceAllStringFunc(message, func(word string) string {
		if prefix, body, _ := splitName(word); recentNames.full[body] != "" {
			return prefix + recentNames.full[body]
		}
		return word
	})
}
