// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"hash/crc32"
	"sync"
)

const (
	partAlignment = 64 << 10  // alignment of a part's region and of its default length
	partBytesMin  = 1 << 20   // minimum length in bytes
	partBytesMax  = 256 << 20 // maximum default length in bytes
	partOfFree    = 16        // the default length is the node's free memory divided by this
	partGrowth    = 4         // if possible, leave space for a part to grow by this factor
	partNameMax   = 55        // maximum name length of a sharded dictionary
)

// A structure is a dictionary, queue or log stored in its own region, which is looked up on first use. A sharded dictionary has one region per node.
type structure struct {
	grid   *Grid
	name   string
	region string         // region name of the first part
	size   uint64         // initial size in bytes, or 0 to derive it from the free memory
	dict   *pbDictOptions // set for a dictionary
	jobs   *pbJobOptions  // set for a queue
	log    *pbLogOptions  // set for a log
	cache  *partCache
}

// A partCache caches the regions of a structure. Copies of a Dict or Queue share it.
type partCache struct {
	mu    sync.Mutex
	parts []*partRegion // one element per part, or nil if not looked up yet
}

// A partRegion is the region that backs one part of a structure.
type partRegion struct {
	region string // region name
	id     uint64 // region id
	part   *pbPart
}

// A partSelector selects a part of a dictionary by key or, if the key is empty, by number.
type partSelector struct {
	key    string
	number int
}

func (s partSelector) index(parts int) int {
	if s.key == "" || parts == 1 {
		return s.number
	}
	return int(uint64(crc32.ChecksumIEEE([]byte(s.key))) * uint64(parts) >> 32)
}

// partRegions returns the regions of all parts, opening the structure if they are not cached.
func (s *structure) partRegions(ctx context.Context) ([]*partRegion, error) {
	for {
		s.cache.mu.Lock()
		all := s.cache.parts
		s.cache.mu.Unlock()
		if all != nil {
			return all, nil
		}
		if _, err := s.open(ctx, false); err != nil {
			return nil, err
		}
	}
}

// partRegion returns the region of the selected part.
func (s *structure) partRegion(ctx context.Context, at partSelector) (*partRegion, error) {
	all, err := s.partRegions(ctx)
	if err != nil {
		return nil, err
	}
	number := at.index(len(all))
	if number >= len(all) {
		return nil, failf(Aborted, "%s was dropped, and is on fewer nodes now", s.name).of("open_part", nil, nil)
	}
	return all[number], nil
}

// invalidate clears the cached regions if they include old. It is called when a part was missing or full.
func (s *structure) invalidate(old *partRegion) {
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	for _, h := range s.cache.parts {
		if h == old {
			s.cache.parts = nil
			return
		}
	}
}

// open opens the structure, creating it if necessary. If count is set, the result includes the number of entries.
func (s *structure) open(ctx context.Context, count bool) (*pbOpenPartResult, error) {
	for {
		all, found, err := s.openAll(ctx, count)
		if err == nil {
			s.cache.mu.Lock()
			defer s.cache.mu.Unlock()
			s.cache.parts = all
			return found, nil
		}
		if !errors.Is(err, errMoved) {
			return nil, err
		}
	}
}

// errMoved reports that a region was dropped or has grown since it was looked up.
var errMoved = errors.New("the region is another one now")

// openAll makes one attempt to open all parts. It returns errMoved if a region changed concurrently.
func (s *structure) openAll(ctx context.Context, count bool) ([]*partRegion, *pbOpenPartResult, error) {
	d, err := s.grid.directory(ctx)
	if errors.Is(err, NotFound) { // the grid has no regions yet
		d, err = new(directory), nil
	}
	if err != nil {
		return nil, nil, err
	}
	first, found, err := s.openPart(ctx, d, 0, nil, count)
	if err != nil {
		return nil, nil, err
	}
	if fail := s.checkKind(found); fail != nil {
		return nil, nil, fail.of("open_part", nil, nil)
	}
	all := []*partRegion{first}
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

// openPart opens or creates one part; first is nil for part 0. A later part can be missing if the dictionary's creator has not finished. It returns errMoved if
// a region changed concurrently.
func (s *structure) openPart(ctx context.Context, d *directory, number int, first *partRegion, count bool) (*partRegion, *pbOpenPartResult, error) {
	var region *Region
	name := partName(s.region, number)
	if there, _ := d.find(name); there != nil {
		region = s.grid.regionOf(there)
	} else {
		var err error
		if region, err = s.create(ctx, number, first); errors.Is(err, NotFound) { // another client created the region and has already dropped it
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
	h := &partRegion{name, region.ID, &pbPart{Address: region.Address, Length: region.Length}}
	open, dict := &pbOpenPart{Part: h.part, Count: count}, s.dict
	if first != nil {
		h.part.Id, dict = first.part.Id, &pbDictOptions{Cache: s.dict.Cache}
	}
	// The epoch keeps the node from opening or creating a structure in bytes that now belong to another region.
	err := region.confirm(ctx, region.Address, region.Length)
	if errors.Is(err, NotFound) {
		err = errMoved
	}
	if err != nil {
		return nil, nil, err
	}
	found, err := s.sendOpen(ctx, open, region.epochs)
	if errors.Is(err, NotFound) {
		if first == nil && dict != nil {
			if dict, err = s.firstPartOptions(ctx, region, open.Part); err != nil {
				return nil, nil, err
			}
		}
		open.Dict, open.Jobs, open.Log = dict, s.jobs, s.log
		found, err = s.sendOpen(ctx, open, region.epochs)
	}
	if errors.Is(err, NotFound) || errors.Is(err, Aborted) {
		err = s.explainMissing(ctx, first, h, err)
	}
	if err != nil {
		return nil, nil, err
	}
	h.part = &pbPart{Address: region.Address, Length: region.Length, Id: found.Id}
	return h, found, nil
}

// firstPartOptions returns the options for creating a missing part 0. If its node lost its memory, the other parts, whose regions are newer, still belong to
// the dictionary, so part 0 inherits their id and the part count.
func (s *structure) firstPartOptions(ctx context.Context, region *Region, first *pbPart) (*pbDictOptions, error) {
	d, err := s.grid.directory(ctx)
	if err != nil {
		return nil, err
	}
	created := &pbDictOptions{Cache: s.dict.Cache, Parts: s.dict.Parts}
	rest := map[string]*regionEntry{}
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
		created.Parts = uint32(number) + 1
		if first.Id != 0 {
			continue
		}
		found, err := s.sendOpen(ctx, &pbOpenPart{Part: &pbPart{Address: there.Address, Length: there.Length}}, nil)
		if err == nil {
			first.Id, created.Cache = found.Id, found.GetDict().GetOptions().GetCache()
		} else if !errors.Is(err, NotFound) { // NotFound means that this part was lost too
			return nil, err
		}
	}
	return created, nil
}

// sendOpen sends an OpenPart request to the region's node. If epochs is nil, the node does not check the epoch.
func (s *structure) sendOpen(ctx context.Context, open *pbOpenPart, epochs epochs) (*pbOpenPartResult, error) {
	node := int(open.Part.Address / s.grid.config.SegmentSize)
	response, err := s.grid.askNode(ctx, "open_part", node, &pbRequest{RegionEpoch: epochs.forRequest(node), Op: &pbRequest_OpenPart{OpenPart: open}},
		func(r *pbResponse) bool { return r.GetOpenPart() != nil })
	if errors.Is(err, Unimplemented) {
		err = s.grid.nodes[node].oldServerError()
	}
	return response.GetOpenPart(), err
}

// explainMissing determines why a node did not find a part in its region. It returns errMoved if the open should be retried.
func (s *structure) explainMissing(ctx context.Context, first, missing *partRegion, reason error) error {
	d, err := s.grid.directory(ctx)
	if err != nil {
		return err
	}
	for _, h := range []*partRegion{first, missing} {
		if h == nil {
			continue
		}
		if there, _ := d.find(h.region); there == nil || there.ID != h.id || there.Length != h.part.Length {
			return errMoved
		}
	}
	if errors.Is(reason, Aborted) { // other regions on the node have changed
		return errMoved
	}
	if first == nil {
		return reason
	}
	return failf(FailedPrecondition, "the region %s is left from an earlier dictionary %s: run 'mcomp region drop %s', which drops this one, too",
		missing.region, s.name, s.region).of("open_part", nil, nil)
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

// checkKind returns an error if the region holds a different kind of structure.
func (s *structure) checkKind(found *pbOpenPartResult) *Error {
	is, spec := found.Dict.GetOptions().GetCache(), s.dict.GetCache()
	switch {
	case s.jobs != nil && found.Jobs == nil:
		return failf(FailedPrecondition, "the region %s holds no job queue", s.region)
	case s.log != nil && found.Log == nil:
		return failf(FailedPrecondition, "the region %s holds no log", s.region)
	case s.dict != nil && found.Dict == nil:
		return failf(FailedPrecondition, "the region %s holds no dictionary", s.region)
	case is && !spec:
		return failf(FailedPrecondition, "%s is a cache: open it with grid.Cache", s.name)
	case spec && !is:
		return failf(FailedPrecondition, "%s is a dictionary: open it with grid.Dict", s.name)
	}
	return nil
}

// checkNew validates the options of a new structure.
func (s *structure) checkNew() *Error {
	parts := int(s.dict.GetParts())
	switch {
	case s.size > 0 && s.size < partBytesMin:
		return failf(InvalidArgument, "%d bytes are too few for %s: use 1 MiB or more", s.size, s.name)
	case parts > len(s.grid.nodes):
		return failf(InvalidArgument, "%s cannot be on %d nodes: the grid has %d", s.name, parts, len(s.grid.nodes))
	case parts > 1 && len(s.name) > partNameMax:
		return failf(InvalidArgument, "the name of a dictionary on several nodes has up to %d characters", partNameMax)
	}
	return nil
}

// create creates the region of a part, or opens it if another client created it first. The node is chosen from the name and the part number, to spread
// structures evenly; if it is full, the next node is tried. It returns errMoved if the first part was dropped.
func (s *structure) create(ctx context.Context, number int, first *partRegion) (region *Region, err error) {
	if fail := s.checkNew(); fail != nil {
		return nil, fail.of("create region", nil, nil)
	}
	g, name := s.grid, partName(s.region, number)
	d, err := g.directory(ctx)
	for errors.Is(err, NotFound) {
		if err = g.createDirectory(ctx); err == nil {
			d, err = g.directory(ctx)
		}
	}
	if err != nil {
		return nil, err
	}
	preferred := int(crc32.ChecksumIEEE([]byte(s.name))%uint32(len(g.nodes))) + number
	for i := 0; i < 2*len(g.nodes); i++ { // two attempts per node
		node := (preferred + i/2) % len(g.nodes)
		if err = g.nodes[node].checkStructureSupport(ctx); err != nil {
			return nil, err
		}
		spec := NewRegion{Name: name, Length: s.lengthOfPart(d.freeBytes(node)), Alignment: partAlignment, OnNode: true, Node: node}
		for s.size == 0 && i%2 == 0 && spec.Alignment < partGrowth*spec.Length { // all clients use the same alignment, which leaves each part space to grow
			spec.Alignment *= 2
		}
		if region, err = g.createRegion(ctx, spec, first); !errors.Is(err, ResourceExhausted) {
			break
		}
	}
	if errors.Is(err, AlreadyExists) {
		return g.Region(ctx, name)
	}
	return region, err
}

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
		length = (s.size/parts + partAlignment - 1) / partAlignment * partAlignment
	}
	if length < partBytesMin {
		length = partBytesMin
	}
	return length
}

// freeBytes returns the number of bytes on a node that belong to no region.
func (d *directory) freeBytes(node int) uint64 {
	begin := uint64(node) * d.segment
	end := begin + d.segment
	if end > d.start() {
		end = d.start()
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

// grow extends the region of a part by half, unless another client has already done so.
func (s *structure) grow(ctx context.Context, full *partRegion) error {
	length := full.part.Length
	_, reason := s.grid.GrowRegion(ctx, full.region, (length*3/2+partAlignment-1)/partAlignment*partAlignment)
	if reason == nil {
		return nil
	}
	region, err := s.grid.Region(ctx, full.region)
	if errors.Is(err, NotFound) || (err == nil && region.Length != length) {
		return nil
	}
	if err != nil {
		return err
	}
	if !errors.Is(reason, ResourceExhausted) {
		return reason
	}
	fail := failf(ResourceExhausted, "%s is full, and its region %s of %d bytes cannot grow: %v", s.name, region.Name, length, reason)
	return fail.of("grow region", nil, nil)
}
