// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
)

// Creates and grows the regions of dictionaries, queues and logs.

const (
	partAlignment = 64 << 10 // alignment of a part's region
	partBytesMin  = 1 << 20  // minimum length in bytes
	partNameMax   = 55       // maximum name length of a sharded dictionary
)

func roundUpToBlocks(length uint64) uint64 {
	return (length + partAlignment - 1) / partAlignment * partAlignment
}

// checkNew validates the options of a new structure.
func (s *structure) checkNew() *Error {
	parts := int(s.dict.GetParts())
	switch {
	case s.size > 0 && s.size < partBytesMin:
		return failf(InvalidArgument, "%d bytes are too few for %s: use 1 MiB or more", s.size, s.name)
	case parts > len(s.grid.nodes):
		return failf(InvalidArgument, "%s cannot be on %d nodes: the grid has %d", s.name, parts, len(s.grid.nodes))
	case parts > 1 && len(s.storedName()) > partNameMax:
		return failf(InvalidArgument, "the name of a dictionary on several nodes has up to %d characters; a colon counts as two", partNameMax)
	}
	return nil
}

// mayStartSmall reports whether a new part can start small and grow by migration. Caches and logs never grow by themselves.
func (s *structure) mayStartSmall() bool { return s.size == 0 && s.log == nil && !s.dict.GetCache() }

// lengthOfPart returns the length of a new part, or 0 for the default.
func (s *structure) lengthOfPart() uint64 {
	parts := uint64(s.dict.GetParts())
	if parts <= 1 || s.size == 0 {
		return s.size
	}
	if length := roundUpToBlocks(s.size / parts); length > partBytesMin {
		return length
	}
	return partBytesMin
}

// A growthKey identifies a call of extend for shareWork.
type growthKey struct{ address, length, id uint64 }

// grow makes space in a full part, unless another call does so or has done so.
func (s *structure) grow(ctx context.Context, full *partRegion) error {
	s.cache.mu.Lock()
	isCurrent := hasPart(s.cache.parts, full)
	s.cache.mu.Unlock()
	if !isCurrent {
		return nil
	}
	key := growthKey{full.part.Address, full.part.Length, full.part.Id}
	return s.grid.shareWork(ctx, key, func(ctx context.Context) error { return s.extend(ctx, full) })
}

// extend extends the region of a full part by half, unless it has changed meanwhile.
func (s *structure) extend(ctx context.Context, full *partRegion) error {
	e := full.entry
	d, err := s.grid.search(ctx, e.Name)
	if err == nil && d.has(e) {
		_, reason := s.grid.growOrMigrate(ctx, e.Name, roundUpToBlocks(e.Length*3/2), true)
		if reason == nil {
			return nil
		}
		if d, err = s.grid.search(ctx, e.Name); err == nil && d.has(e) {
			var refused *Error
			if !errors.Is(reason, ResourceExhausted) || !errors.As(reason, &refused) {
				return reason
			}
			return failf(ResourceExhausted, "%s is full, and its region %s of %d bytes cannot grow: %s", s.name, e.Name, e.Length, refused.Text)
		}
	}
	if errors.Is(err, NotFound) {
		return nil
	}
	return err
}

// growOrMigrate extends a region. If it holds a structure and there is no space after it, it asks the region's node to migrate it. If once is set, any change
// that the node makes is enough, such as a split.
func (g *Grid) growOrMigrate(ctx context.Context, name string, length uint64, once bool) (*Region, error) {
	for {
		region, noSpace := g.growInPlace(ctx, name, length)
		if !errors.Is(noSpace, ResourceExhausted) {
			return region, noSpace
		}
		before, err := g.openRegion(ctx, name)
		if err == nil && before.Length < length {
			err = g.requestMigration(ctx, &before.entry, length)
		}
		if err == nil {
			region, err = g.openRegion(ctx, name)
		}
		if err != nil {
			return nil, err
		}
		changed := !bytes.Equal(region.entry.encode(), before.entry.encode())
		if region.Length >= length || (once && changed) {
			return region, nil
		}
		if !changed {
			return nil, noSpace
		}
	}
}

// requestMigration asks the node of a structure's region to give it this length. It returns nil if the caller should reread the directory, and also if the
// region holds no structure or the node does not migrate.
func (g *Grid) requestMigration(ctx context.Context, e *regionEntry, length uint64) error {
	isStructure, err := g.holdsStructure(ctx, e)
	if isStructure {
		_, err = g.sendOpen(ctx, e, 0, &pbOpenPart{MinBytes: length})
	}
	var refused *Error
	if errors.As(err, &refused) && refused.Status == FailedPrecondition { // the text has the reason and the remedy
		refused.Status = ResourceExhausted
	} else if isRegionGone(err) {
		return nil
	} else if errors.Is(err, PermissionDenied) { // rights by name follow a region that moves
		if d, problem := g.search(ctx, e.Name); problem == nil && !d.has(e) {
			return nil
		}
	}
	return err
}
