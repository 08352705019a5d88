// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	openTimeout  = 10 * time.Second // of Open, if its context has no deadline
	closeTimeout = time.Second      // for nodes to answer what they were asked before Close
)

// A Grid is a client of one grid. Any number of goroutines use it at once. They share one connection to each node, on which their requests are under way side
// by side.
type Grid struct {
	config    Config
	identity  *identity               // nil: the grid is not secured
	nodes     []*node                 // the initial nodes
	added     atomic.Pointer[[]*node] // the added nodes whose addresses are known; replaced under mu
	joined    atomic.Int32            // how many of those are known to have joined
	life      context.Context         // ends with Close
	stop      context.CancelFunc
	locator   locator
	lineLocks lineLocks
	epochs    epochs          // as last told (epochs.go)
	end       atomic.Int32    // endUnknown, endKnown or endOwn
	memory    []atomic.Uint64 // the segment_id that each node had at first
	hooks     atomic.Pointer[[]Hook]
	near      nearCaches

	windows    windowTable
	sharedWork workTable
	layouts    layoutTable
	warned     sync.Map // the subjects of warnOnce

	mu      sync.Mutex
	closing bool
	closed  bool                  // the nodes are being closed, so new ones start closed
	held    map[*jobHold]struct{} // jobs that the program has
	ballots sync.WaitGroup        // those that go on without a caller
	work    sync.WaitGroup        // connections

	refusesJobs bool                                   // Close has begun
	takes       map[context.Context]context.CancelFunc // calls of Take in progress
	taking      sync.WaitGroup                         // counts these calls, and their requests that outlive them
}

// Open makes a client of the grid that a configuration file describes, and waits until one of its nodes has confirmed that. In place of the path there may be a
// connection string, such as "mcomp://10.0.0.1:7100/GRID?timeout=5s". "" stands for the connection string in $MCOMP_URL, else for the usual files, as
// ReadConfig tells, else for mcomp://127.0.0.1:7100, where "mcomp dev" listens.
// Open gives up when ctx ends, or after 10 s if that has no deadline. The caller ends the client with Close.
func Open(ctx context.Context, path string) (*Grid, error) {
	if path == "" && isConfigAbsent() {
		return openDefaultGrid(ctx)
	}
	config, err := loadConfig(path)
	if err != nil {
		return nil, err
	}
	return config.Open(ctx)
}

// Open is for configurations that do not come from a file, or were changed since. One without SegmentSize is completed by the nodes, as Connect tells.
func (c *Config) Open(ctx context.Context) (*Grid, error) {
	if fail := firstError(checkUnit("Config.Timeout", c.Timeout), checkUnit("Config.ConnectTimeout", c.ConnectTimeout)); fail != nil {
		return nil, fail.of("open", nil, nil)
	}
	config := *c
	config.Nodes = append([]string(nil), c.Nodes...)
	config.SnapshotAddresses = append([]string(nil), c.SnapshotAddresses...)
	config.SecondAddresses = append([]string(nil), c.SecondAddresses...)
	config.SecondSnapshotAddresses = append([]string(nil), c.SecondSnapshotAddresses...)
	config.AddedNodes = append([]NodeConfig(nil), c.AddedNodes...)
	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, openTimeout)
		defer cancel()
	}
	if config.SegmentSize == 0 && len(config.Nodes) > 0 {
		if fail := config.discover(ctx); fail != nil {
			return nil, fail.of("open", nil, nil)
		}
	}
	if _, wrong := config.check(); wrong != "" {
		return nil, failf(InvalidArgument, "%s", wrong).of("open", nil, nil)
	}
	if ctx.Err() != nil {
		return nil, failf(DeadlineExceeded, "the deadline had already passed").within(ctx).of("open", nil, nil)
	}
	id, fail := config.identity()
	if fail != nil {
		return nil, fail.of("open", nil, nil)
	}
	g := newGrid(config, id)
	if config.Timeout > 0 {
		g.AddHook(timeoutHook(config.Timeout))
	}
	for _, hook := range config.Hooks {
		g.AddHook(hook)
	}
	if config.Lazy {
		return g, nil
	}
	if _, fail := g.greet(ctx); fail != nil {
		g.Close()
		return nil, fail.of("open", nil, nil)
	}
	return g, nil
}

func newGrid(config Config, id *identity) *Grid {
	g := &Grid{config: config, identity: id, memory: make([]atomic.Uint64, nodesMax), epochs: make(epochs, nodesMax)}
	g.life, g.stop = context.WithCancel(context.Background())
	for i := range config.Nodes {
		g.nodes = append(g.nodes, g.newNode(i, config.initialNode(i)))
	}
	g.recordGrowth(0, config.AddedNodes)
	return g
}

// newClient returns a separate client of the same grid, which starts with the current addresses of the initial nodes.
func (g *Grid) newClient() *Grid {
	client := newGrid(g.config, g.identity)
	client.locator.firstHash.Store(g.locator.firstHash.Load())
	for number, n := range client.nodes {
		n.addresses.set(g.nodes[number].config())
	}
	return client
}

func (g *Grid) newNode(number int, config NodeConfig) *node {
	return &node{grid: g, number: number, addresses: newNodeAddresses(config), closed: g.closed, turns: make(chan struct{}, lanesUsual)}
}

// greet asks one node after the other, from any on, until one answers.
func (g *Grid) greet(ctx context.Context) (*conn, *Error) {
	var refusal *Error // of a certificate, which may concern only one node
	first := rand.IntN(len(g.nodes))
	for i := 0; refusal == nil || i < len(g.nodes); i++ {
		n := g.nodes[(first+i)%len(g.nodes)]
		a, _ := n.latest()
		select {
		case <-a.made:
		case <-ctx.Done():
			if refusal == nil {
				refusal = n.unreachable(ctx)
			}
			return nil, refusal
		}
		if a.fail != nil && a.fail.Status == Unauthenticated {
			refusal = a.fail
		} else if a.conn != nil || a.fail != nil {
			return a.conn, a.fail
		}
	}
	return nil, refusal
}

// Close ends the client. Jobs that the program has are given back. Nodes get a moment to answer what is under way; what they do not answer fails.
// A Worker whose context is done first gets its grace period.
func (g *Grid) Close() error {
	g.cancelTakes()
	g.awaitStoppedWorkers()
	g.mu.Lock()
	g.closing = true
	g.mu.Unlock()
	g.releaseJobs()
	ballots := make(chan struct{})
	go func() {
		g.ballots.Wait()
		close(ballots)
	}()
	timer := time.NewTimer(closeTimeout)
	defer timer.Stop()
	select {
	case <-ballots:
	case <-timer.C: // the nodes finish them among themselves
	}
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	for number := 0; number < g.listedNodes(); number++ {
		g.node(number).close()
	}
	g.stop()
	g.work.Wait()
	g.near.invalidateAll()
	return nil
}

// beginBallot counts a transaction that goes on without its caller, unless the client is about to end.
func (g *Grid) beginBallot() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closing {
		g.ballots.Add(1)
	}
	return !g.closing
}

// Size is the number of bytes of the initial nodes. It does not change when nodes are added; see TotalSize.
func (g *Grid) Size() uint64 { return g.config.SegmentSize * uint64(len(g.nodes)) }

// Config is what the grid was opened with.
func (g *Grid) Config() Config {
	config := g.config
	config.origin = configOrigin{} // equal settings compare as equal
	return config
}

// ---- reading and writing ----

// Read fills into with the bytes at address.
func (g *Grid) Read(ctx context.Context, address uint64, into []byte) error {
	return g.move(ctx, "read", 1, Read(address, into))
}

// Write stores data at address. When it returns nil, the bytes survive the death of the servers' processes.
func (g *Grid) Write(ctx context.Context, address uint64, data []byte) error {
	return g.move(ctx, "write", 1, Write(address, data))
}

// Multi reads and writes several ranges in as few requests as possible: what it reads and writes on one node is one atomic operation, as far as
// Config.MaxMessage bytes and 1024 ranges allow, in which the reads show the state before the writes. Ranges are taken in order.
func (g *Grid) Multi(ctx context.Context, items ...Item) error {
	for _, item := range items {
		if item.kind != read && item.kind != write {
			return failf(InvalidArgument, "%v is only possible in Transact", item.kind).of("multi", items, noteAll(items, NotDone))
		}
	}
	return g.move(ctx, "multi", rangesMax, items...)
}

func (g *Grid) move(ctx context.Context, op string, ranges int, items ...Item) (err error) {
	ctx, admitted, err := g.admitItems(ctx, op, items)
	if err != nil {
		return err
	}
	defer admitted.end(&err)
	return g.moveWith(ctx, op, ranges, nil, items...)
}

// moveWith is for a region that was seen with these epochs; nil: for addresses.
func (g *Grid) moveWith(ctx context.Context, op string, ranges int, epochs epochs, items ...Item) error {
	if g.hooks.Load() != nil {
		own := append([]Item(nil), items...) // so that the caller's need not be on the heap
		return g.observe(ctx, op, -1, own, func(ctx context.Context) error { return g.moveItems(ctx, op, ranges, epochs, own) })
	}
	return g.moveItems(ctx, op, ranges, epochs, items)
}

func (g *Grid) moveItems(ctx context.Context, op string, ranges int, epochs epochs, items []Item) error {
	if fail := g.check(items); fail != nil {
		return fail.of(op, items, noteAll(items, NotDone))
	}
	c := &call{ranges: ranges, repeat: g.config.RetryWrites, epochs: epochs}
	var room [1]share // it is mostly one
	shares := g.split(room[:0], items)
	var others sync.WaitGroup
	for i := 1; i < len(shares); i++ {
		others.Add(1)
		go func(s share) {
			defer others.Done()
			c.transfer(ctx, s.node, s.parts)
		}(shares[i])
	}
	if len(shares) > 0 {
		c.transfer(ctx, shares[0].node, shares[0].parts)
	}
	others.Wait()
	if c.fail == nil {
		return nil
	}
	return c.fail.of(op, items, c.notes)
}

// FetchAdd adds delta, modulo 2^64, to the 64-bit little-endian integer at address, atomically, and returns its value before. The integer need not be aligned,
// but lies on one node. However often this has to be sent, it takes effect once.
func (g *Grid) FetchAdd(ctx context.Context, address, delta uint64) (before uint64, err error) {
	err = g.transact(ctx, "fetch_add", []Item{Add(address, delta, &before)})
	return before, err
}

// CompareAndSwap stores desired in place of the 64-bit little-endian integer at address if that is expected, atomically. It returns the value found. As for
// the rest it is like FetchAdd.
func (g *Grid) CompareAndSwap(ctx context.Context, address, expected, desired uint64) (found uint64, swapped bool, err error) {
	swapped, err = g.swap(ctx, "compare_and_swap", []Swap{{address, expected, desired}}, &found)
	return found, swapped, err
}

// Status asks a node for its state.
func (g *Grid) Status(ctx context.Context, node int) (*StatusResult, error) {
	query := &pbRequest{Op: &pbRequest_Status{Status: &pbStatusQuery{}}}
	response, err := g.askNode(ctx, "status", node, query, func(r *pbResponse) bool { return r.GetNodeStatus() != nil })
	if err != nil {
		return nil, err
	}
	return response.GetNodeStatus(), nil
}

// askNode makes a call of a question to a node, which may be asked twice.
func (g *Grid) askNode(ctx context.Context, op string, node int, query *pbRequest, accept func(*pbResponse) bool) (_ *pbResponse, err error) {
	if node < 0 || node >= g.listedNodes() {
		return nil, failf(OutOfRange, "node %d does not exist; the last one is %d", node, g.listedNodes()-1).of(op, nil, nil)
	}
	ctx, admitted, err := g.admitOnNode(ctx, op, node)
	if err != nil {
		return nil, err
	}
	defer admitted.end(&err)
	return g.askNodeNow(ctx, op, node, query, accept)
}

// askNodeNow is askNode for a call that has been admitted, or that waits at the node. The node must exist.
func (g *Grid) askNodeNow(ctx context.Context, op string, node int, query *pbRequest, accept func(*pbResponse) bool) (*pbResponse, error) {
	var response *pbResponse
	ask := func(ctx context.Context) (err error) {
		var fail *Error
		if response, fail = g.node(node).ask(ctx, query, accept); fail != nil {
			err = fail.of(op, nil, nil)
		}
		return err
	}
	var err error
	waitMs := query.GetLogRead().GetWaitMs() + query.GetJobWait().GetWaitMs() + query.GetJobSelect().GetWaitMs()
	if waitMs > 0 && g.hooks.Load() != nil { // Config.Timeout begins after the wait
		err = g.observe(ctx, op, node, []Item{Wait(time.Duration(waitMs) * time.Millisecond)}, ask)
	} else {
		err = g.observed(ctx, op, node, ask)
	}
	return response, err
}
