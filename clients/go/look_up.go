// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"time"
)

// Finds regions by name, even while a node is down. See "Finding regions" in docs/reference/protocol.md.

const fallbackDelay = 250 * time.Millisecond // other nodes are asked after this long, and again at this interval

// sendLookUp sends a request to the preferred node, and to the others if that is slow. It returns the first node that succeeds, and its result, which is nil if
// the preferred node cannot give one: it serves a snapshot, or the result exceeds max_message. The errors of other nodes are ignored.
func (g *Grid) sendLookUp(ctx context.Context, message *pbLookUp, preferred int, others []int) (int, *pbLookUpResult, error) {
	type answer struct {
		node     int
		response *pbResponse
		fail     *Error
	}
	var last answer
	err := g.observed(ctx, "look_up", preferred, func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		answers, pending := make(chan answer, len(others)+1), map[int]bool{}
		ask := func(node int) {
			pending[node] = true
			go func() {
				response, fail := g.node(node).ask(ctx, &pbRequest{Op: &pbRequest_LookUp{LookUp: message}},
					func(r *pbResponse) bool {
						return r.GetLookUp() != nil && g.decodeListed(r.GetLookUp().DirectorySlots, r.GetLookUp().Regions) != nil
					})
				answers <- answer{node, response, fail}
			}()
		}
		ticker := time.NewTicker(fallbackDelay)
		defer ticker.Stop()
		for ask(preferred); ; {
			select {
			case last = <-answers:
				if last.fail == nil || (last.node == preferred && last.fail.Status == Unimplemented) {
					return nil
				}
				if last.node == preferred {
					return last.fail.of("region", nil, nil)
				}
				pending[last.node] = false
			case <-ticker.C:
				for _, node := range others {
					if !pending[node] {
						ask(node)
					}
				}
			}
		}
	})
	return last.node, last.response.GetLookUp(), err
}

// decodeListed returns a directory that has only these entries, or nil if they are malformed.
func (g *Grid) decodeListed(slots uint32, listed []*pbListedRegion) *directory {
	d := &directory{size: g.Size(), segment: g.config.SegmentSize, slots: slots}
	for _, one := range listed {
		if len(one.Entry) != dirEntry || one.Slot >= slots || uint64(slots)*dirEntry+dirPage > d.segment {
			return nil
		}
		e, valid := d.decodeEntry(one.Entry)
		if !valid || e.state != regionInUse {
			return nil
		}
		e.slot = one.Slot
		d.entries = append(d.entries, e)
	}
	return d
}

// search returns at least the entries of a region and of its other parts, or all entries if the name is empty or invalid. While the directory's node
// does not respond, the fallback nodes may answer. The error is NotFound if there is no directory.
func (g *Grid) search(ctx context.Context, name string, fallback ...int) (_ *directory, err error) {
	if !isRegionName(name) {
		name = ""
	}
	class := "region"
	if len(fallback) > 0 { // these lookups must not wait for those that need the directory's node
		class = "look_up"
	}
	ctx, admitted, err := g.admit(ctx, "region", nil, func() (windowKey, error) { return keyOfNode(len(g.nodes)-1, class), nil })
	if err != nil {
		return nil, err
	}
	defer admitted.end(&err)
	ctx, cancel := g.withTimeout(ctx)
	defer cancel()
	_, result, err := g.sendLookUp(ctx, &pbLookUp{Name: encodeName(name)}, len(g.nodes)-1, fallback)
	switch {
	case err != nil:
		return nil, err
	case result == nil:
		return g.directory(ctx)
	case result.DirectorySlots == 0:
		return nil, failf(NotFound, "the grid has no regions yet").of("region", nil, nil)
	}
	d := g.decodeListed(result.DirectorySlots, result.Regions)
	d.isCached = result.Cached
	return d, g.learnNodes(ctx, d)
}

// anyNode returns the fallback that lets all known nodes answer. It is not for locks.
func (g *Grid) anyNode() []int {
	nodes := make([]int, g.listedNodes())
	for i := range nodes {
		nodes[i] = i
	}
	return nodes
}

// findServingPart returns a part whose node serves its data, preferably the first.
func (g *Grid) findServingPart(ctx context.Context, parts []*regionEntry) (*regionEntry, error) {
	var nodes []int
	onNode := map[int]*regionEntry{}
	for _, e := range parts {
		if node := g.nodeAt(e.Address).number; onNode[node] == nil {
			nodes, onNode[node] = append(nodes, node), e
		}
	}
	if len(nodes) == 1 {
		return parts[0], nil
	}
	ctx, cancel := g.withTimeout(ctx)
	defer cancel()
	node, _, err := g.sendLookUp(ctx, &pbLookUp{Probe: true}, nodes[0], nodes)
	return onNode[node], err
}

// currentLength returns the region's length, or 0 if it no longer exists. While the directory's node is down, each of the nodes from first to last can vouch
// for its own memory. Only the directory can say that the region is gone or shorter.
func (r *Region) currentLength(ctx context.Context, first, last int) (uint64, error) {
	for fallback := []int{first}; ; {
		d, err := r.grid.search(ctx, r.Name, fallback...)
		if errors.Is(err, NotFound) {
			return 0, nil
		}
		if err != nil {
			return 0, err
		}
		var length uint64
		if e := d.lookUp(r.Name); e != nil && e.ID == r.ID && e.Address == r.Address && e.Created.Equal(r.Created) { // a restore reuses ids
			length = e.Length
		}
		switch {
		case !d.isCached || fallback == nil:
			return length, nil
		case length < r.bytes.Load():
			fallback = nil
		case fallback[0] == last:
			return length, nil
		default:
			fallback[0]++
		}
	}
}
