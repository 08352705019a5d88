// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"container/list"
	"context"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"
)

// Admission control for bursts. While a Grid has few calls, it only counts them. Further ones enter a window before they do any work, and wait in FIFO order
// while it is full. Calls that wait at a node use none of these windows.

const (
	windowCalls     = 512             // calls in progress in one window, and outside all windows
	nodeWindowCalls = 3 * windowCalls // calls in progress on all structures of a node, so that one that cannot grow leaves space for the others
)

// A nodeSet is a set of node numbers.
type nodeSet [nodesMax / 64]uint64

func (s *nodeSet) add(node int)      { s[node/64] |= 1 << (node % 64) }
func (s *nodeSet) has(node int) bool { return s[node/64]&(1<<(node%64)) != 0 }

func (s *nodeSet) count() (count int) {
	for _, word := range s {
		count += bits.OnesCount64(word)
	}
	return count
}

// addNodesOfRange adds the nodes that hold a range, unless it is empty or outside the grid.
func (g *Grid) addNodesOfRange(nodes *nodeSet, address, length uint64) {
	if length > 0 && g.holds(address, length) {
		for node := address / g.config.SegmentSize; node <= (address+length-1)/g.config.SegmentSize; node++ {
			nodes.add(int(node))
		}
	}
}

// A windowKey identifies the calls that wait for each other. It has their nodes, so that a node that is down holds up only its own calls.
type windowKey struct {
	nodes     nodeSet
	structure string // region name of the structure, or ""
	class     string // distinguishes calls that must not wait for the others, or ""
}

func keyOfNode(node int, class string) (key windowKey) {
	key.nodes.add(node)
	key.class = class
	return key
}

// A callWindow exists while it has calls. Its fields are guarded by windowTable.mu.
type callWindow struct {
	key      windowKey
	size     float64 // number of slots; only that of a throttle changes
	active   int
	waiters  list.List // has a channel for each waiting call, which is closed to admit it
	progress time.Time // when a call last succeeded
	blocked  int       // number of active calls that wait in `next`
	next     *callWindow

	hadConflict bool // a transaction in this throttle has met a lock
}

type windowTable struct {
	calls   atomic.Int64 // in progress or waiting
	mu      sync.Mutex
	windows map[windowKey]*callWindow
}

// A waitLimit is the default timeout of a waiting call, which restarts whenever a call ahead succeeds.
type waitLimit struct {
	since   time.Time
	timeout time.Duration // 0: none
}

func (g *Grid) newWaitLimit(ctx context.Context, op string) waitLimit {
	if _, limited := ctx.Deadline(); limited || g.config.Timeout <= 0 || withoutLimit[op] {
		return waitLimit{}
	}
	return waitLimit{time.Now(), g.config.Timeout}
}

func (l *waitLimit) left() time.Duration { return l.timeout - time.Since(l.since) }

func (l *waitLimit) restart(progress time.Time) {
	if progress.After(l.since) {
		l.since = progress
	}
}

// apply limits ctx to the remaining time. If nearly all of it remains, the call keeps its usual timeouts.
func (l *waitLimit) apply(ctx context.Context) (context.Context, context.CancelFunc) {
	if l.timeout == 0 || l.left() > l.timeout-l.timeout/8 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, l.left())
}

// get finds or creates a window. The caller must hold t.mu, and enter the window before it releases that.
func (t *windowTable) get(key windowKey, size int) *callWindow {
	w := t.windows[key]
	if w == nil {
		if t.windows == nil {
			t.windows = map[windowKey]*callWindow{}
		}
		w = &callWindow{key: key, size: float64(size)}
		t.windows[key] = w
	}
	return w
}

// tryEnter acquires a slot, if one is free.
func (w *callWindow) tryEnter() bool {
	if w.active >= int(w.size) {
		return false
	}
	w.active++
	return true
}

// enter acquires one of a window's `size` places, or returns nil if ctx or the limit ends first. held is a window in which the call has a slot, or nil.
func (t *windowTable) enter(ctx context.Context, key windowKey, size int, limit *waitLimit, held *callWindow) *callWindow {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.get(key, size)
	if w.tryEnter() {
		return w
	}
	if held != nil {
		held.blocked, held.next = held.blocked+1, w
		defer func() {
			if held.blocked--; w.progress.After(held.progress) {
				held.progress = w.progress
			}
		}()
	}
	if !t.wait(ctx, w, limit, false) {
		return nil
	}
	return w
}

// wait reports whether the call was given a slot. The caller must hold t.mu, which is released meanwhile.
func (t *windowTable) wait(ctx context.Context, w *callWindow, limit *waitLimit, inFront bool) bool {
	admitted := make(chan struct{})
	waiter := w.waiters.PushBack(admitted)
	if inFront {
		w.waiters.MoveToFront(waiter)
	}
	for {
		t.mu.Unlock()
		awaitClose(ctx, admitted, limit)
		t.mu.Lock()
		if limit.restart(w.progress); w.blocked > 0 {
			limit.restart(w.next.progress)
		}
		select {
		case <-admitted:
			return true
		default:
		}
		if ctx.Err() != nil || limit.left() <= 0 {
			w.waiters.Remove(waiter)
			return false
		}
	}
}

// awaitClose blocks until the channel is closed, or ctx or the limit ends.
func awaitClose(ctx context.Context, channel <-chan struct{}, limit *waitLimit) {
	var expired <-chan time.Time
	if limit.timeout > 0 {
		timer := time.NewTimer(limit.left())
		defer timer.Stop()
		expired = timer.C
	}
	select {
	case <-channel:
	case <-expired:
	case <-ctx.Done():
	}
}

// leave passes a call's slot to the first waiter. w may be nil.
func (t *windowTable) leave(w *callWindow, succeeded bool) {
	if w == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leaveLocked(w, succeeded)
}

func (t *windowTable) leaveLocked(w *callWindow, succeeded bool) {
	if succeeded {
		w.progress = time.Now()
	}
	w.active--
	for w.waiters.Len() > 0 && w.tryEnter() {
		close(w.waiters.Remove(w.waiters.Front()).(chan struct{}))
	}
	if w.active == 0 {
		delete(t.windows, w.key)
	}
}

// ---- admitting calls ----

// exemptKey marks a context whose calls use no window, because calls that have a slot may wait for them.
type exemptKey struct{}

func exemptFromWindows(ctx context.Context) context.Context {
	return context.WithValue(ctx, exemptKey{}, true)
}

// An admission is a call's permission to run.
type admission struct {
	table              *windowTable
	window, nodeWindow *callWindow
	cancel             context.CancelFunc // set if window is
}

// end releases the admission. *err is the call's result.
func (a *admission) end(err *error) {
	a.table.calls.Add(-1)
	if a.window != nil {
		succeeded := !mayBeTimeout(*err)
		a.table.leave(a.nodeWindow, succeeded)
		a.table.leave(a.window, succeeded)
		a.cancel()
	}
}

// mayBeTimeout reports whether an error may mean that the call has run out of time, or that its node does not respond.
func mayBeTimeout(err error) bool {
	fail, is := err.(*Error)
	return is && (fail.Err != nil || fail.Status == Unavailable || fail.Status == DeadlineExceeded || fail.Status == Cancelled)
}

// admit waits until a call may run, and returns the context for it. findKey is called only during a burst. An error reports that nothing of the items was
// done. Otherwise the caller must end the admission.
func (g *Grid) admit(ctx context.Context, op string, items []Item, findKey func() (windowKey, error)) (context.Context, admission, error) {
	t := &g.windows
	a := admission{table: t}
	if t.calls.Add(1) <= windowCalls || ctx.Value(exemptKey{}) != nil {
		return ctx, a, nil
	}
	key, err := findKey()
	if err != nil {
		t.calls.Add(-1)
		return ctx, a, err
	}
	limit := g.newWaitLimit(ctx, op)
	if a.window = t.enter(ctx, key, windowCalls, &limit, nil); a.window != nil && key.structure != "" {
		if a.nodeWindow = t.enter(ctx, windowKey{nodes: key.nodes, class: "structures"}, nodeWindowCalls, &limit, a.window); a.nodeWindow == nil {
			t.leave(a.window, false)
			a.window = nil
		}
	}
	if ctx, a.cancel = limit.apply(ctx); a.window == nil {
		defer a.cancel()
		t.calls.Add(-1)
		return ctx, a, g.explainWait(ctx, key.nodes).of(op, items, noteAll(items, NotDone))
	}
	return exemptFromWindows(ctx), a, nil
}

// explainWait returns the error of a call that has not been admitted before ctx ended.
func (g *Grid) explainWait(ctx context.Context, nodes nodeSet) *Error {
	for number := 0; number < g.listedNodes(); number++ {
		if n := g.node(number); nodes.has(number) && n.isUnreachable() {
			return n.unreachable(ctx)
		}
	}
	return failf(DeadlineExceeded, "the call was still waiting behind earlier ones of this client; it was not sent").within(ctx)
}

// admitOnNode is admit for a request to one node.
func (g *Grid) admitOnNode(ctx context.Context, op string, node int) (context.Context, admission, error) {
	return g.admit(ctx, op, nil, func() (windowKey, error) { return keyOfNode(node, op), nil })
}

// admitItems is admit for ranges and steps.
func (g *Grid) admitItems(ctx context.Context, op string, items []Item) (context.Context, admission, error) {
	admitted, a, err := g.admit(ctx, op, items, func() (key windowKey, _ error) {
		for i := range items {
			if s := items[i].step; s != nil && s.fail == nil && s.target.grid == g {
				region, err := s.target.partRegion(ctx, s.selector)
				if err != nil {
					return key, err
				}
				key.structure = s.target.region
				key.nodes.add(g.nodeAt(region.part.Address).number)
			} else {
				g.addNodesOfRange(&key.nodes, items[i].address, items[i].length())
			}
		}
		return key, nil
	})
	if a.window != nil {
		adoptSharedLayouts(items)
	}
	return admitted, a, err
}

// admit is Grid.admit for a call on some parts of a structure. selectPart returns the selectors from 0 to count-1.
func (s *structure) admit(ctx context.Context, op string, count int, selectPart func(int) partSelector) (context.Context, admission, error) {
	admitted, a, err := s.grid.admit(ctx, op, nil, func() (key windowKey, _ error) {
		parts, err := s.partRegions(ctx, isReadOp(op))
		for i := 0; err == nil && i < count; i++ {
			key.nodes.add(s.grid.nodeAt(selectPart(i).find(parts).part.Address).number)
		}
		if op == "job_keep" || op == "job_done" || op == "job_retry" { // leases must not expire behind a burst
			key.class = op
		} else {
			key.structure = s.region
		}
		return key, err
	})
	if a.window != nil { // the structure may have grown meanwhile
		s.adoptSharedLayout()
	}
	return admitted, a, err
}
