// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"log"
	"math"
	"slices"
	"time"
)

// A Hook observes a Grid, for metrics, tracing and logging. Any field may be nil. The functions may be called concurrently.
type Hook struct {
	// Call wraps each call of the Grid. It runs the call by invoking next with ctx or a derived context, and its result is returned to the caller. It can
	// therefore time, trace or reject the call. Composite calls, such as those of regions and streams, appear as their underlying calls. Watch and WatchLock
	// are not intercepted.
	Call func(ctx context.Context, call Call, next func(context.Context) error) error

	// Connected is called when a connection to a node is ready. It must not block.
	Connected func(node int, address string)

	// Disconnected is called with the error when a connection is lost or cannot be established. It must not block.
	Disconnected func(node int, address string, reason error)

	// Warning is called with a warning about a call that has succeeded, such as an ignored option. If no hook has this function,
	// warnings are logged with package log.
	Warning func(text string)
}

// A Call describes the call that Hook.Call intercepts.
type Call struct {
	Grid    string  // name of the grid
	Op      string  // as in Error.Op: "read", "write", "fetch_add", "transact" …
	Ranges  []Range // ranges that the call reads, compares or writes
	Node    int     // target node, or -1 if there are several
	Address string  // "host:port" of the target node

	wait time.Duration // how long the node may wait for a transaction's compares, log entries or jobs
}

// A Range is a range of bytes in the grid.
type Range struct{ Address, Length uint64 }

// AddHook adds a hook after those in Config.Hooks. Hooks nest, with the first one outermost.
func (g *Grid) AddHook(hook Hook) {
	for {
		old := g.hooks.Load()
		hooks := []Hook{hook}
		if old != nil {
			hooks = append(slices.Clip(*old), hook)
		}
		if g.hooks.CompareAndSwap(old, &hooks) {
			return
		}
	}
}

// observe runs a call through the hooks. The grid must have at least one hook.
func (g *Grid) observe(ctx context.Context, op string, node int, items []Item, do func(context.Context) error) error {
	call := Call{Grid: g.config.Grid, Op: op, Node: node}
	first, last := uint64(math.MaxUint64), uint64(0) // lowest and highest node accessed
	for i := range items {
		address, length := items[i].address, items[i].length()
		if items[i].kind == wait {
			call.wait = time.Duration(items[i].delta)
		}
		if items[i].kind < attempts {
			call.Ranges = append(call.Ranges, Range{address, length})
		}
		if length > 0 && g.holds(address, length) {
			first, last = min(first, address/g.config.SegmentSize), max(last, (address+length-1)/g.config.SegmentSize)
		}
	}
	if first == last {
		call.Node = int(first)
	}
	if call.Node >= 0 && call.Node < g.listedNodes() {
		call.Address = g.node(call.Node).address()
	}
	for _, h := range slices.Backward(*g.hooks.Load()) {
		if hook, next := h.Call, do; hook != nil {
			do = func(ctx context.Context) error { return hook(ctx, call, next) }
		}
	}
	return do(ctx)
}

// observed runs a call that has no ranges, through the hooks if there are any.
func (g *Grid) observed(ctx context.Context, op string, node int, do func(context.Context) error) error {
	if g.hooks.Load() == nil {
		return do(ctx)
	}
	return g.observe(ctx, op, node, nil, do)
}

// notifyHooks calls the Connected hooks if reason is nil, and the Disconnected hooks otherwise.
func (n *node) notifyHooks(reason *Error) {
	hooks := n.grid.hooks.Load()
	if hooks == nil || n.isClosed() {
		return
	}
	for _, hook := range *hooks {
		if reason == nil && hook.Connected != nil {
			hook.Connected(n.number, n.address())
		}
		if reason != nil && hook.Disconnected != nil {
			hook.Disconnected(n.number, n.address(), reason)
		}
	}
}

// warn reports a warning, unless it is empty.
func (g *Grid) warn(text string) {
	if text == "" {
		return
	}
	reported := false
	if hooks := g.hooks.Load(); hooks != nil {
		for _, hook := range *hooks {
			if hook.Warning != nil {
				hook.Warning(text)
				reported = true
			}
		}
	}
	if !reported {
		log.Printf("mcomp: warning: %s", text)
	}
}

func (n *node) isClosed() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.closed
}
