// SPDX-License-Identifier: Apache-2.0

package main

import (
	"sort"
	"time"

	"github.com/anishathalye/porcupine"
)

const shrinkLimit = 5 * time.Second // for one check; what is not decided by then is not left out

func (p *part) wrong() bool { return p.check(shrinkLimit) == porcupine.Illegal }

// with is the same part with other operations.
func (p *part) with(operations []*operation) *part { return &part{p.words, p.index, operations} }

// before is the history as it was known at an instant. If it is not linearizable, neither is any that goes on from it.
func (p *part) before(instant int64) *part {
	var known []*operation
	for _, o := range p.operations {
		if o.from > instant {
			continue
		}
		if o.until > instant && o.until != never {
			cut := *o
			cut.end, cut.until, cut.cut = unknown, never, true
			cut.items = append([]item(nil), o.items...)
			for n := range cut.items {
				cut.items[n].known = nothing
			}
			o = &cut
		}
		if o.end != unknown || o.changes() {
			known = append(known, o)
		}
	}
	return p.with(known)
}

// shortest is the shortest beginning that is wrong already: its last end is what cannot be.
func (p *part) shortest() *part {
	var instants []int64
	for _, o := range p.operations {
		if o.until != never {
			instants = append(instants, o.until)
		}
	}
	sort.Slice(instants, func(a, b int) bool { return instants[a] < instants[b] })
	n := sort.Search(len(instants)-1, func(n int) bool { return p.before(instants[n]).wrong() })
	return p.before(instants[n])
}

// seen tells whether any of the operations may have met what an item of o has left in its word, or may have acted on it unseen. If none has, the history is
// linearizable without the item if it is with it: no value comes to a word twice, so whoever came next in that word did not look.
func seen(o *operation, i item, operations []*operation) bool {
	left := i.value
	if i.kind == add {
		left += i.found
	}
	known := map[uint64]bool{0: true}
	var found []uint64
	added := i.kind == add && i.known != value // by somebody who did not learn to what
	for _, other := range operations {
		for _, j := range other.items {
			switch {
			case other == o || j.address != i.address:
			case j.known == value:
				found = append(found, j.found)
				if j.kind == add {
					known[j.found+j.value] = true
				}
			case j.kind == write:
				known[j.value] = true
			case j.kind == add:
				added = true
			case j.kind == compare && other.end == differs:
				return true
			case j.kind == compare:
				found = append(found, j.value)
			}
		}
	}
	for _, f := range found {
		if f == left || added && !known[f] {
			return true
		}
	}
	return false
}

// droppable tells whether an item can be left out without making a right history wrong.
func droppable(o *operation, i item, operations []*operation) bool {
	if i.kind == read {
		return true
	}
	if i.kind == compare {
		return o.end == ok || len(o.items) == 1
	}
	return !seen(o, i, operations)
}

// without tries to leave out operations [from, until), as far as that proves anything; nil: it does not.
func (p *part) without(from, until int) *part {
	rest := append(append([]*operation(nil), p.operations[:from]...), p.operations[until:]...)
	for _, o := range p.operations[from:until] {
		for _, i := range o.items {
			if i.kind == read || i.kind == compare || o.end == differs {
				continue
			}
			if seen(o, i, rest) {
				return nil
			}
		}
	}
	if smaller := p.with(rest); smaller.wrong() {
		return smaller
	}
	return nil
}

// simpler tries to leave out single items of operation n.
func (p *part) simpler(n int) *part {
	o := p.operations[n]
	for k := range o.items {
		if len(o.items) == 1 || !droppable(o, o.items[k], p.operations) {
			continue
		}
		less := *o
		less.items = append(append([]item(nil), o.items[:k]...), o.items[k+1:]...)
		operations := append([]*operation(nil), p.operations...)
		operations[n] = &less
		if smaller := p.with(operations); smaller.wrong() {
			return smaller
		}
	}
	return nil
}

// shrink finds a small part of a history that is wrong by itself.
func (p *part) shrink() *part {
	p = p.shortest()
	for size := len(p.operations) / 2; size > 0; {
		before := len(p.operations)
		for at := len(p.operations) - size; at > -size; at -= size {
			from := at
			if from < 0 {
				from = 0
			}
			if smaller := p.without(from, at+size); smaller != nil {
				p = smaller
			}
		}
		if size > 1 || len(p.operations) == before {
			size /= 2
		}
	}
	for n := 0; n < len(p.operations); {
		if smaller := p.simpler(n); smaller != nil {
			p = smaller
		} else {
			n++
		}
	}
	return p
}
