// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"sync/atomic"

	"google.golang.org/protobuf/encoding/protowire"
)

// No region that was opened uses bytes that belong to another one by now: requests for it carry the epochs that the nodes had when the directory was seen to
// have it. docs/regions.md, section Epochs, has the rules, and why they are enough.

const noEpoch = 1 // the node is older, and refuses nothing. 0: not known

// epochs are those of all nodes.
type epochs []atomic.Uint64

// learn notes what a node tells.
func (e epochs) learn(node int, told uint64) {
	if node >= 0 && node < len(e) {
		if told == 0 {
			told = noEpoch
		}
		e[node].Store(told)
	}
}

// of is Request.region_epoch for a node.
func (e epochs) of(node int) uint64 {
	if e == nil {
		return 0
	}
	if epoch := e[node].Load(); epoch != noEpoch {
		return epoch
	}
	return 0
}

// differ says whether a node has another epoch by now than a request has carried.
func (e epochs) differ(sent epochs) bool {
	for node := range sent {
		if epoch := sent.of(node); epoch != 0 && epoch != e.of(node) {
			return true
		}
	}
	return false
}

// appendEpoch encodes the field `region_epoch` of a Request, unless it is 0.
func appendEpoch(b []byte, epoch uint64) []byte {
	if epoch == 0 {
		return b
	}
	return protowire.AppendFixed64(protowire.AppendTag(b, 3, protowire.Fixed64Type), epoch)
}

// renew has the nodes of a range begin new epochs, since its bytes change hands: before a region gets them, before it is looked whether they are zero, and
// after one has lost them. When it returns nil, nobody writes there any more for a region that is gone.
func (g *Grid) renew(ctx context.Context, from, to uint64) error {
	ctx, cancel := g.limited(ctx)
	defer cancel()
	for n := from / g.config.SegmentSize; from < to && n <= (to-1)/g.config.SegmentSize; n++ {
		response, fail := g.nodes[n].ask(ctx, &pbRequest{Op: &pbRequest_NewRegionEpoch{NewRegionEpoch: &pbNewRegionEpoch{}}},
			func(r *pbResponse) bool { return r.GetNewRegionEpoch() != nil })
		if fail != nil && fail.Status != Unimplemented {
			return fail.of("region", nil, nil)
		}
		if fail == nil {
			g.epochs.learn(int(n), response.GetNewRegionEpoch().RegionEpoch)
		}
	}
	return nil
}

// nodes are the first and the last that a range lies on.
func (r *Region) nodes(from, length uint64) (first, last uint64) {
	first = from / r.grid.config.SegmentSize
	if length == 0 {
		return first, first
	}
	return first, (from + length - 1) / r.grid.config.SegmentSize
}

// isCurrent says whether nothing has happened on these nodes since the region was confirmed.
func (r *Region) isCurrent(first, last uint64) bool {
	for n := first; n <= last && n < uint64(len(r.epochs)); n++ {
		if known := r.grid.epochs[n].Load(); known == 0 || r.epochs[n].Load() != known {
			return false
		}
	}
	return true
}

// confirm knows the epochs of the nodes of a range, and then sees that the region is still there, unless that is so already. After a restore, it may be there
// and shorter: OutOfRange.
func (r *Region) confirm(ctx context.Context, from, length uint64) error {
	if first, last := r.nodes(from, length); length > 0 && !r.isCurrent(first, last) {
		if err := r.look(ctx, first, last); err != nil {
			return err
		}
	}
	_, err := r.At(from-r.Address, length)
	return err
}

func (r *Region) look(ctx context.Context, first, last uint64) error {
	g := r.grid
	ctx, cancel := g.limited(ctx)
	defer cancel()
	fresh := make([]uint64, last-first+1)
	for i := range fresh {
		n := g.nodes[first+uint64(i)]
		if _, fail := n.connect(ctx); fail != nil { // which tells it
			return fail.within(ctx).of("region", nil, nil)
		}
		fresh[i] = g.epochs[n.number].Load()
	}
	d := &directory{size: g.Size(), segment: g.config.SegmentSize}
	header, data := make([]byte, dirHeader), make([]byte, dirEntry)
	if err := g.Multi(ctx, Read(d.top(), header), Read(d.entryAddress(r.place), data)); err != nil {
		return err
	}
	d, fail := decodeDirectory(g.Size(), g.config.SegmentSize, header)
	if fail != nil || r.place >= d.used {
		return r.gone(ctx)
	}
	length := r.find(d, data)
	if length == 0 {
		return r.gone(ctx)
	}
	for has := r.bytes.Load(); length < has && !r.bytes.CompareAndSwap(has, length); {
		has = r.bytes.Load()
	}
	for i, epoch := range fresh {
		r.epochs[first+uint64(i)].Store(epoch)
	}
	return nil
}

// find tells the length of the region, if this is its entry, and else 0. After a restore, another region may have got the same id.
func (r *Region) find(d *directory, data []byte) uint64 {
	e, sound := d.decodeEntry(data)
	if sound && e.state == regionInUse && e.ID == r.ID && e.Name == r.Name && e.Address == r.Address && e.Created.Equal(r.Created) {
		return e.Length
	}
	return 0
}

func (r *Region) gone(ctx context.Context) error {
	heir := ""
	if _, err := r.grid.Region(ctx, r.Name); err == nil {
		heir = "; there is another region of that name: open it"
	} else if !errors.Is(err, NotFound) {
		return err
	}
	return failf(NotFound, "region %s was dropped, or an older snapshot was restored%s", r.Name, heir).of("region", nil, nil)
}

// move reads or writes a part of the region.
func (r *Region) move(ctx context.Context, op string, item Item) error {
	for left := []Item{item}; len(left) > 0; {
		part := left[0]
		if err := r.confirm(ctx, part.address, part.length()); err != nil {
			return err
		}
		err := r.grid.moveWith(ctx, op, 1, r.epochs, part)
		var old *Error
		if !errors.As(err, &old) || old.Status != Aborted {
			if err != nil {
				return err
			}
			left = left[1:]
			continue
		}
		var again []Item // some nodes have another epoch by now: what was not done
		for _, span := range old.Spans {
			if span.Outcome == Maybe { // of a write whose connection was lost besides
				old.Status = Unavailable
				return old
			}
			if span.Outcome == NotDone {
				again = append(again, Item{kind: part.kind, address: span.Address, data: part.data[span.Address-part.address:][:span.Length]})
			}
		}
		left = append(again, left[1:]...)
	}
	return nil
}

// Fence lets a transaction fail with a CompareError if the region is gone.
func (r *Region) Fence() []Item {
	d := &directory{size: r.grid.Size(), segment: r.grid.config.SegmentSize}
	e := entry{RegionInfo: r.RegionInfo, state: regionInUse, place: r.place}
	data, at := e.encode(), d.entryAddress(r.place)
	const placeBytes, createdAt = 24, 40 // id, state, flags and address; time of creation
	return []Item{{kind: compare, address: at, data: data[:placeBytes], fixed: true},
		{kind: compare, address: at + createdAt, data: data[createdAt : createdAt+8], fixed: true}}
}
