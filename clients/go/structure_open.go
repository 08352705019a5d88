// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"slices"
)

// Opens the parts of a structure, and creates those that are missing. docs/reference/protocol.md has the rules.

// errMoved reports that a region was dropped, resized, moved or split since it was looked up.
var errMoved = errors.New("the region is another one now")

type readKey struct{}

// markRead returns the context for opening a structure in order to read it or to wait for it. Creating it then displaces no worker's queues.
func markRead(ctx context.Context) context.Context { return context.WithValue(ctx, readKey{}, true) }

func isRead(ctx context.Context) bool { return ctx.Value(readKey{}) != nil }

// isMissing reports whether a call has failed because its structure does not exist, and there is no space to create it. For a read, it is then empty.
func isMissing(err error) bool {
	fail, is := err.(*Error)
	return is && fail.missing
}

// inspect returns the structure's state, with its contents counted.
func (s *structure) inspect(ctx context.Context) (*pbOpenPartResult, error) {
	found, err := s.open(markRead(ctx), true)
	if isMissing(err) {
		return &pbOpenPartResult{Log: &pbLogState{First: 1, Next: 1}}, nil
	}
	return found, err
}

// An opener is one attempt to open a structure. Its methods return errMoved if it must start over.
type opener struct {
	*structure
	count         bool     // ask the nodes to count the entries
	suspects      []uint32 // hashes whose parts must be opened in any case, since they may be missing
	directory     *directory
	first         *regionEntry
	expectedBytes map[string]uint64 // OpenPart.expected_bytes for the regions that this attempt has created
}

// open opens the structure, creating it if necessary. If count is set, the result includes the number of entries.
func (s *structure) open(ctx context.Context, count bool) (*pbOpenPartResult, error) {
	retry := s.grid.newRetrier("open_part")
	defer retry.close()
	for {
		o := &opener{structure: s, count: count, expectedBytes: map[string]uint64{}}
		s.cache.mu.Lock()
		for hash := range s.cache.suspects {
			o.suspects = append(o.suspects, hash)
		}
		s.cache.mu.Unlock()
		all, found, err := o.openAll(ctx)
		if err == nil {
			err = s.checkAttempts(found)
		}
		if err == nil {
			s.warnOfIgnoredOptions(all)
			s.shareLayout(all)
			s.cache.mu.Lock()
			defer s.cache.mu.Unlock()
			s.cache.parts = all
			for _, hash := range o.suspects {
				delete(s.cache.suspects, hash)
			}
			return found, nil
		}
		if !errors.Is(err, errMoved) {
			return nil, err
		}
		if ctx, err = retry.next(ctx, 0, structureKeptMoving); err != nil {
			return nil, err
		}
	}
}

func (o *opener) openAll(ctx context.Context) (all []*partRegion, found *pbOpenPartResult, err error) {
	if o.invalid != nil {
		return nil, nil, o.invalid.of("open_part", nil, nil)
	}
	if o.directory, err = o.grid.search(ctx, o.region, o.grid.anyNode()...); errors.Is(err, NotFound) { // the grid has no regions yet
		o.directory, err = new(directory), nil
	}
	if err == nil {
		o.first, err = o.findRegion(ctx, 0)
	}
	if err != nil {
		return nil, nil, err
	}
	if o.first.hashes.isSet() {
		return o.openSplit(ctx)
	}
	return o.openUnsplit(ctx)
}

// unsplitParts returns the parts in order, up to a gap or one that an earlier dictionary may have left.
func (o *opener) unsplitParts() []*regionEntry {
	parts := []*regionEntry{o.first}
	for o.dict != nil {
		e := o.directory.lookUp(partName(o.region, len(parts)))
		if e == nil || e.partOf() == "" || e.hashes.isSet() || e.ID < o.first.ID {
			break
		}
		parts = append(parts, e)
	}
	return parts
}

// openAny is like openFirst, but uses another part if that node is down. Only the first has the number of parts, so that needs a directory with as many as
// there can be.
func (o *opener) openAny(ctx context.Context, known []*regionEntry) (found *pbOpenPartResult, err error) {
	e := o.first
	if len(known) >= len(o.grid.nodes) && !o.mustOpen(equalRange(0, len(known))) {
		e, err = o.grid.findServingPart(ctx, known)
	}
	if err == nil && e != o.first {
		found, err = o.send(ctx, e, 0, nil)
	}
	if err != nil {
		return nil, err
	}
	if found.GetDict().GetOptions() == nil {
		return o.openFirst(ctx)
	}
	found.Dict.Options.Parts = uint32(len(known))
	return found, o.checkKind(found)
}

// openUnsplit opens as few parts as possible, since their nodes may be down. All have the same id.
func (o *opener) openUnsplit(ctx context.Context) ([]*partRegion, *pbOpenPartResult, error) {
	known := o.unsplitParts()
	found, err := o.openAny(ctx, known)
	if err != nil {
		return nil, nil, err
	}
	parts := int(found.GetDict().GetOptions().GetParts())
	if parts == 0 {
		parts = 1
	}
	all := []*partRegion{newPartRegion(o.first, found.Id, equalRange(0, parts))}
	for number := 1; number < parts; number++ {
		var later *pbOpenPartResult
		e, err := o.findRegion(ctx, number)
		if err == nil && (len(known) < parts || o.mustOpen(equalRange(number, parts))) {
			if later, err = o.send(ctx, e, found.Id, nil); err == nil && later == nil {
				later, err = o.createLater(ctx, e, found)
			}
		}
		if err != nil {
			return nil, nil, err
		}
		found.Dict.Entries += later.GetDict().GetEntries()
		all = append(all, newPartRegion(e, found.Id, equalRange(number, parts)))
	}
	return all, found, nil
}

// openSplit opens as few parts of a split dictionary as possible. The ids of all parts can be computed from any one.
func (o *opener) openSplit(ctx context.Context) (all []*partRegion, total *pbOpenPartResult, err error) {
	entries, fail := o.directory.splitParts(o.region)
	if fail != nil {
		return nil, nil, fail.of("open_part", nil, nil)
	}
	var serving *regionEntry
	if !o.mustOpen(allHashes) {
		if serving, err = o.grid.findServingPart(ctx, entries); err != nil {
			return nil, nil, err
		}
	}
	ids, seed := map[*regionEntry]uint64{}, uint64(0)
	for _, e := range entries {
		if e != serving && !o.mustOpen(e.hashes) {
			continue
		}
		found, err := o.openSplitPart(ctx, e)
		if err != nil {
			return nil, nil, err
		}
		if ids[e], seed = found.Id, e.hashes.toggleID(found.Id); total == nil {
			total = found
		} else {
			total.Dict.Entries += found.Dict.Entries
		}
	}
	for _, e := range entries {
		id, opened := ids[e]
		if !opened {
			id = e.hashes.toggleID(seed)
		}
		all = append(all, newPartRegion(e, id, e.hashes))
	}
	return all, total, nil
}

func (o *opener) mustOpen(hashes hashRange) bool {
	return o.count || slices.ContainsFunc(o.suspects, hashes.contains)
}

func (o *opener) openSplitPart(ctx context.Context, e *regionEntry) (*pbOpenPartResult, error) {
	if e == o.first {
		return o.openFirst(ctx)
	}
	found, err := o.send(ctx, e, 0, nil)
	if err != nil {
		return nil, err
	}
	if found != nil {
		return found, o.checkKind(found)
	}
	if found, err = o.openFirst(ctx); err != nil {
		return nil, err
	}
	return o.createLater(ctx, e, found)
}

// findRegion returns the entry of a part, creating the region if there is none. A later part has none until the dictionary's creator finishes.
func (o *opener) findRegion(ctx context.Context, number int) (*regionEntry, error) {
	name := partName(o.region, number)
	e := o.directory.lookUp(name)
	if e == nil {
		region, expected, err := o.create(ctx, number, o.first)
		if errors.Is(err, NotFound) || (err == nil && region.entry.hashes.isSet()) { // another client created the region, and it has already changed
			err = errMoved
		}
		var fail *Error
		if errors.As(err, &fail) && fail.Status == ResourceExhausted {
			fail.missing = number == 0 && (o.size == 0 || o.dict.GetParts() <= 1)
			if number > 0 { // part 0 stays, since another client may complete and use the dictionary
				fail.Text += "; the dictionary is incomplete: make room, or drop the region " + o.region
			}
		}
		if err != nil {
			return nil, err
		}
		e, o.expectedBytes[name] = &region.entry, expected
	}
	if k := o.grid.config.SegmentSize; e.Address/k != (e.end()-1)/k {
		return nil, failf(FailedPrecondition, "the region %s extends to a second node, and it has to be on one: save the region to a file, drop it, "+
			"create it again with --node, and load the file", name).of("open_part", nil, nil)
	}
	return e, nil
}

// openFirst opens or creates the part in the structure's first region.
func (o *opener) openFirst(ctx context.Context) (*pbOpenPartResult, error) {
	found, err := o.send(ctx, o.first, 0, nil)
	if err == nil && found == nil {
		id, create := uint64(0), &pbOpenPart{Jobs: o.jobs, Log: o.log}
		if o.dict != nil {
			id, create.Dict, err = o.planFirst(ctx)
		}
		if err == nil {
			found, err = o.send(ctx, o.first, id, create)
		}
	}
	if err != nil {
		return nil, err
	}
	return found, o.checkKind(found)
}

// planFirst returns the id and options for creating a dictionary's missing first part. If its node lost its memory, the other parts still belong to the
// dictionary, so it inherits their seed and count.
func (o *opener) planFirst(ctx context.Context) (id uint64, options *pbDictOptions, err error) {
	d, err := o.grid.search(ctx, o.region)
	if err != nil {
		return 0, nil, err
	}
	hashes, hasSeed := o.first.hashes, false
	options = &pbDictOptions{Cache: o.dict.Cache, Parts: o.dict.Parts, HashFirst: hashes.first, HashLast: hashes.last}
	for number := 1; number < nodesMax; number++ {
		e := d.lookUp(partName(o.region, number))
		if e == nil || e.partOf() == "" || e.hashes.isSet() != hashes.isSet() || (!hashes.isSet() && e.ID < o.first.ID) {
			continue
		}
		if options.Parts = uint32(number) + 1; hasSeed {
			continue
		}
		found, err := o.send(ctx, e, 0, nil)
		if err != nil {
			return 0, nil, err
		}
		if hasSeed = found != nil; hasSeed { // otherwise this part was lost too
			id, options.Cache = hashes.toggleID(e.hashes.toggleID(found.Id)), found.GetDict().GetOptions().GetCache()
		}
	}
	if hashes.isSet() {
		options.Parts = 1
	}
	return id, options, nil
}

// createLater creates a later part, given the state of the first.
func (o *opener) createLater(ctx context.Context, e *regionEntry, first *pbOpenPartResult) (*pbOpenPartResult, error) {
	options := &pbDictOptions{Cache: o.dict.Cache, HashFirst: e.hashes.first, HashLast: e.hashes.last}
	found, err := o.send(ctx, e, e.hashes.toggleID(o.first.hashes.toggleID(first.Id)), &pbOpenPart{Dict: options})
	if errors.Is(err, NotFound) {
		return nil, failf(FailedPrecondition, "the region %s is left from an earlier dictionary %s: run 'mcomp region drop %s', which drops this one, too",
			e.Name, o.name, encodeName(o.region)).of("open_part", nil, nil)
	}
	return found, err
}

// send sends OpenPart, with the options in create if the part may be created. Without them, it returns nil if the node does not find the part.
func (o *opener) send(ctx context.Context, e *regionEntry, id uint64, create *pbOpenPart) (*pbOpenPartResult, error) {
	open := new(pbOpenPart)
	if create != nil {
		open, create.ExpectedBytes = create, o.expectedBytes[e.Name]
	}
	open.Count, open.FullName = o.count, o.label()
	found, err := o.grid.sendOpen(ctx, e, id, open)
	options := found.GetDict().GetOptions()
	if err == nil && e.hashes != (hashRange{options.GetHashFirst(), options.GetHashLast()}) {
		err = failf(DataLoss, "the region %s holds other keys than the region directory says: restore the dictionary from a snapshot, or drop it",
			e.Name).of("open_part", nil, nil)
	} else if !isRegionGone(err) && !errors.Is(err, PermissionDenied) { // rights by name follow a region that moves
		return found, err
	}
	d, problem := o.grid.search(ctx, o.region)
	switch {
	case errors.Is(problem, NotFound) || (problem == nil && !(d.has(e) && d.has(o.first))):
		return nil, errMoved
	case problem != nil:
		return nil, problem
	case create == nil && errors.Is(err, NotFound):
		return nil, nil
	case e.suspect && errors.Is(err, PermissionDenied):
		return nil, failf(PermissionDenied, "region %s is suspect, because a recovery could not verify whose data it holds: an administrator must drop it, "+
			"or run 'mcomp region trust %s'", e.Name, encodeName(e.Name)).of("open_part", nil, nil)
	}
	return nil, err
}

// isRegionGone reports whether an error of sendOpen may mean that the region was dropped or moved, or that a restore removed or shortened it.
func isRegionGone(err error) bool { return errors.Is(err, NotFound) || errors.Is(err, OutOfRange) }

// sendOpen sends an OpenPart request to a region's node. The epoch keeps the node from acting on bytes that now belong to another region.
func (g *Grid) sendOpen(ctx context.Context, e *regionEntry, id uint64, open *pbOpenPart) (*pbOpenPartResult, error) {
	region, n := g.regionOf(e), g.nodeAt(e.Address)
	open.Part = &pbPart{Address: e.Address, Length: e.Length, Id: id}
	retry := g.newRetrier("open_part")
	defer retry.close()
	for {
		if err := region.confirm(ctx, e.Address, e.Length); err != nil {
			return nil, err
		}
		request := &pbRequest{RegionEpoch: region.epochs.forRequest(n.number), Op: &pbRequest_OpenPart{OpenPart: open}}
		response, err := g.askNode(ctx, "open_part", n.number, request, func(r *pbResponse) bool { return r.GetOpenPart() != nil })
		if !errors.Is(err, Aborted) || !g.epochs.differ(region.epochs) {
			return response.GetOpenPart(), err
		}
		if ctx, err = retry.next(ctx, 0, regionsKeptChanging); err != nil {
			return nil, err
		}
	}
}

// checkKind returns an error if the region holds a different kind of structure.
func (s *structure) checkKind(found *pbOpenPartResult) error {
	is, spec := found.Dict.GetOptions().GetCache(), s.dict.GetCache()
	fail := func(format, name string) error {
		return failf(FailedPrecondition, format, name).of("open_part", nil, nil)
	}
	switch {
	case s.jobs != nil && found.Jobs == nil:
		return fail("the region %s holds no job queue", s.region)
	case s.log != nil && found.Log == nil:
		return fail("the region %s holds no log", s.region)
	case s.dict != nil && found.Dict == nil:
		return fail("the region %s holds no dictionary", s.region)
	case is && !spec:
		return fail("%s is a cache: open it with grid.Cache", s.name)
	case spec && !is:
		return fail("%s is a dictionary: open it with grid.Dict", s.name)
	}
	return nil
}
