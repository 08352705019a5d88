// SPDX-License-Identifier: Apache-2.0

package mcomp

import "sort"

const (
	wordBytes = 8
	rangesMax = 1024 // of one request
)

type kind uint8

const (
	read kind = iota
	write
	compare
	add
	attempts // this and the next are no items, but limits, with delta
	wait
	step // of a dictionary or queue; delta is the length of its region
)

func (k kind) String() string {
	return [...]string{"read", "write", "compare", "add", "attempts", "wait", "step"}[k]
}

// An Item is a range of the grid, and what Multi or Transact is to do with it. Slices stay the caller's: they must stay as they are until the call returns.
type Item struct {
	kind    kind
	address uint64
	data    []byte // of add: unused
	delta   uint64
	before  *uint64
	fixed   bool // address counts from the beginning of the grid, also in a transaction on a region
	step    *stepItem
	lock    *Lock // set by Lock.Fence
}

// Read fills into with the bytes at address.
func Read(address uint64, into []byte) Item { return Item{kind: read, address: address, data: into} }

// Write stores data at address.
func Write(address uint64, data []byte) Item { return Item{kind: write, address: address, data: data} }

// Compare lets a transaction happen only if expected is what stands at address.
func Compare(address uint64, expected []byte) Item {
	return Item{kind: compare, address: address, data: expected}
}

// Add adds delta, modulo 2^64, to the 64-bit little-endian integer at address, which lies on one node and need not be aligned. For subtraction, negate:
// mcomp.Add(address, -amount, nil). What was there before goes to *before, unless that is nil.
func Add(address, delta uint64, before *uint64) Item {
	return Item{kind: add, address: address, delta: delta, before: before}
}

func (i *Item) length() uint64 {
	if i.kind == add {
		return wordBytes
	}
	if i.kind == step {
		return i.delta
	}
	return uint64(len(i.data))
}

func (i *Item) changes() bool { return i.kind == write || i.kind == add || i.kind == step }

// A part is as much of an item as lies on one node.
type part struct {
	Item
	item int    // number of the item in the call
	at   uint64 // where in the item it begins
	sent bool   // before, and nobody knows what became of it
}

// cut divides the part behind so many bytes.
func (p part) cut(bytes uint64) (part, part) {
	rest := p
	p.data, rest.data = p.data[:bytes], p.data[bytes:]
	rest.address += bytes
	rest.at += bytes
	return p, rest
}

// holds says whether a range lies in the grid. One of no length may begin at the very end.
func (g *Grid) holds(address, length uint64) bool {
	limit := g.addressLimit()
	return address <= limit && length <= limit-address
}

// check says what is wrong with the items, before anything is sent: nil is nothing.
func (g *Grid) check(items []Item) *Error {
	var changed []Span
	for i := range items {
		item := &items[i]
		length := item.length()
		if !g.holds(item.address, length) {
			return failf(OutOfRange, "%v of %d bytes at %#x does not fit in the grid of %d bytes", item.kind, length, item.address, g.addressLimit())
		}
		if item.kind == add && item.address%g.config.SegmentSize+wordBytes > g.config.SegmentSize {
			return failf(InvalidArgument, "the 64-bit word at %#x spans two nodes; it must be on a single node", item.address)
		}
		if item.changes() && length > 0 && len(items) > 1 && item.kind != step {
			changed = append(changed, Span{Address: item.address, Length: length})
		}
	}
	if len(changed) > 1 {
		sort.Slice(changed, func(i, j int) bool { return changed[i].Address < changed[j].Address })
	}
	for i := 1; i < len(changed); i++ {
		if changed[i].Address-changed[i-1].Address < changed[i-1].Length {
			return failf(InvalidArgument, "written ranges overlap at %#x", changed[i].Address)
		}
	}
	return nil
}

// A share is what a call wants of one node.
type share struct {
	node  *node
	parts []part
	step  *pbStep        // what it does to a dictionary, instead of parts; or nil
	steps []numberedStep // of a transaction with more
}

// split cuts the items, which were checked, at the borders of nodes, and appends to shares, which are empty. They are in the order of nodes, and their parts in
// the order of the items.
func (g *Grid) split(shares []share, items []Item) []share {
	for i, item := range items {
		for rest := (part{Item: item, item: i}); rest.length() > 0 && item.kind != step; {
			number := int(rest.address / g.config.SegmentSize)
			here := rest
			if left := g.config.SegmentSize - rest.address%g.config.SegmentSize; rest.length() > left {
				here, rest = rest.cut(left)
			} else {
				rest = part{}
			}
			at := g.shareOf(&shares, number)
			at.parts = append(at.parts, here)
		}
	}
	return shares
}

// shareOf finds the share of a node, or makes it.
func (g *Grid) shareOf(shares *[]share, number int) *share {
	all := *shares
	at := sort.Search(len(all), func(i int) bool { return all[i].node.number >= number })
	if at == len(all) || all[at].node.number != number {
		all = append(all, share{})
		copy(all[at+1:], all[at:])
		all[at] = share{node: g.node(number)}
		*shares = all
	}
	return &all[at]
}
