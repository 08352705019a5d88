// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"encoding/binary"
	"errors"
	"time"
)

const waitMargin = 400 * time.Millisecond // a wait on the node times out up to this long before the caller's deadline

// Transact is like Grid.Transact, but the items use offsets into the region instead of addresses:
//
//	err := region.Transact(ctx, mcomp.Compare(0, old), mcomp.Add(8, 1, nil))
//
// The items may include Lock.Fence and the Fence of another region.
func (r *Region) Transact(ctx context.Context, items ...Item) error {
	return r.transact(ctx, "transact", items)
}

func (r *Region) transact(ctx context.Context, op string, items []Item) (err error) {
	placed := append([]Item(nil), items...)
	regionItems := make([]*Item, 0, 4) // on the stack for most transactions
	for i := range placed {
		item := &placed[i]
		if item.kind > add || item.fixed {
			continue
		}
		address, err := r.At(item.address, item.length())
		if err != nil {
			return err
		}
		item.address = address
		regionItems = append(regionItems, item)
	}
	if waitOfItems(placed) == 0 {
		var admitted admission
		if ctx, admitted, err = r.grid.admitItems(ctx, op, placed); err != nil {
			return err
		}
		defer admitted.end(&err)
	}
	retry := r.grid.newRetrier(op)
	defer retry.close()
	for {
		epochs, err := r.confirmItems(ctx, regionItems)
		if err != nil {
			return err
		}
		if err = r.grid.transactWith(ctx, op, placed, epochs); err == nil {
			return nil
		}
		var refused *Error
		if !errors.As(err, &refused) || refused.Status != Aborted || !refused.Unchanged() || !r.grid.epochs.differ(epochs) {
			return err
		}
		if ctx, err = retry.next(ctx, waitOfItems(placed), regionsKeptChanging); err != nil {
			return err
		}
	}
}

// confirmItems checks that the region contains the items' ranges, and returns the epochs of only the nodes that they touch.
func (r *Region) confirmItems(ctx context.Context, regionItems []*Item) (epochs, error) {
	seen := make(epochs, len(r.epochs))
	for _, item := range regionItems {
		if err := r.confirm(ctx, item.address, item.length()); err != nil {
			return nil, err
		}
		first, last := r.nodeSpan(item.address, item.length())
		for n := first; n <= last && n < uint64(len(seen)); n++ {
			seen[n].Store(r.epochs[n].Load())
		}
	}
	return seen, nil
}

// FetchAdd is like Grid.FetchAdd, but takes an offset into the region.
func (r *Region) FetchAdd(ctx context.Context, offset, delta uint64) (before uint64, err error) {
	err = r.transact(ctx, "fetch_add", []Item{Add(offset, delta, &before)})
	return before, err
}

// CompareAndSwap is like Grid.CompareAndSwap, but takes an offset into the region.
func (r *Region) CompareAndSwap(ctx context.Context, offset, expected, desired uint64) (found uint64, swapped bool, err error) {
	var words [2 * wordBytes]byte
	binary.LittleEndian.PutUint64(words[:], expected)
	binary.LittleEndian.PutUint64(words[wordBytes:], desired)
	address, err := r.At(offset, wordBytes)
	if err != nil {
		return 0, false, err
	}
	if fail := r.grid.check([]Item{Add(address, 0, nil)}); fail != nil { // the word must be on one node
		return 0, false, fail.of("compare_and_swap", nil, nil)
	}
	for {
		err = r.transact(ctx, "compare_and_swap", []Item{Compare(offset, words[:wordBytes]), Write(offset, words[wordBytes:])})
		other := failedCompares(err)
		if other == nil {
			return expected, err == nil, err
		}
		if len(other.Failed[0].Found) == wordBytes {
			return binary.LittleEndian.Uint64(other.Failed[0].Found), false, nil
		} // a replayed response omits the value found, so retry
	}
}

// Wait blocks until the bytes at offset equal expected, or fails with DeadlineExceeded if they still differ when ctx expires. The bytes must be on one node.
// Waiting does not slow down writers.
func (r *Region) Wait(ctx context.Context, offset uint64, expected []byte) error {
	for {
		most, isLast := time.Duration(waitMost), false
		if deadline, limited := ctx.Deadline(); limited {
			left := time.Until(deadline)
			margin := min(left/2, waitMargin)
			if isLast = left-margin <= most; isLast {
				most = left - margin
			}
		}
		err := r.transact(ctx, "wait", []Item{Compare(offset, expected), Wait(fromMs(delayMs(most)))})
		wasCutShort := isLast && errors.Is(err, Aborted) && !errors.Is(ctx.Err(), context.Canceled) // before the node could compare the bytes
		if failedCompares(err) == nil && !wasCutShort {
			return err
		}
		if isLast {
			fail := failf(DeadlineExceeded, "the %d bytes from byte %d of region %s on are not the expected ones yet", len(expected), offset, r.Name)
			fail.Err = context.DeadlineExceeded
			return fail.of("wait", nil, nil)
		}
	}
}
