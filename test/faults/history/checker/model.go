// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"sort"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// A part is a piece of the history that can be checked by itself: words that operations have joined, and these operations. A word that is never touched
// together with another is a part of its own. A history is linearizable exactly if all its parts are (Herlihy and Wing 1990, locality).
type part struct {
	words      []uint64       // addresses, ascending
	index      map[uint64]int // of an address in words
	operations []*operation
}

// split makes parts of a history. What has certainly not been done is in none of them, and neither is what may not have been done and changes nothing.
func split(history []*operation) ([]*part, error) {
	boss := map[uint64]uint64{}
	var find func(address uint64) uint64
	find = func(address uint64) uint64 {
		above, known := boss[address]
		if !known {
			boss[address] = address
			return address
		}
		if above != address {
			above = find(above)
			boss[address] = above
		}
		return above
	}
	var counted []*operation
	for _, o := range history {
		if o.end == failed || o.end == unknown && !o.changes() {
			continue
		}
		counted = append(counted, o)
		for _, i := range o.items {
			boss[find(i.address)] = find(o.items[0].address)
		}
	}
	parts := map[uint64]*part{}
	for _, address := range sorted(boss) {
		p := parts[find(address)]
		if p == nil {
			p = &part{index: map[uint64]int{}}
			parts[find(address)] = p
		}
		p.index[address] = len(p.words)
		p.words = append(p.words, address)
	}
	for _, o := range counted {
		p := parts[find(o.items[0].address)]
		for n := range o.items {
			o.items[n].word = p.index[o.items[n].address]
		}
		p.operations = append(p.operations, o)
	}
	var all []*part
	for _, p := range parts {
		all = append(all, p)
	}
	sort.Slice(all, func(a, b int) bool { return all[a].words[0] < all[b].words[0] })
	return all, overlapping(sorted(boss))
}

func sorted(addresses map[uint64]uint64) []uint64 {
	var all []uint64
	for address := range addresses {
		all = append(all, address)
	}
	sort.Slice(all, func(a, b int) bool { return all[a] < all[b] })
	return all
}

func overlapping(addresses []uint64) error {
	for n := 1; n < len(addresses); n++ {
		if addresses[n]-addresses[n-1] < 8 {
			return fmt.Errorf("the words at %#x and %#x overlap", addresses[n-1], addresses[n])
		}
	}
	return nil
}

// memory is a state: the values of the words of a part. It is never changed.
type memory []uint64

func (o *operation) holds(m memory) bool {
	for _, i := range o.items {
		if i.kind == compare && m[i.word] != i.value {
			return false
		}
	}
	return true
}

func (o *operation) apply(m memory) memory {
	if !o.changes() {
		return m
	}
	next := append(memory(nil), m...)
	for _, i := range o.items {
		if i.kind == write {
			next[i.word] = i.value
		} else if i.kind == add {
			next[i.word] += i.value
		}
	}
	return next
}

// fits tells whether the memory explains all that the operation has found.
func (o *operation) fits(m memory) bool {
	for _, i := range o.items {
		if i.known == value && m[i.word] != i.found || i.known == differed && m[i.word] == i.value {
			return false
		}
	}
	return true
}

// step is the memory's specification: can the operation take effect in this state, and what is the next one?
func (o *operation) step(m memory) (bool, memory) {
	switch o.end {
	case ok:
		return o.holds(m) && o.fits(m), o.apply(m)
	case differs:
		return !o.holds(m) && o.fits(m), m
	default: // done, if it can be; never, if this is after everything else
		if o.holds(m) {
			return true, o.apply(m)
		}
		return true, m
	}
}

// A progress is a state as porcupine searches it: the memory, and for each word how many have found its value there. No value comes to a word twice, so an
// operation that replaces one before all have found it leads nowhere, and is not tried.
type progress struct {
	memory memory
	met    []int
}

func (p *part) step(from progress, o *operation, finders map[sight]int) (bool, progress) {
	fits, next := o.step(from.memory)
	if !fits {
		return false, from
	}
	met := append([]int(nil), from.met...)
	o.found(func(s sight, _ bool) { met[p.index[s.address]]++ })
	for n := range next {
		if next[n] == from.memory[n] {
			continue
		}
		if met[n] < finders[sight{p.words[n], from.memory[n]}] {
			return false, from
		}
		met[n] = 0
	}
	return true, progress{next, met}
}

// model is the specification for porcupine, whose inputs are operations with their results.
func (p *part) model() porcupine.Model {
	finders := map[sight]int{}
	for _, o := range p.operations {
		o.found(func(s sight, _ bool) { finders[s]++ })
	}
	return porcupine.Model{
		Init: func() interface{} { return progress{make(memory, len(p.words)), make([]int, len(p.words))} },
		Step: func(state, input, _ interface{}) (bool, interface{}) {
			return p.step(state.(progress), input.(*operation), finders)
		},
		Equal: func(a, b interface{}) bool { // who has met what follows from the operations that are done, which porcupine compares
			for n, v := range a.(progress).memory {
				if v != b.(progress).memory[n] {
					return false
				}
			}
			return true
		},
		Hash: func(state interface{}) uint64 {
			hash := uint64(14695981039346656037)
			for _, v := range state.(progress).memory {
				hash = (hash ^ v) * 1099511628211
				hash ^= hash >> 32
			}
			return hash
		},
		DescribeOperation: func(input, _ interface{}) string { return input.(*operation).String() },
		DescribeState: func(state interface{}) string {
			var words []string
			for n, v := range state.(progress).memory {
				words = append(words, fmt.Sprintf("%#x: %#x", p.words[n], v))
			}
			return strings.Join(words, ", ")
		},
	}
}

func (p *part) history() []porcupine.Operation {
	clients := map[string]int{}
	var all []porcupine.Operation
	for _, o := range p.operations {
		id, known := clients[o.client]
		if !known {
			id = len(clients)
			clients[o.client] = id
		}
		all = append(all, porcupine.Operation{ClientId: id, Input: o, Call: o.from, Return: o.until})
	}
	return all
}

func (p *part) check(limit time.Duration) porcupine.CheckResult {
	operations, possible := narrow(p.operations)
	if !possible {
		return porcupine.Illegal
	}
	return porcupine.CheckOperationsTimeout(p.model(), p.with(operations).history(), limit)
}

func (o *operation) String() string {
	var text []string
	for _, i := range o.items {
		s := fmt.Sprintf("%s %#x", i.kind, i.address)
		if i.kind != read {
			s += fmt.Sprintf(" %#x", i.value)
		}
		if i.known == value {
			s += fmt.Sprintf(" found %#x", i.found)
		} else if i.known == differed {
			s += " differed"
		}
		text = append(text, s)
	}
	how := [...]string{" - unknown", "", " - not done", " - refused"}[o.end]
	if o.cut {
		how = " - under way"
	}
	return strings.Join(text, ", ") + how
}
