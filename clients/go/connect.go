// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"os"
	"sync"
)

// Connect makes a client of a grid without a configuration file, from the address "HOST:PORT" of one node, which tells all else; of several, any that
// answers does. If mcomp.cfg has other addresses than this machine needs, as behind a tunnel, name those of all nodes, in their order. The certificate for a
// secured grid is where $MCOMP_CA, $MCOMP_CERT and $MCOMP_KEY say. A connection string, as Open takes it, may stand in place of the addresses.
func Connect(ctx context.Context, addresses ...string) (*Grid, error) {
	if len(addresses) == 1 && isURL(addresses[0]) {
		return Open(ctx, addresses[0])
	}
	config := &Config{Nodes: addresses, CA: os.Getenv("MCOMP_CA")}
	return config.Open(ctx)
}

// learn fills in what a configuration without SegmentSize leaves out.
func (c *Config) learn(ctx context.Context) *Error {
	known := *c
	if known.SegmentSize = pageBytes; known.Grid == "" {
		known.Grid = "unknown"
	}
	if _, wrong := known.check(); wrong != "" {
		return failf(InvalidArgument, "%s", wrong)
	}
	if known.SegmentSize, known.Grid = 0, c.Grid; c.files.isURL && c.CA == "" {
		known.Grid = "" // a node would refuse another one, and not say its own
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
	theirs := first.theirs
	if c.files.isURL && c.Grid != "" && c.Grid != theirs.Grid {
		return failf(FailedPrecondition, "the connection string names grid %q, and the nodes belong to grid %q", c.Grid, theirs.Grid)
	}
	if c.Grid, c.SegmentSize = theirs.Grid, theirs.SegmentSize; c.MaxMessage == 0 {
		c.MaxMessage = theirs.MaxMessage
	}
	isPair := theirs.SecondAddress != ""
	if uint32(len(c.Nodes)) == theirs.Nodes && !isPair {
		return nil
	}
	if theirs.Nodes > nodesMax || theirs.Node >= theirs.Nodes {
		return first.node.nonsense("it is node %d of %d", theirs.Node, theirs.Nodes)
	}
	if uint32(len(c.Nodes)) != theirs.Nodes {
		c.Nodes = make([]string, theirs.Nodes)
	}
	if isPair {
		c.SecondAddresses = make([]string, theirs.Nodes)
		c.place(int(theirs.Node), theirs.Address, theirs.SecondAddress)
	} else {
		c.Nodes[theirs.Node] = first.node.address
	}
	var all sync.WaitGroup
	fails := make([]*Error, theirs.Nodes)
	for i := range c.Nodes {
		if uint32(i) != theirs.Node {
			all.Add(1)
			go func(i int) {
				defer all.Done()
				var owner *pbWrongNode
				if owner, fails[i] = first.node.whereIs(ctx, i, theirs.SegmentSize); owner != nil {
					c.place(i, owner.Address, owner.SecondAddress)
				}
			}(i)
		}
	}
	all.Wait()
	for _, fail := range fails {
		if fail != nil {
			return fail
		}
	}
	return nil
}

// place notes where a node is, says a grid that may know it by another address than the caller does; then we do not know where its second server is.
func (c *Config) place(number int, address, second string) {
	if given := c.Nodes[number]; given == "" || given == address || given == second {
		if c.Nodes[number] = address; second != "" && c.SecondAddresses != nil {
			c.SecondAddresses[number] = second
		}
	}
}

// learnPair is for a node of a grid that is not known yet, if the process that we have found does not serve it, and tells where the one is that does.
func (n *node) learnPair(told *pbWrongNode) {
	home, wrong := parseAddress(told.GetAddress())
	second, wrongToo := parseAddress(told.GetSecondAddress())
	if n.number < 0 && n.pair == nil && wrong+wrongToo == "" {
		n.mu.Lock()
		n.pair = newPair(home, second)
		n.mu.Unlock()
	}
}

// whereIs asks a node for another one's address: it tells who asks it for bytes that the other has.
func (n *node) whereIs(ctx context.Context, other int, segmentSize uint64) (*pbWrongNode, *Error) {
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
