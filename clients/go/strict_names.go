// SPDX-License-Identifier: Apache-2.0

package mcomp

// This file enforces the setting strict_names on the names that a program passes. See docs/reference/names.md.

import (
	"context"
	"strconv"
	"strings"
)

const (
	aliasRefusal = `strict_names refuses this name, because it is the stored spelling of another: use the original name, or one without ".-", "_._" and "_..". ` +
		"If you mean the stored spelling, set Config.LenientNames"
	prefixRefusal = "strict_names reserves dict/, dict-N/, jobs/ and log/ for the regions of structures: begin the name differently"
	suffixRefusal = "strict_names reserves .dtype for the fields of arrays: end the name differently"
	offsetRefusal = "strict_names refuses this spelling of a lock's offset: use a decimal number without leading zeros. " +
		"If it is part of the name, add text after it"
	addressRefusal   = "strict_names refuses a number as the name of a lock: add a prefix, as in order:4096, or pass an address to LockAt"
	unalignedRefusal = "the offset of a lock must be a multiple of 8. If the number is part of the name, add text after it, or set strict_names in mcomp.cfg"
)

// refuseIfSetting returns InvalidArgument with this reason if strict_names has this value. It sends a request only if no node has been contacted yet.
func (g *Grid) refuseIfSetting(ctx context.Context, isStrict bool, op, reason string) error {
	if g.config.LenientNames {
		return nil
	}
	if g.strictNames.Load() == nil {
		ctx, cancel := g.withTimeout(ctx)
		defer cancel()
		if _, _, err := g.sendLookUp(ctx, &pbLookUp{Probe: true}, len(g.nodes)-1, g.anyNode()); err != nil {
			return err
		}
	}
	if *g.strictNames.Load() != isStrict {
		return nil
	}
	return failf(InvalidArgument, "%s", reason).of(op, nil, nil)
}

// acceptsAliases reports whether checkSpelling is known to accept all names.
func (g *Grid) acceptsAliases() bool {
	return g.config.LenientNames || g.lacksStrictNames()
}

// lacksStrictNames reports whether the grid is known not to have the setting.
func (g *Grid) lacksStrictNames() bool {
	isStrict := g.strictNames.Load()
	return isStrict != nil && !*isStrict
}

// checkLockAddress refuses an address as the name of a lock, or warns about one that looks like an id.
func (g *Grid) checkLockAddress(ctx context.Context, place string) error {
	err := g.refuseIfSetting(ctx, true, "lock", addressRefusal)
	if err == nil && !g.config.LenientNames && strings.Trim(place, "0123456789") == "" {
		g.warnOnce("the lock", "%s is an address in C and Go, but a name in Python, JavaScript and gRPC, so they do not exclude each other: "+
			"add a prefix, as in order:4096", place)
	}
	return err
}

// checkSpelling refuses a name that is the stored spelling of another, or warns about it.
func (g *Grid) checkSpelling(ctx context.Context, op, name string) error {
	if g.config.LenientNames || !isAlias(name) {
		return nil
	}
	err := g.refuseIfSetting(ctx, true, op, aliasRefusal)
	if err == nil {
		g.warnOnce("the name", "%s is the stored spelling of another name, and shares its data: set strict_names in mcomp.cfg to refuse such names, "+
			"or Config.LenientNames if you mean it", name)
	}
	return err
}

// givenRegion returns the name of the structure's first region, as the program has spelled it.
func (s *structure) givenRegion() string {
	return s.region[:strings.IndexByte(s.region, '/')+1] + s.name
}

// checkUnreserved checks the name of a lock or of a new region.
func (g *Grid) checkUnreserved(ctx context.Context, op, name string) error {
	err := g.checkSpelling(ctx, op, name)
	if err == nil && strings.Contains(name, "/") && namePrefix.MatchString(name) {
		return g.refuseIfSetting(ctx, true, op, prefixRefusal)
	}
	return err
}

func (g *Grid) checkNewRegionName(ctx context.Context, name string) error {
	err := g.checkUnreserved(ctx, "create region", name)
	if _, _, suffix := splitName(name); err == nil && suffix != "" {
		return g.refuseIfSetting(ctx, true, "create region", suffixRefusal)
	}
	return err
}

func (g *Grid) checkLockName(ctx context.Context, op, place string) (err error) {
	if offset, hasNumber := parseOffset(place); offset%wordBytes != 0 {
		err = g.refuseIfSetting(ctx, false, op, unalignedRefusal)
	} else if hasNumber {
		var text string
		if place, text, _ = strings.Cut(place, "+"); text != strconv.FormatUint(offset, 10) {
			err = g.refuseIfSetting(ctx, true, op, offsetRefusal)
		}
	}
	if err != nil {
		return err
	}
	return g.checkUnreserved(ctx, op, place)
}

// isNamedLock reports whether the region was created for the lock of its name.
func isNamedLock(info *RegionInfo) bool {
	return info.Length == lockBytes && info.Type == "" && (info.OneNode || info.Alignment == lockAlignment)
}

// acceptsLock reports whether a lock of the region's name, without an offset, may use its first word.
func (g *Grid) acceptsLock(info *RegionInfo) bool {
	if isStrict := g.strictNames.Load(); isStrict != nil && *isStrict {
		return isNamedLock(info)
	}
	return info.Length == lockBytes && info.Type == ""
}

// checkZeroOffset checks the place NAME+0. region is the one of that name, or nil.
func (g *Grid) checkZeroOffset(ctx context.Context, name string, region *regionEntry) error {
	if region != nil && !isNamedLock(&region.RegionInfo) {
		return nil
	}
	return g.refuseIfSetting(ctx, true, "lock", "strict_names refuses "+name+"+0, because it is the lock "+name+": omit +0, or add text after it")
}
