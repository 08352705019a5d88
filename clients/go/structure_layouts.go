// SPDX-License-Identifier: Apache-2.0

package mcomp

import "sync"

const layoutsMax = 4096

// A layoutTable has the parts of the structures that a Grid has opened, so that new handles need not open them again. The nodes refuse requests for parts
// that are out of date.
type layoutTable struct {
	mu    sync.Mutex
	parts map[structureSpec][]*partRegion
}

// A structureSpec has the name of a structure and all options that opening checks.
type structureSpec struct {
	region, name    string
	size            uint64
	nodes, attempts uint32
	isCache         bool
}

func (s *structure) spec() structureSpec {
	return structureSpec{s.region, s.name, s.size, s.dict.GetParts(), s.jobs.GetAttempts(), s.dict.GetCache()}
}

// sharedLayout returns the parts that a handle with the same spec has found, or nil.
func (s *structure) sharedLayout() []*partRegion {
	t := &s.grid.layouts
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.parts[s.spec()]
}

// shareLayout lets new handles start with these parts. A full table evicts a random structure.
func (s *structure) shareLayout(parts []*partRegion) {
	t := &s.grid.layouts
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.parts == nil {
		t.parts = map[structureSpec][]*partRegion{}
	}
	for spec := range t.parts {
		if len(t.parts) < layoutsMax {
			break
		}
		delete(t.parts, spec)
	}
	t.parts[s.spec()] = parts
}

// unshareLayout makes new handles open the structure. Call it after any failed request, since a node that is down cannot report that the structure has
// left it.
func (s *structure) unshareLayout() {
	t := &s.grid.layouts
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.parts, s.spec())
}
