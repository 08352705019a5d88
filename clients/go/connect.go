// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"os"
	"sync"
)

// Connect creates a client without a configuration file. It needs a "HOST:PORT" address that leads to any node, and discovers the grid from it. Given
// several addresses, it uses any node that responds. If this machine cannot use the addresses in mcomp.cfg, for example through a tunnel, pass the addresses of
// all nodes. For a secured grid, $MCOMP_CA, $MCOMP_CERT and $MCOMP_KEY name the certificate files. A connection string (see Open) may be passed
// instead of the addresses.
func Connect(ctx context.Context, addresses ...string) (*Grid, error) {
	if len(addresses) == 1 && isURL(addresses[0]) {
		return Open(ctx, addresses[0])
	}
	config := &Config{Nodes: addresses, CA: os.Getenv("MCOMP_CA")}
	return config.Open(ctx)
}

// discover completes a configuration that has no SegmentSize by querying the nodes.
func (c *Config) discover(ctx context.Context) *Error {
	known := *c
	if known.SegmentSize = pageBytes; known.Grid == "" {
		known.Grid = "unknown"
	}
	if _, problem := known.check(); problem != "" {
		return failf(InvalidArgument, "%s", problem)
	}
	if known.SegmentSize, known.Grid = 0, c.Grid; c.files.isURL && c.CA == "" {
		known.Grid = "" // omit the name: on a mismatch, a node would reject us without reporting its grid's name
	}
	id, fail := known.identity()
	if fail != nil {
		return fail
	}
	if id != nil {
		known.Grid = id.grid
	}
	g := newGrid(known, id)
	defer g.Close()
	for _, n := range g.nodes {
		n.number = -1
	}
	first, fail := g.greet(ctx)
	if fail != nil {
		return fail
	}
	hello := first.theirs
	if c.files.isURL && c.Grid != "" && c.Grid != hello.Grid {
		return failf(FailedPrecondition, "the connection string names grid %q, and the nodes belong to grid %q", c.Grid, hello.Grid)
	}
	if c.Grid, c.SegmentSize = hello.Grid, hello.SegmentSize; c.MaxMessage == 0 {
		c.MaxMessage = hello.MaxMessage
	}
	return c.discoverAddresses(ctx, first.node, hello)
}

// discoverAddresses gets the addresses of all nodes from the one that has responded.
func (c *Config) discoverAddresses(ctx context.Context, first *node, hello *pbHelloResult) *Error {
	initial, count, number, isPair := int(hello.Nodes), int(max(hello.NodeCount, hello.Nodes)), int(hello.Node), hello.SecondAddress != ""
	if initial == 0 || count > nodesMax || number >= count {
		return first.nonsense("it is node %d of %d", number, count)
	}
	nodes := make([]NodeConfig, count)
	nodes[number] = NodeConfig{Address: hello.Address, SecondAddress: hello.SecondAddress}
	listsAll := len(c.Nodes) == count || isPair && len(c.Nodes) == 2*count
	isInOrder := (listsAll || len(c.Nodes) == initial) && number < len(c.Nodes) && first.grid.nodes[number] == first
	keepsList, isDirect := isInOrder && !isPair, false
	if !keepsList || !listsAll {
		var fail *Error
		if isDirect, fail = first.reportsUsableAddresses(ctx, hello, isInOrder); fail != nil && !listsAll {
			return fail
		}
	}
	if !isDirect && hello.AddressesHash != 0 && first.address() != hello.Address {
		c.origin.tunnel = first.address()
	}
	if keepsList || !isDirect {
		if first.pair() == nil { // otherwise a backup has redirected us
			nodes[number].Address = first.address()
		}
		for i := 0; (listsAll || isInOrder) && i < len(c.Nodes); i++ {
			if i < count {
				nodes[i] = NodeConfig{Address: c.Nodes[i]}
			} else {
				nodes[i-count].SecondAddress = c.Nodes[i]
			}
		}
	}
	var all sync.WaitGroup
	fails := make([]*Error, count)
	for i := range nodes {
		if nodes[i].Address == "" {
			all.Go(func() {
				var owner *pbWrongNode
				if owner, fails[i] = first.queryAddress(ctx, i, hello.SegmentSize); owner != nil {
					nodes[i] = NodeConfig{Address: owner.Address, SecondAddress: owner.SecondAddress}
				}
			})
		}
	}
	all.Wait()
	for _, fail := range fails {
		if fail != nil {
			return fail
		}
	}
	if c.origin.seeds, c.Nodes = c.Nodes, nil; isPair {
		c.SecondAddresses = nil
	}
	for _, n := range nodes[:initial] {
		if c.Nodes = append(c.Nodes, n.Address); isPair {
			c.SecondAddresses = append(c.SecondAddresses, n.SecondAddress)
		}
	}
	c.AddedNodes = append([]NodeConfig(nil), nodes[initial:]...)
	return nil
}

// reportsUsableAddresses reports whether the addresses in the responses of this node, which was reached by a given address, are valid in the client's network.
func (n *node) reportsUsableAddresses(ctx context.Context, hello *pbHelloResult, isInOrder bool) (bool, *Error) {
	if n.address() == hello.Address || n.address() == hello.SecondAddress {
		return true, nil
	}
	if hello.AddressesHash == 0 {
		return n.pair() != nil || hello.SecondAddress != "" && !isInOrder, nil
	}
	return n.grid.checkReports(ctx, n.address())
}

// discoverPair records both server addresses of a node during discovery, when the process that we reached is not serving and redirects us.
func (n *node) discoverPair(reported *pbWrongNode) {
	home, problem := parseAddress(reported.GetAddress())
	second, wrongToo := parseAddress(reported.GetSecondAddress())
	if n.number < 0 && n.pair() == nil && problem+wrongToo == "" {
		n.addresses.pair.Store(newServerPair(home, second))
	}
}

// queryAddress asks this node for another node's address, by reading a byte that the other node owns and using the redirect.
func (n *node) queryAddress(ctx context.Context, other int, segmentSize uint64) (*pbWrongNode, *Error) {
	query := &pbRequest{Op: &pbRequest_Multi{Multi: &pbMulti{Reads: []*pbRead{{Address: uint64(other) * segmentSize, Length: 1}}}}}
	_, fail := n.ask(ctx, query, func(r *pbResponse) bool { return r.GetMulti() != nil })
	if fail == nil {
		return nil, n.nonsense("it has bytes of node %d", other)
	}
	if fail.owner == nil || int(fail.owner.Node) != other {
		return nil, fail
	}
	return fail.owner, nil
}
