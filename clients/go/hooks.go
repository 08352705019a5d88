// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"math"
	"time"
)

// A Hook sees what a Grid does, for metrics, traces and logs. Each field may be nil. Goroutines call it at the same time.
type Hook struct {
	// Call is called in place of each call of the Grid, and makes it by calling next, with ctx or one made of it. What it returns is what the caller gets. So it
	// measures the call, puts it into a span, or refuses it. Calls that consist of others, as those of regions and streams do, are seen as these; Watch and
	// WatchLock are not seen.
	Call func(ctx context.Context, call Call, next func(context.Context) error) error

	// Connected is called when a connection to a node can be used. It must not block.
	Connected func(node int, address string)

	// Disconnected is called when such a connection is lost, or one could not be made: why tells. It must not block.
	Disconnected func(node int, address string, why error)
}

// A Call is what Hook.Call is told of a call.
type Call struct {
	Grid    string  // name of the grid
	Op      string  // as in Error.Op: "read", "write", "fetch_add", "transact" …
	Ranges  []Range // that it reads, compares or writes
	Node    int     // that it is about, or -1: there are several
	Address string  // "host:port" of this node

	wait time.Duration // that the node is to wait for the compares of a transaction, or for entries of a log
}

// A Range is one of the grid.
type Range struct{ Address, Length uint64 }

// AddHook adds one to those of Config.Hooks. The first sees a call before the others do, and its end after them.
func (g *Grid) AddHook(hook Hook) {
	for {
		old := g.hooks.Load()
		hooks := []Hook{hook}
		if old != nil {
			hooks = append(append([]Hook(nil), *old...), hook)
		}
		if g.hooks.CompareAndSwap(old, &hooks) {
			return
		}
	}
}

// observe makes a call through the hooks, of which there are some.
func (g *Grid) observe(ctx context.Context, op string, node int, items []Item, do func(context.Context) error) error {
	call := Call{Grid: g.config.Grid, Op: op, Node: node}
	first, last := uint64(math.MaxUint64), uint64(0) // nodes
	for i := range items {
		address, length := items[i].address, items[i].length()
		if items[i].kind == wait {
			call.wait = time.Duration(items[i].delta) * time.Millisecond
		}
		if items[i].kind < attempts {
			call.Ranges = append(call.Ranges, Range{address, length})
		}
		if length > 0 && g.holds(address, length) {
			if from := address / g.config.SegmentSize; from < first {
				first = from
			}
			if to := (address + length - 1) / g.config.SegmentSize; to > last {
				last = to
			}
		}
	}
	if first == last {
		call.Node = int(first)
	}
	if call.Node >= 0 && call.Node < len(g.nodes) {
		call.Address = g.nodes[call.Node].address
	}
	hooks := *g.hooks.Load()
	for i := len(hooks) - 1; i >= 0; i-- {
		if hook, next := hooks[i].Call, do; hook != nil {
			do = func(ctx context.Context) error { return hook(ctx, call, next) }
		}
	}
	return do(ctx)
}

// observed makes a call that is not about ranges, through the hooks if there are some.
func (g *Grid) observed(ctx context.Context, op string, node int, do func(context.Context) error) error {
	if g.hooks.Load() == nil {
		return do(ctx)
	}
	return g.observe(ctx, op, node, nil, do)
}

// tell tells all hooks of a connection. why nil: it was made.
func (n *node) tell(why *Error) {
	hooks := n.grid.hooks.Load()
	if hooks == nil || n.isClosed() {
		return
	}
	for _, hook := range *hooks {
		if why == nil && hook.Connected != nil {
			hook.Connected(n.number, n.address)
		}
		if why != nil && hook.Disconnected != nil {
			hook.Disconnected(n.number, n.address, why)
		}
	}
}

func (n *node) isClosed() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.closed
}
