// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"sync/atomic"

	"google.golang.org/protobuf/encoding/protowire"
)

// Epochs keep a stale Region from accessing bytes that now belong to another region. Each request carries the epoch that its node had when the region was last
// seen in the directory. The section Epochs of docs/internals/regions.md gives the rules and explains why they suffice.

const noEpoch = 1 // marks a served snapshot, which has no epochs; 0 means unknown

// epochs holds the region epoch of each node.
type epochs []atomic.Uint64

// record stores the epoch that a node reported.
func (e epochs) record(node int, reported uint64) {
	if node >= 0 && node < len(e) {
		if reported == 0 {
			reported = noEpoch
		}
		e[node].Store(reported)
	}
}

// forRequest returns the value of Request.region_epoch for a node.
func (e epochs) forRequest(node int) uint64 {
	if node >= len(e) {
		return 0
	}
	if epoch := e[node].Load(); epoch != noEpoch {
		return epoch
	}
	return 0
}

// differ reports whether any node's epoch has changed from the one sent with a request.
func (e epochs) differ(sent epochs) bool {
	for node := range sent {
		if epoch := sent.forRequest(node); epoch != 0 && epoch != e.forRequest(node) {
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

// nodeSpan returns the first and last node that a range spans.
func (r *Region) nodeSpan(from, length uint64) (first, last uint64) {
	first = from / r.grid.config.SegmentSize
	if length == 0 {
		return first, first
	}
	return first, (from + length - 1) / r.grid.config.SegmentSize
}

// isCurrent reports whether the epochs of these nodes are unchanged since the region was last confirmed.
func (r *Region) isCurrent(first, last uint64) bool {
	for n := first; n <= last && n < uint64(len(r.epochs)); n++ {
		if known := r.grid.epochs[n].Load(); known == 0 || r.epochs[n].Load() != known {
			return false
		}
	}
	return true
}

// A revalidationKey identifies a call of revalidate for shareWork.
type revalidationKey struct {
	region      *Region
	first, last uint64
}

// confirm checks that the region still exists, unless the epochs of the range's nodes are unchanged since the last check. It returns OutOfRange if a restore
// has made the region too short for the range.
func (r *Region) confirm(ctx context.Context, from, length uint64) error {
	if first, last := r.nodeSpan(from, length); length > 0 && !r.isCurrent(first, last) {
		revalidate := func(ctx context.Context) error { return r.revalidate(ctx, first, last) }
		if err := r.grid.shareWork(ctx, revalidationKey{r, first, last}, revalidate); err != nil {
			return err
		}
	}
	_, err := r.At(from-r.Address, length)
	return err
}

func (r *Region) revalidate(ctx context.Context, first, last uint64) error {
	g := r.grid
	ctx, cancel := g.withTimeout(ctx)
	defer cancel()
	fresh := make([]uint64, last-first+1)
	for i := range fresh {
		n := g.node(int(first) + i)
		if _, fail := n.connect(ctx); fail != nil { // the handshake reports the epoch
			return fail.within(ctx).of("region", nil, nil)
		}
		fresh[i] = g.epochs[n.number].Load()
	}
	length, err := r.currentLength(ctx, int(first), int(last))
	if err != nil {
		return err
	}
	if length == 0 {
		return r.droppedError(ctx)
	}
	for has := r.bytes.Load(); length < has && !r.bytes.CompareAndSwap(has, length); {
		has = r.bytes.Load()
	}
	for i, epoch := range fresh {
		r.epochs[first+uint64(i)].Store(epoch)
	}
	return nil
}

func (r *Region) droppedError(ctx context.Context) error {
	heir := ""
	if _, err := r.grid.Region(ctx, r.Name); err == nil {
		heir = "; there is another region of that name: open it"
	} else if !errors.Is(err, NotFound) {
		return err
	}
	return failf(NotFound, "region %s was dropped, or an older snapshot was restored%s", r.Name, heir).of("region", nil, nil)
}

// transfer reads or writes a range of the region, retrying the parts that were rejected for a stale epoch.
func (r *Region) transfer(ctx context.Context, op string, item Item) (err error) {
	ctx, admitted, err := r.grid.admitItems(ctx, op, []Item{item})
	if err != nil {
		return err
	}
	defer admitted.end(&err)
	retry := r.grid.newRetrier(op)
	defer retry.close()
	isRepeated := false // an unanswered attempt may have written some bytes
	defer func() {
		if isRepeated {
			err = markUnknown(err, op, item)
		}
	}()
	for left := []Item{item}; len(left) > 0; {
		part := left[0]
		if err := r.confirm(ctx, part.address, part.length()); err != nil {
			return err
		}
		err := r.grid.moveWith(ctx, op, 1, r.epochs, part)
		if err == nil {
			left = left[1:]
			continue
		}
		var old *Error
		if !errors.As(err, &old) || old.Status != Aborted {
			return err
		}
		var again []Item // ranges to retry because their node's epoch has changed
		for _, span := range old.Spans {
			// A write that also lost its connection may have happened. A failover causes both.
			if span.Outcome == Maybe && !r.grid.config.RetryWrites {
				old.Status = Unavailable
				return old
			}
			isRepeated = isRepeated || span.Outcome == Maybe
			if span.Outcome != Done {
				again = append(again, Item{kind: part.kind, address: span.Address, data: part.data[span.Address-part.address:][:span.Length]})
			}
		}
		left = append(again, left[1:]...)
		var late *Error
		if ctx, err = retry.next(ctx, 0, regionsKeptChanging); errors.As(err, &late) {
			late.Spans, late.changed = old.Spans, old.changed
			return late
		}
	}
	return nil
}

// markUnknown returns a copy of err that reports the outcome of the whole item as unknown.
func markUnknown(err error, op string, item Item) error {
	var failure *Error
	if !errors.As(err, &failure) {
		return err
	}
	items := []Item{item}
	return failure.of(op, items, noteAll(items, Maybe))
}

// Fence returns items that make a transaction fail with a CompareError if the region no longer exists.
func (r *Region) Fence() []Item {
	d := &directory{size: r.grid.Size(), segment: r.grid.config.SegmentSize}
	data, at := r.entry.encode(), d.entryAddress(r.entry.slot)
	const identityBytes, createdAt = 24, 40 // length of id, state, flags and address; offset of the creation time
	items := []Item{{kind: compare, address: at, data: data[:identityBytes], fixed: true},
		{kind: compare, address: at + createdAt, data: data[createdAt : createdAt+8], fixed: true}}
	if r.entry.extended {
		items = append(items, Item{kind: compare, address: at + extendedAddressAt, data: data[extendedAddressAt:][:8], fixed: true})
	}
	return items
}
