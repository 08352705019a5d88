// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"sync"
)

// A gridCheck keeps a client from combining nodes of two grids that have the same name and size, by the rules in docs/reference/writing-a-client.md, "Telling
// grids apart".
type gridCheck struct {
	mu       sync.Mutex
	hash     uint32 // AddressesHash of the node that was admitted last
	admitted map[uint32]gridMember
}

// A gridMember is a process that has accepted Hello.
type gridMember struct {
	*pbHelloResult
	address string
}

// admit admits a process and returns nil, or returns an admitted node with which it must be compared first.
func (c *gridCheck) admit(candidate gridMember, wasCompared bool) *gridMember {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !wasCompared && candidate.AddressesHash != c.hash && candidate.SegmentId != c.admitted[candidate.Node].GetSegmentId() {
		for _, other := range c.admitted {
			if other.Node != candidate.Node {
				return &other
			}
		}
	}
	if c.admitted == nil {
		c.admitted = map[uint32]gridMember{}
	}
	c.hash, c.admitted[candidate.Node] = candidate.AddressesHash, candidate
	return nil
}

// checkGrid checks that the node's home (0) or second (1) process belongs to the same grid as the nodes that were admitted before.
func (n *node) checkGrid(ctx context.Context, side int, hello *pbHelloResult) *Error {
	if n.number < 0 || hello.AddressesHash == 0 {
		return nil
	}
	check, config := &n.grid.locator.gridCheck, n.config()
	candidate := gridMember{hello, *config.fields()[2*side]}
	switch reference := check.admit(candidate, false); {
	case reference == nil:
	case n.grid.areTwoGrids(ctx, [2]gridMember{candidate, *reference}):
		return n.failf(FailedPrecondition, nil, "it is not in the same grid as node %d (%s): correct the addresses in the connection string or in mcomp.cfg",
			reference.Node, reference.address)
	case ctx.Err() != nil:
		return n.explainEnd(ctx.Err())
	default:
		check.admit(candidate, true)
	}
	return nil
}

// areTwoGrids reports whether either process expects the other one at an address where a third plays the same role.
func (g *Grid) areTwoGrids(ctx context.Context, members [2]gridMember) bool {
	var found [2]*pbStatusResult
	for i, member := range members {
		if found[i] = g.identify(ctx, member.address, int(members[1-i].Node)); found[i].GetLocation() == nil {
			return false
		}
	}
	for i := 0; i < 2 && found[0].Location.AddressesHash != found[1].Location.AddressesHash; i++ {
		reported := found[1-i].Location.Addresses.GetAddress()
		if found[i].SecondProcess {
			reported = found[1-i].Location.Addresses.GetSecondAddress()
		}
		if g.compareProcesses(ctx, members[i].address, found[i], reported) == matchOtherGrid {
			return true
		}
	}
	return false
}
