// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"hash/crc32"
	"math"
	"sort"
	"sync"
)

// Locates the parts of a structure, and maps keys to them. See "Dictionaries on several nodes" and "Split dictionaries" in docs/reference/protocol.md.

// A structure is a dictionary, queue or log. Each of its parts is a region on one node, and only dictionaries have several. They are looked up on first use.
type structure struct {
	grid    *Grid
	name    string
	region  string         // region name of the first part
	size    uint64         // initial size in bytes, or 0 for the default
	dict    *pbDictOptions // set for a dictionary
	jobs    *pbJobOptions  // set for a queue
	log     *pbLogOptions  // set for a log
	cache   *partCache
	invalid *Error // why the handle's name or options are refused, or nil. Every call returns it
}

// newStructure returns a handle for the structure whose region has this prefix. The caller sets dict, jobs or log.
func (g *Grid) newStructure(prefix, name string) structure {
	return structure{grid: g, name: name, region: shownName(prefix + name), cache: new(partCache), invalid: g.checkStructureName(prefix, name)}
}

// A partCache caches the regions of a structure. Copies of a Dict or Queue share it.
type partCache struct {
	mu       sync.Mutex
	parts    []*partRegion   // sorted by hash range, or nil if not looked up yet
	suspects map[uint32]bool // first hashes of the parts on which a request has failed since they were last opened
}

// A partRegion is the region that backs one part of a structure.
type partRegion struct {
	entry  *regionEntry
	hashes hashRange
	part   *pbPart
}

func newPartRegion(e *regionEntry, id uint64, hashes hashRange) *partRegion {
	entry := *e // a pointer into the directory would keep all of it in memory
	return &partRegion{&entry, hashes, &pbPart{Address: e.Address, Length: e.Length, Id: id}}
}

// A hashRange has the first and the last hash of a part's keys. In a directory entry, both are 0 unless the dictionary is split.
type hashRange struct{ first, last uint32 }

var allHashes = hashRange{0, math.MaxUint32}

func (r hashRange) isSet() bool { return r != hashRange{} }

func (r hashRange) contains(hash uint32) bool { return r.first <= hash && hash <= r.last }

// toggleID converts a dictionary's seed to the id of the part with this range, or that id back to the seed. If the range is not set, both are the same.
func (r hashRange) toggleID(seedOrID uint64) uint64 {
	return seedOrID ^ (uint64(r.first)<<32 | uint64(r.last))
}

// equalRange returns the hashes of a part of a dictionary that was created with this many parts, and has never been split.
func equalRange(number, parts int) hashRange {
	start := func(number int) uint64 { return (uint64(number)<<32 + uint64(parts) - 1) / uint64(parts) }
	return hashRange{uint32(start(number)), uint32(start(number+1) - 1)}
}

// splitParts returns the entries of the split dictionary whose first region has this name, sorted by hash range.
func (d *directory) splitParts(name string) (parts []*regionEntry, fail *Error) {
	for i := range d.entries {
		if e := &d.entries[i]; e.state == regionInUse && e.hashes.isSet() && (e.Name == name || e.partOf() == name) {
			parts = append(parts, e)
		}
	}
	sort.Slice(parts, func(i, j int) bool { return parts[i].hashes.first < parts[j].hashes.first })
	next, valid := uint64(0), true
	for _, e := range parts {
		next, valid = uint64(e.hashes.last)+1, valid && uint64(e.hashes.first) == next
	}
	if !valid || next != 1<<32 {
		return nil, failf(DataLoss, "the parts of %s in the region directory do not cover each key once: drop it, and then restore it by name from a snapshot", name)
	}
	return parts, nil
}

// A partSelector selects a part of a dictionary by key or, if the key is empty, by hash.
type partSelector struct {
	key  string
	hash uint32
}

func (s partSelector) find(parts []*partRegion) *partRegion {
	if len(parts) == 1 {
		return parts[0]
	}
	hash := s.hash
	if s.key != "" {
		hash = crc32.ChecksumIEEE([]byte(s.key))
	}
	return parts[sort.Search(len(parts), func(i int) bool { return parts[i].hashes.last >= hash })]
}

// partRegion returns the region of the selected part, opening the structure for a write if it is not cached.
func (s *structure) partRegion(ctx context.Context, at partSelector) (*partRegion, error) {
	return s.partRegionFor(ctx, at, false)
}

// partRegionFor is like partRegion. If forRead is set, it opens the structure as described for markRead.
func (s *structure) partRegionFor(ctx context.Context, at partSelector, forRead bool) (*partRegion, error) {
	all, err := s.partRegions(ctx, forRead)
	if err != nil {
		return nil, err
	}
	return at.find(all), nil
}

// partRegions returns the regions of all parts, opening the structure if it is not cached. Concurrent calls share one attempt, since they would
// otherwise all compete to create the same regions.
func (s *structure) partRegions(ctx context.Context, forRead bool) ([]*partRegion, error) {
	if s.invalid != nil {
		return nil, s.invalid.of("open_part", nil, nil)
	}
	for {
		s.cache.mu.Lock()
		if s.cache.parts == nil && len(s.cache.suspects) == 0 {
			s.cache.parts = s.sharedLayout()
		}
		all := s.cache.parts
		s.cache.mu.Unlock()
		if all != nil {
			return all, nil
		}
		err := s.grid.shareWork(ctx, [2]any{s.spec(), forRead}, func(ctx context.Context) error {
			if forRead {
				ctx = markRead(ctx)
			}
			_, err := s.open(ctx, false)
			return err
		})
		if err != nil {
			return nil, err
		}
		s.adoptSharedLayout()
	}
}

// adoptSharedLayout caches the parts that any handle has found last, if they are known.
func (s *structure) adoptSharedLayout() {
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	if shared := s.sharedLayout(); shared != nil {
		s.cache.parts = shared
	}
}

// hasPart reports whether one of the parts has the location and id of `wanted`.
func hasPart(parts []*partRegion, wanted *partRegion) bool {
	for _, region := range parts {
		if a, b := region.part, wanted.part; a.Address == b.Address && a.Length == b.Length && a.Id == b.Id {
			return true
		}
	}
	return false
}

// invalidate clears the cached regions if they include old, or replaces them with newer ones. It is called when a part was missing or full.
func (s *structure) invalidate(old *partRegion) {
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	if shared := s.sharedLayout(); shared != nil && !hasPart(shared, old) {
		s.cache.parts = shared
		return
	}
	s.unshareLayout()
	if s.cache.suspects == nil {
		s.cache.suspects = map[uint32]bool{}
	}
	s.cache.suspects[old.hashes.first] = true
	if hasPart(s.cache.parts, old) {
		s.cache.parts = nil
	}
}
