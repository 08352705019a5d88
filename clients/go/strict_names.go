// SPDX-License-Identifier: Apache-2.0

package mcomp

// This file refuses names that can reach the data of another name, unless Config.LenientNames is set. See docs/reference/names.md.

import (
	"strconv"
	"strings"
)

const (
	aliasRefusal = `this name is the stored spelling of another: use the original name, or one without ".-", "_._" and "_..". ` +
		"If you mean the stored spelling, set Config.LenientNames"
	emptyRefusal = "all programs that use an empty name would share one dictionary, queue or log: give it a name. " +
		"To reach data that is stored without one, set Config.LenientNames"
	prefixRefusal  = "dict/, dict-N/, jobs/ and log/ are reserved for the regions of structures: begin the name differently"
	suffixRefusal  = ".dtype is reserved for the fields of arrays: end the name differently"
	offsetRefusal  = "a lock's offset must be a decimal number without leading zeros. If it is part of the name, add text after it"
	addressRefusal = "a number is not the name of a lock: add a prefix, as in order:4096, or pass an address to LockAt or WatchLockAt"
)

// refuseName returns InvalidArgument with this reason, or nil if the program has set Config.LenientNames.
func (g *Grid) refuseName(reason string) *Error {
	if g.config.LenientNames {
		return nil
	}
	return failf(InvalidArgument, "%s", reason)
}

// checkStructureName checks the name of a dictionary, queue or log, whose region has this prefix.
func (g *Grid) checkStructureName(prefix, name string) *Error {
	switch {
	case name == "":
		return g.refuseName(emptyRefusal)
	case strings.Contains(name, ".") && isAlias(prefix+name):
		return g.refuseName(aliasRefusal)
	}
	return nil
}

// checkUnreserved checks the name of a lock or of a new region.
func (g *Grid) checkUnreserved(name string) *Error {
	switch {
	case isAlias(name):
		return g.refuseName(aliasRefusal)
	case strings.Contains(name, "/") && namePrefix.MatchString(name):
		return g.refuseName(prefixRefusal)
	}
	return nil
}

func (g *Grid) checkNewRegionName(name string) *Error {
	if _, _, suffix := splitName(name); suffix != "" {
		return g.refuseName(suffixRefusal)
	}
	return g.checkUnreserved(name)
}

func (g *Grid) checkLockName(place string) *Error {
	if isAddress(place) {
		return g.refuseName(addressRefusal)
	}
	offset, hasNumber := parseOffset(place)
	if !hasNumber || offset%wordBytes != 0 {
		return g.checkUnreserved(place)
	}
	name, text, _ := strings.Cut(place, "+")
	if text != strconv.FormatUint(offset, 10) {
		return g.refuseName(offsetRefusal)
	}
	return g.checkUnreserved(name)
}

// isNamedLock reports whether the region was created for the lock of its name.
func isNamedLock(info *RegionInfo) bool {
	return info.Length == lockBytes && info.Type == "" && (info.OneNode || info.Alignment == lockAlignment)
}

// checkZeroOffset checks the place NAME+0. region is the one of that name, or nil.
func (g *Grid) checkZeroOffset(name string, region *regionEntry) *Error {
	if region != nil && !isNamedLock(&region.RegionInfo) {
		return nil
	}
	return g.refuseName(name + "+0 is the lock " + name + ": omit +0, or add text after it")
}
