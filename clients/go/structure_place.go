// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
	"hash/crc32"
)

// Creates and grows the regions of dictionaries, queues and logs.

const (
	partAlignment = 64 << 10  // alignment of a part's region and of its default length
	partBytesMin  = 1 << 20   // minimum length in bytes
	partBytesMax  = 256 << 20 // maximum default length in bytes
	partOfFree    = 16        // the default length is the node's free memory divided by this
	partGrowth    = 4         // if its node does not migrate, leave space for a part to grow by this factor
	partNameMax   = 55        // maximum name length of a sharded dictionary

	partHeaderBytes  = 4096
	partSlotsMin     = 8192
	partBytesPerSlot = 1024 // a part's table has one slot for this many bytes of its length
	dictSlotBytes    = 4
	queueSlotBytes   = 12
)

func roundUpToBlocks(length uint64) uint64 {
	return (length + partAlignment - 1) / partAlignment * partAlignment
}

// checkStructureSupport checks that the node supports structures, to avoid creating a useless region. A node that does rejects the empty probe with
// InvalidArgument.
func (n *node) checkStructureSupport(ctx context.Context) error {
	ctx, cancel := n.grid.withTimeout(ctx)
	defer cancel()
	_, fail := n.ask(ctx, &pbRequest{Op: &pbRequest_OpenPart{OpenPart: new(pbOpenPart)}}, func(*pbResponse) bool { return true })
	switch {
	case fail == nil || fail.Status == InvalidArgument:
		return nil
	case fail.Status == Unimplemented:
		return n.oldServerError()
	}
	return fail.of("open_part", nil, nil)
}

func (n *node) oldServerError() error {
	return n.failf(Unimplemented, nil, "its server is of an earlier release, which has no dictionaries, queues and logs: upgrade it").of("open_part", nil, nil)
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

// create creates the region of a part, or opens it if another client created it first. It also returns the value for OpenPart.expected_bytes. The node is
// chosen from the name and the part number, to spread structures evenly; if it is full, the next node is tried. It returns errMoved if the first part, which is
// nil for number 0, has changed.
func (s *structure) create(ctx context.Context, number int, first *regionEntry) (region *Region, expected uint64, err error) {
	if fail := s.checkNew(); fail != nil {
		return nil, 0, fail.of("create region", nil, nil)
	}
	g, name, initial := s.grid, partName(s.region, number), len(s.grid.nodes)
	if region, expected, err = s.requestPart(ctx, name, first); !errors.Is(err, errNoRegionService) {
		return region, expected, err
	}
	start := int(crc32.ChecksumIEEE([]byte(s.storedName()))%uint32(initial)) + number
	for attempt := 0; attempt < g.TotalNodes(); attempt++ {
		node := attempt
		if attempt < initial { // added nodes come last, since older clients cannot use them
			node = (start + attempt) % initial
		}
		region, expected, err = s.createOnNode(ctx, name, g.node(node), first)
		if errors.Is(err, AlreadyExists) {
			region, err = g.openRegion(ctx, name)
			return region, 0, err
		}
		if !errors.Is(err, ResourceExhausted) {
			break
		}
		if attempt == g.TotalNodes()-1 {
			if problem := g.RefreshNodes(ctx); problem != nil {
				return nil, 0, problem
			}
		}
	}
	return region, expected, err
}

func (s *structure) createOnNode(ctx context.Context, name string, n *node, first *regionEntry) (region *Region, expected uint64, err error) {
	d, err := s.grid.ensureDirectory(ctx)
	if err == nil {
		err = n.checkStructureSupport(ctx)
	}
	if err != nil {
		return nil, 0, err
	}
	length, alignment := s.lengthOfPart(d.freeBytes(n.number)), uint64(partAlignment)
	if s.mayStartSmall() && n.migrates.Load() {
		length, expected = s.smallLength(length), length
	}
	for s.size == 0 && expected == 0 && alignment < partGrowth*length { // all clients use the same alignment, which leaves each part space to grow
		alignment *= 2
	}
	for ; ; alignment = partAlignment {
		spec := &NewRegion{Name: name, Length: length, Alignment: alignment, OnNode: true, Node: n.number}
		e, fail := s.grid.newEntry(spec)
		if fail != nil {
			return nil, 0, fail.of("create region", nil, nil)
		}
		if region, err = s.grid.createRegion(ctx, spec, e, first); alignment == partAlignment || !errors.Is(err, ResourceExhausted) {
			return region, expected, err
		}
	}
}

// mayStartSmall reports whether a new part can start small and grow by migration. Caches and logs never grow by themselves.
func (s *structure) mayStartSmall() bool { return s.size == 0 && s.log == nil && !s.dict.GetCache() }

// lengthOfPart returns the length of a new part on a node with `free` unused bytes.
func (s *structure) lengthOfPart(free uint64) uint64 {
	parts := uint64(s.dict.GetParts())
	if parts <= 1 && s.size > 0 {
		return s.size
	}
	length := free / partOfFree / partAlignment * partAlignment
	if length > partBytesMax {
		length = partBytesMax
	}
	if s.size > 0 {
		length = roundUpToBlocks(s.size / parts)
	}
	if length < partBytesMin {
		length = partBytesMin
	}
	return length
}

// smallLength returns the length of a part that starts small: 1 MiB of blocks, and the slot table of a part of the expected length.
func (s *structure) smallLength(expected uint64) uint64 {
	slots, slotBytes := uint64(partSlotsMin), uint64(dictSlotBytes)
	for slots < expected/partBytesPerSlot {
		slots *= 2
	}
	if s.jobs != nil {
		slotBytes = queueSlotBytes
	}
	return roundUpToBlocks(partHeaderBytes+slots*slotBytes) + partBytesMin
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
