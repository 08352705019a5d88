// SPDX-License-Identifier: Apache-2.0

package mcomp

import "context"

// TotalNodes returns the number of nodes, including the added ones that are known to have joined. For the current value, call RefreshNodes first.
func (g *Grid) TotalNodes() int { return len(g.nodes) + int(g.joined.Load()) }

// TotalSize returns the size of TotalNodes nodes in bytes.
func (g *Grid) TotalSize() uint64 { return g.config.SegmentSize * uint64(g.TotalNodes()) }

// RefreshNodes asks the grid which nodes have been added. Regions and structures do this themselves. Call it before using raw addresses on a node that the
// configuration does not list.
func (g *Grid) RefreshNodes(ctx context.Context) error {
	return g.observed(ctx, "refresh_nodes", -1, func(ctx context.Context) error {
		if fail := g.refreshNodes(ctx); fail != nil {
			return fail.of("refresh_nodes", nil, nil)
		}
		return nil
	})
}

// refreshNodes queries all nodes at once and uses the first response. Any will do, since a new node serves only after all others know of it.
func (g *Grid) refreshNodes(ctx context.Context) (first *Error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes := g.joinedNodes()
	results := make(chan *Error, len(nodes))
	for _, n := range nodes {
		go func() { results <- n.queryAddedNodes(ctx) }()
	}
	for range nodes {
		fail := <-results
		if fail == nil {
			return nil
		}
		if first == nil {
			first = fail
		}
	}
	return first
}

// tryRefreshNodes calls refreshNodes with a short timeout and ignores errors, since snapshot operations must work while all servers are down.
func (g *Grid) tryRefreshNodes(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, g.connectTimeout())
	defer cancel()
	g.refreshNodes(ctx)
}

// queryAddedNodes asks this node for the added nodes, and records them.
func (n *node) queryAddedNodes(ctx context.Context) *Error {
	query := &pbRequest{Op: &pbRequest_Status{Status: &pbStatusQuery{AddedNodes: true}}}
	response, fail := n.ask(ctx, query, func(r *pbResponse) bool { return r.GetNodeStatus() != nil })
	if fail != nil {
		return fail
	}
	var reported Config
	for _, a := range response.GetNodeStatus().AddedNodes {
		reported.AddedNodes = append(reported.AddedNodes, NodeConfig{a.Address, a.SnapshotAddress, a.SecondAddress, a.SecondSnapshotAddress})
	}
	count := len(n.grid.nodes) + len(reported.AddedNodes)
	if _, problem := reported.checkAddresses(); problem != "" || count > nodesMax {
		return n.failf(Internal, nil, "invalid response: it reports %d nodes. %s", count, problem)
	}
	n.grid.recordGrowth(count, reported.AddedNodes)
	return nil
}

// recordGrowth records the node count and the added nodes that a server has reported. It keeps known addresses, and skips nodes without one.
func (g *Grid) recordGrowth(count int, added []NodeConfig) {
	if count <= g.TotalNodes() && len(added) <= len(g.addedNodes()) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	known := append([]*node(nil), g.addedNodes()...)
	for len(known) < len(added) {
		known = append(known, g.newNode(len(g.nodes)+len(known), added[len(known)]))
	}
	g.added.Store(&known)
	for g.TotalNodes() < count && g.TotalNodes() < g.listedNodes() {
		g.joined.Add(1)
	}
}

// copyAddedNodes records the added nodes that another handle of the same grid knows.
func (g *Grid) copyAddedNodes(other *Grid) {
	count := other.TotalNodes()
	var added []NodeConfig
	for _, n := range other.addedNodes() {
		added = append(added, n.config())
	}
	g.recordGrowth(count, added)
}

// addedNodes returns the added nodes whose addresses are known, whether or not they have joined. The caller must not modify the slice.
func (g *Grid) addedNodes() []*node {
	if added := g.added.Load(); added != nil {
		return *added
	}
	return nil
}

// listedNodes returns the number of nodes whose addresses are known.
func (g *Grid) listedNodes() int { return len(g.nodes) + len(g.addedNodes()) }

// addressLimit returns the end of the valid addresses: those of all listed nodes.
func (g *Grid) addressLimit() uint64 { return g.config.SegmentSize * uint64(g.listedNodes()) }

// node returns the node with this number, which must be below listedNodes.
func (g *Grid) node(number int) *node {
	if number < len(g.nodes) {
		return g.nodes[number]
	}
	return g.addedNodes()[number-len(g.nodes)]
}

// nodeAt returns the node that stores a valid address.
func (g *Grid) nodeAt(address uint64) *node { return g.node(int(address / g.config.SegmentSize)) }

// joinedNodes returns the initial nodes, and the added ones that are known to have joined.
func (g *Grid) joinedNodes() []*node {
	joined := g.joined.Load() // load it first: addresses are stored before the count rises
	return append(append([]*node(nil), g.nodes...), g.addedNodes()[:joined]...)
}
