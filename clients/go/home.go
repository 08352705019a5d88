// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"hash/crc32"
	"sync"
)

const (
	partAlignment = 64 << 10  // of such a region, and of a length that is chosen here
	partLeast     = 1 << 20   // bytes, of these
	partMost      = 256 << 20 // the same
	partOfFree    = 16        // a region gets this part of what is free on its node,
	partGrowth    = 4         // and has room to become so many times as long, if that can be
	partNameMost  = 55        // characters of the name of a dictionary on several nodes
)

// A structure is a dictionary, a queue or a log in a region of its own, which is found when it is first used. A dictionary on several nodes has a region on
// each of them.
type structure struct {
	grid   *Grid
	name   string
	region string         // its name; of several, that of the first one
	size   uint64         // of a new one; 0: chosen by the free memory
	dict   *pbDictOptions // of a dictionary
	jobs   *pbJobOptions  // of a queue
	log    *pbLogOptions  // of a log
	known  *homes
}

// Homes are shared by copies of a Dict or Queue.
type homes struct {
	mu  sync.Mutex
	all []*home // one, or those of a dictionary on several nodes; nil: not known
}

// A home is where a structure, or a part of it, lies.
type home struct {
	region string // its name
	id     uint64 // of the region
	part   *pbPart
}

// A spot says which part of a dictionary is meant: that of a key or, without one, that with this number.
type spot struct {
	key    string
	number int
}

func (s spot) among(parts int) int {
	if s.key == "" || parts == 1 {
		return s.number
	}
	return int(uint64(crc32.ChecksumIEEE([]byte(s.key))) * uint64(parts) >> 32)
}

// homes are where it is, as far as is known.
func (s *structure) homes(ctx context.Context) ([]*home, error) {
	for {
		s.known.mu.Lock()
		all := s.known.all
		s.known.mu.Unlock()
		if all != nil {
			return all, nil
		}
		if _, err := s.open(ctx, false); err != nil {
			return nil, err
		}
	}
}

// home is one of these.
func (s *structure) home(ctx context.Context, at spot) (*home, error) {
	all, err := s.homes(ctx)
	if err != nil {
		return nil, err
	}
	number := at.among(len(all))
	if number >= len(all) {
		return nil, failf(Aborted, "%s was dropped, and is on fewer nodes now", s.name).of("open_part", nil, nil)
	}
	return all[number], nil
}

// forget is called when the structure was not there, or was full.
func (s *structure) forget(old *home) {
	s.known.mu.Lock()
	defer s.known.mu.Unlock()
	for _, h := range s.known.all {
		if h == old {
			s.known.all = nil
			return
		}
	}
}

// open finds or makes it. count: also count what it holds.
func (s *structure) open(ctx context.Context, count bool) (*pbOpenPartResult, error) {
	for {
		all, found, err := s.openAll(ctx, count)
		if err == nil {
			s.known.mu.Lock()
			defer s.known.mu.Unlock()
			s.known.all = all
			return found, nil
		}
		if !errors.Is(err, errMoved) {
			return nil, err
		}
	}
}

// errMoved says that a region was dropped, or is longer, since it was found.
var errMoved = errors.New("the region is another one now")

// openAll does so unless a region has changed meanwhile. Errors: errMoved.
func (s *structure) openAll(ctx context.Context, count bool) ([]*home, *pbOpenPartResult, error) {
	d, err := s.grid.directory(ctx)
	if errors.Is(err, NotFound) { // there are no regions yet
		d, err = new(directory), nil
	}
	if err != nil {
		return nil, nil, err
	}
	first, found, err := s.openPart(ctx, d, 0, nil, count)
	if err != nil {
		return nil, nil, err
	}
	if fail := s.check(found); fail != nil {
		return nil, nil, fail.of("open_part", nil, nil)
	}
	all := []*home{first}
	for number := 1; number < int(found.GetDict().GetOptions().GetParts()); number++ {
		later, state, err := s.openPart(ctx, d, number, first, count)
		if err != nil {
			return nil, nil, err
		}
		found.Dict.Entries += state.GetDict().GetEntries()
		all = append(all, later)
	}
	return all, found, nil
}

// openPart finds or makes a part: the first one, or a later one of a dictionary whose first part is known. A later one is missing if its creator has not
// finished. Errors: errMoved.
func (s *structure) openPart(ctx context.Context, d *directory, number int, first *home, count bool) (*home, *pbOpenPartResult, error) {
	var region *Region
	name := partName(s.region, number)
	if there, _ := d.find(name); there != nil {
		region = s.grid.regionOf(there)
	} else {
		var err error
		if region, err = s.create(ctx, number, first); errors.Is(err, NotFound) { // a faster program has dropped its own
			err = errMoved
		}
		if err != nil {
			return nil, nil, err
		}
	}
	k := s.grid.config.SegmentSize
	if region.Address/k != (region.end()-1)/k {
		return nil, nil, failf(FailedPrecondition, "the region %s extends to a second node, and it has to be on one: save the region to a file, drop it, "+
			"create it again with --node, and load the file", name).of("open_part", nil, nil)
	}
	h := &home{name, region.ID, &pbPart{Address: region.Address, Length: region.Length}}
	open, dict := &pbOpenPart{Part: h.part, Count: count}, s.dict
	if first != nil {
		h.part.Id, dict = first.part.Id, &pbDictOptions{Cache: s.dict.Cache}
	}
	// With the epoch, the node neither opens nor makes a structure in bytes that belong to another region by now.
	err := region.confirm(ctx, region.Address, region.Length)
	if errors.Is(err, NotFound) {
		err = errMoved
	}
	if err != nil {
		return nil, nil, err
	}
	found, err := s.askToOpen(ctx, open, region.epochs)
	if errors.Is(err, NotFound) {
		if first == nil && dict != nil {
			if dict, err = s.findRest(ctx, region, open.Part); err != nil {
				return nil, nil, err
			}
		}
		open.Dict, open.Jobs, open.Log = dict, s.jobs, s.log
		found, err = s.askToOpen(ctx, open, region.epochs)
	}
	if errors.Is(err, NotFound) || errors.Is(err, Aborted) {
		err = s.judgeMissing(ctx, first, h, err)
	}
	if err != nil {
		return nil, nil, err
	}
	h.part = &pbPart{Address: region.Address, Length: region.Length, Id: found.Id}
	return h, found, nil
}

// findRest says how to make part 0, which is not there. If its node has lost its memory, the other parts, whose regions are younger, still belong to the
// dictionary: it gets their id, and is one of so many.
func (s *structure) findRest(ctx context.Context, region *Region, first *pbPart) (*pbDictOptions, error) {
	d, err := s.grid.directory(ctx)
	if err != nil {
		return nil, err
	}
	made := &pbDictOptions{Cache: s.dict.Cache, Parts: s.dict.Parts}
	rest := map[string]*entry{}
	for i := range d.entries {
		if e := &d.entries[i]; e.state == regionInUse && e.partOf() == s.region && e.ID > region.ID {
			rest[e.Name] = e
		}
	}
	for number := 1; number < nodesMax && len(rest) > 0; number++ {
		there := rest[partName(s.region, number)]
		if there == nil {
			continue
		}
		made.Parts = uint32(number) + 1
		if first.Id != 0 {
			continue
		}
		found, err := s.askToOpen(ctx, &pbOpenPart{Part: &pbPart{Address: there.Address, Length: there.Length}}, nil)
		if err == nil {
			first.Id, made.Cache = found.Id, found.GetDict().GetOptions().GetCache()
		} else if !errors.Is(err, NotFound) { // else it was lost, too
			return nil, err
		}
	}
	return made, nil
}

// askToOpen asks the node of the region, which was seen with these epochs; nil: whatever they are.
func (s *structure) askToOpen(ctx context.Context, open *pbOpenPart, epochs epochs) (*pbOpenPartResult, error) {
	node := int(open.Part.Address / s.grid.config.SegmentSize)
	response, err := s.grid.askNode(ctx, "open_part", node, &pbRequest{RegionEpoch: epochs.of(node), Op: &pbRequest_OpenPart{OpenPart: open}},
		func(r *pbResponse) bool { return r.GetOpenPart() != nil })
	if errors.Is(err, Unimplemented) {
		err = s.grid.nodes[node].explainOlder()
	}
	return response.GetOpenPart(), err
}

// judgeMissing says why a node has not found what was to be in a region. Errors: errMoved.
func (s *structure) judgeMissing(ctx context.Context, first, missing *home, why error) error {
	d, err := s.grid.directory(ctx)
	if err != nil {
		return err
	}
	for _, h := range []*home{first, missing} {
		if h == nil {
			continue
		}
		if there, _ := d.find(h.region); there == nil || there.ID != h.id || there.Length != h.part.Length {
			return errMoved
		}
	}
	if errors.Is(why, Aborted) { // other regions of the node have changed
		return errMoved
	}
	if first == nil {
		return why
	}
	return failf(FailedPrecondition, "the region %s is left from an earlier dictionary %s: run 'mcomp region drop %s', which drops this one, too",
		missing.region, s.name, s.region).of("open_part", nil, nil)
}

// knowsStructures finds out whether the node can have any, so that no region is created in vain. A node that can refuses this message, as it names no region.
func (n *node) knowsStructures(ctx context.Context) error {
	ctx, cancel := n.grid.limited(ctx)
	defer cancel()
	_, fail := n.ask(ctx, &pbRequest{Op: &pbRequest_OpenPart{OpenPart: new(pbOpenPart)}}, func(*pbResponse) bool { return true })
	switch {
	case fail == nil || fail.Status == InvalidArgument:
		return nil
	case fail.Status == Unimplemented:
		return n.explainOlder()
	}
	return fail.of("open_part", nil, nil)
}

func (n *node) explainOlder() error {
	return n.failf(Unimplemented, nil, "its server is of an earlier release, which has no dictionaries, queues and logs: upgrade it").of("open_part", nil, nil)
}

// check says what is wrong if something else is there.
func (s *structure) check(found *pbOpenPartResult) *Error {
	is, wanted := found.Dict.GetOptions().GetCache(), s.dict.GetCache()
	switch {
	case s.jobs != nil && found.Jobs == nil:
		return failf(FailedPrecondition, "the region %s holds no queue of jobs", s.region)
	case s.log != nil && found.Log == nil:
		return failf(FailedPrecondition, "the region %s holds no log", s.region)
	case s.dict != nil && found.Dict == nil:
		return failf(FailedPrecondition, "the region %s holds no dictionary", s.region)
	case is && !wanted:
		return failf(FailedPrecondition, "%s is a cache: open it with grid.Cache", s.name)
	case wanted && !is:
		return failf(FailedPrecondition, "%s is a dictionary: open it with grid.Dict", s.name)
	}
	return nil
}

// checkNew says what is wrong with a new one.
func (s *structure) checkNew() *Error {
	parts := int(s.dict.GetParts())
	switch {
	case s.size > 0 && s.size < partLeast:
		return failf(InvalidArgument, "%d bytes are too few for %s: use 1 MiB or more", s.size, s.name)
	case parts > len(s.grid.nodes):
		return failf(InvalidArgument, "%s cannot be on %d nodes: the grid has %d", s.name, parts, len(s.grid.nodes))
	case parts > 1 && len(s.name) > partNameMost:
		return failf(InvalidArgument, "the name of a dictionary on several nodes has up to %d characters", partNameMost)
	}
	return nil
}

// create creates the region of a part, or finds that of a faster program. The node depends on the name, so that structures are spread, and differs for each
// part; if it is full, the next one is taken. Errors: errMoved: the first part is gone.
func (s *structure) create(ctx context.Context, number int, first *home) (region *Region, err error) {
	if fail := s.checkNew(); fail != nil {
		return nil, fail.of("create region", nil, nil)
	}
	g, name := s.grid, partName(s.region, number)
	d, err := g.directory(ctx)
	for errors.Is(err, NotFound) {
		if err = g.makeDirectory(ctx); err == nil {
			d, err = g.directory(ctx)
		}
	}
	if err != nil {
		return nil, err
	}
	preferred := int(crc32.ChecksumIEEE([]byte(s.name))%uint32(len(g.nodes))) + number
	for i := 0; i < 2*len(g.nodes); i++ { // two attempts at each node
		node := (preferred + i/2) % len(g.nodes)
		if err = g.nodes[node].knowsStructures(ctx); err != nil {
			return nil, err
		}
		wanted := NewRegion{Name: name, Length: s.lengthOfPart(d.free(node)), Alignment: partAlignment, OnNode: true, Node: node}
		for s.size == 0 && i%2 == 0 && wanted.Alignment < partGrowth*wanted.Length { // others have such an alignment, too
			wanted.Alignment *= 2
		}
		if region, err = g.createRegion(ctx, wanted, first); !errors.Is(err, ResourceExhausted) {
			break
		}
	}
	if errors.Is(err, AlreadyExists) {
		return g.Region(ctx, name)
	}
	return region, err
}

// lengthOfPart is for a new region on a node with so many free bytes.
func (s *structure) lengthOfPart(free uint64) uint64 {
	parts := uint64(s.dict.GetParts())
	if parts <= 1 && s.size > 0 {
		return s.size
	}
	length := free / partOfFree / partAlignment * partAlignment
	if length > partMost {
		length = partMost
	}
	if s.size > 0 {
		length = (s.size/parts + partAlignment - 1) / partAlignment * partAlignment
	}
	if length < partLeast {
		length = partLeast
	}
	return length
}

// free is how many bytes of a node belong to no region.
func (d *directory) free(node int) uint64 {
	begin := uint64(node) * d.segment
	end := begin + d.segment
	if end > d.begin() {
		end = d.begin()
	}
	left := int64(end) - int64(begin)
	for i := range d.entries {
		from, to := d.entries[i].Address, d.entries[i].end()
		if from < begin {
			from = begin
		}
		if to > end {
			to = end
		}
		if to > from {
			left -= int64(to - from)
		}
	}
	if left < 0 {
		return 0
	}
	return uint64(left)
}

// grow makes the region of a part longer by half, unless another program has done so.
func (s *structure) grow(ctx context.Context, full *home) error {
	length := full.part.Length
	_, why := s.grid.GrowRegion(ctx, full.region, (length*3/2+partAlignment-1)/partAlignment*partAlignment)
	if why == nil {
		return nil
	}
	region, err := s.grid.Region(ctx, full.region)
	if errors.Is(err, NotFound) || (err == nil && region.Length != length) {
		return nil
	}
	if err != nil {
		return err
	}
	if !errors.Is(why, ResourceExhausted) {
		return why
	}
	fail := failf(ResourceExhausted, "%s is full, and its region %s of %d bytes cannot grow: %v", s.name, region.Name, length, why)
	return fail.of("grow region", nil, nil)
}
