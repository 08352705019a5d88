// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"
)

// WatchMax is the maximum number of bytes that one Watch can cover.
const WatchMax = 16 << 20

const (
	watchPages     = 1024 // maximum pages per request
	watchConnPages = 8192 // maximum pages watched per connection
	gapBytes       = 8    // differences separated by at most this many equal bytes are merged
	differencesMax = 4    // maximum differences per page; the last one covers the remainder
)

// watchTimeout is how long a node may be unresponsive before it is reported as lost. An idle node responds after a third of this time.
var watchTimeout = 3 * time.Second

// A ChangeKind is the type of a Change.
type ChangeKind int

const (
	ChangeBegin ChangeKind = iota + 1 // initial contents of a part of the range; its changes are reported from now on
	ChangeBytes                       // bytes have changed
	ChangeLost                        // the part's node is not responding; the net changes are reported when it returns
	ChangeBack                        // the node is responding again
)

func (k ChangeKind) String() string { return [...]string{"", "begin", "bytes", "lost", "back"}[k] }

// A Change is an event reported by Watch. The caller owns its slices.
type Change struct {
	Kind            ChangeKind
	Node            int
	Address, Length uint64 // for ChangeBytes, the changed range, which may include gaps of up to 8 equal bytes; otherwise the part
	Before          []byte // old contents, for ChangeBytes
	After           []byte // new contents, for ChangeBytes and ChangeBegin

	// Writes is, for ChangeBytes, the number of writes to the page since the last poll, or 0 if unknown. More than 1 means that intermediate states were
	// missed, or that other bytes of the page were written.
	Writes uint64

	Err error // the cause, for ChangeLost
}

// Watch reports changes to a range, which may span nodes, until the loop exits or ctx is done:
//
//	for change, err := range grid.Watch(ctx, address, length) {
//		if err != nil {
//			return err // ctx is done, or permission was denied
//		}
//		copy(known[change.Address-address:], change.After) // mirrors the range once each part has sent ChangeBegin
//	}
//
// Losing a node does not stop the watch: it resumes when the node returns, even if its memory was lost. Changes less than 200 ms apart may be coalesced, and a
// change undone within that time may be missed. Events do not accumulate while the loop body runs, and watching does not slow down writers.
func (g *Grid) Watch(ctx context.Context, address, length uint64) iter.Seq2[Change, error] {
	return g.watch(ctx, address, length, nil)
}

// watch implements Watch. region is the region that contains the range, or nil for raw addresses.
func (g *Grid) watch(ctx context.Context, address, length uint64, region *Region) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		if fail := g.checkWatch(address, length); fail != nil {
			yield(Change{}, fail.of("watch", nil, nil))
			return
		}
		inner, stop := context.WithCancel(ctx)
		events := make(chan watchEvent)
		var parts sync.WaitGroup
		defer parts.Wait()
		defer stop()
		for length > 0 {
			p := g.watchPart(address, length)
			p.region = region
			address, length = address+p.request.Length, length-p.request.Length
			parts.Go(func() { p.follow(inner, events) })
		}
		for {
			select {
			case n := <-events:
				if !yield(n.Change, n.err) || n.err != nil {
					return
				}
			case <-ctx.Done():
				yield(Change{}, failf(ended(ctx), "the watch has ended%s", because(ctx)).within(ctx).of("watch", nil, nil))
				return
			}
		}
	}
}

func (g *Grid) checkWatch(address, length uint64) *Error {
	if !g.holds(address, length) {
		return failf(OutOfRange, "%d bytes at %#x do not fit in the grid of %d bytes", length, address, g.addressLimit())
	}
	if length == 0 || length > WatchMax {
		return failf(InvalidArgument, "cannot watch %d bytes: the length must be at least 1 and at most %d", length, WatchMax)
	}
	return nil
}

// A watchEvent is a change, or the error that stops the watch.
type watchEvent struct {
	Change
	err error
}

// A watchedPart is the portion of a range that one request can watch. A request is always in flight, except while its response is being delivered. Each request
// carries the page versions seen so far, so a lost connection loses no changes.
type watchedPart struct {
	node    *node
	region  *Region // region that contains the part, or nil
	request pbWatch
	bytes   []byte // contents as last reported
	begun   bool   // the initial contents have been received
	lost    bool
}

// watchPart returns a part that covers as much of the start of the range as possible.
func (g *Grid) watchPart(address, length uint64) *watchedPart {
	length = min(length, g.config.SegmentSize-address%g.config.SegmentSize, watchPages*pageBytes-address%pageBytes)
	p := &watchedPart{node: g.nodeAt(address), bytes: make([]byte, length)}
	p.request.Address, p.request.Length, p.request.WaitMs = address, length, uint32(watchTimeout.Milliseconds()/3)
	p.request.Seen = make([]uint64, (address+length-1)/pageBytes-address/pageBytes+1)
	return p
}

// pageRange returns the offsets of a page's bytes within the part.
func (p *watchedPart) pageRange(page uint32) (from, to uint64) {
	before := p.request.Address % pageBytes
	if page > 0 {
		from = uint64(page)*pageBytes - before
	}
	return from, min(uint64(page+1)*pageBytes-before, p.request.Length)
}

// isValidResponse reports whether a Watch response is well formed.
func (p *watchedPart) isValidResponse(response *pbResponse) bool {
	for _, page := range response.GetWatch().GetPages() {
		if int(page.Index) >= len(p.request.Seen) || page.Version == 0 {
			return false
		}
		if from, to := p.pageRange(page.Index); uint64(len(page.Data)) != to-from {
			return false
		}
	}
	return response.GetWatch() != nil
}

// follow sends the part's events until ctx is done or a permanent error occurs.
func (p *watchedPart) follow(ctx context.Context, to chan<- watchEvent) {
	w := p.node.watch(len(p.request.Seen))
	defer p.node.unwatch(w, len(p.request.Seen))
	emit := func(what watchEvent) bool {
		select {
		case to <- what:
			return what.err == nil
		case <-ctx.Done():
			return false
		}
	}
	part := func(kind ChangeKind) watchEvent {
		return watchEvent{Kind: kind, Node: p.node.number, Address: p.request.Address, Length: p.request.Length}
	}
	for going := true; going; {
		limited, cancel := context.WithTimeout(ctx, watchTimeout)
		response, fail := p.poll(limited, w.node)
		cancel()
		switch {
		case ctx.Err() != nil:
			return
		case fail == nil:
			if p.lost {
				p.lost = false
				going = emit(part(ChangeBack))
			}
			going = going && p.applyResult(response.GetWatch(), emit)
			if going && !p.begun && p.hasAllPages() {
				p.begun = true
				begin := part(ChangeBegin)
				begin.After = slices.Clone(p.bytes)
				going = emit(begin)
			}
		case fail.Status == Aborted && p.region != nil: // the next poll rechecks that the region exists
		case fail.Status != Unavailable && fail.Status != DeadlineExceeded && fail.Status != ResourceExhausted: // permanent error
			going = emit(watchEvent{err: fail.of("watch", nil, nil)})
		case !p.lost:
			p.lost = true
			lost := part(ChangeLost)
			lost.Err = fail.of("watch", nil, nil)
			going = emit(lost)
		}
	}
}

// poll waits for changes. It fails if the part's region no longer exists.
func (p *watchedPart) poll(ctx context.Context, n *node) (response *pbResponse, fail *Error) {
	request := &pbRequest{Op: &pbRequest_Watch{Watch: &p.request}}
	if p.region != nil {
		if err := p.region.confirm(ctx, p.request.Address, p.request.Length); errors.As(err, &fail) {
			return nil, fail
		}
		request.RegionEpoch = p.region.epochs.forRequest(n.number)
	}
	return n.ask(ctx, request, p.isValidResponse)
}

func (p *watchedPart) hasAllPages() bool {
	return !slices.Contains(p.request.Seen, 0)
}

// applyResult reports the changes in a response. It returns false if the consumer has stopped.
func (p *watchedPart) applyResult(result *pbWatchResult, emit func(watchEvent) bool) bool {
	if result.SegmentId != p.request.SegmentId { // the segment was replaced, so the old versions are meaningless
		p.request.SegmentId = result.SegmentId
		p.request.Seen = make([]uint64, len(p.request.Seen))
	}
	for _, page := range result.Pages {
		from, to := p.pageRange(page.Index)
		known, writes := p.bytes[from:to], uint64(0)
		if seen := p.request.Seen[page.Index]; seen != 0 {
			writes = page.Version - seen
		}
		for at, found := 0, 0; p.begun; found++ {
			gap := gapBytes
			if found+1 == differencesMax {
				gap = len(known)
			}
			begin, end := nextDifference(known, page.Data, at, gap)
			if begin == end {
				break
			}
			at = end
			change := Change{Kind: ChangeBytes, Node: p.node.number, Address: p.request.Address + from + uint64(begin), Length: uint64(end - begin),
				Before: append([]byte(nil), known[begin:end]...), After: page.Data[begin:end:end], Writes: writes}
			if !emit(watchEvent{Change: change}) {
				return false
			}
		}
		copy(known, page.Data)
		p.request.Seen[page.Index] = page.Version
	}
	return true
}

// nextDifference finds the next run of differing bytes, merging runs separated by at most `gap` equal bytes.
func nextDifference(before, after []byte, at, gap int) (begin, end int) {
	if bytes.Equal(before[at:], after[at:]) {
		return at, at
	}
	for begin = at; before[begin] == after[begin]; begin++ {
	}
	end = begin + 1
	for i := end; i < len(before) && i-end <= gap; i++ {
		if before[i] != after[i] {
			end = i + 1
		}
	}
	return begin, end
}

// ---- connections ----

// A watcher is a connection to a node, with the number of pages watched on it. The first watcher uses the node's main connection.
type watcher struct {
	node  *node
	pages int
}

// watch returns a connection with capacity for `pages` more pages. The caller must call unwatch.
func (n *node) watch(pages int) *watcher {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.watchers) == 0 {
		n.watchers = []*watcher{{node: n}}
	}
	for _, w := range n.watchers {
		if w.pages+pages <= watchConnPages {
			w.pages += pages
			return w
		}
	}
	w := &watcher{&node{grid: n.grid, number: n.number, addresses: n.addresses, closed: n.closed}, pages}
	n.watchers = append(n.watchers, w)
	return w
}

func (n *node) unwatch(w *watcher, pages int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	w.pages -= pages
}
