// SPDX-License-Identifier: Apache-2.0

package mcomp

// A worker on many queues asks each node about all of its queues at once. See "Workers" in docs/internals/client-library.md.

import (
	"context"
	"errors"
	"time"
)

const (
	ungroupedMax = 4    // with so few queues, trying each costs no more than asking their nodes first
	groupMax     = 1024 // queues in one JobSelect

	reportAgeMax = 20 * time.Millisecond // a worker that wakes up later than this after a node's response asks again
)

// A queueGroup holds the queues of one node, which a single JobSelect examines.
type queueGroup struct {
	watchState
	selection
	node    *node
	indexes []int // into Worker.queues
	parts   []*pbPart
}

// A selection is what a node has reported about a group.
type selection struct {
	ready     bool
	first     int       // if ready, the index in Worker.queues of the first queue that has a job
	more      bool      // there may be jobs besides that one
	checkedAt time.Time // the node examined the queues at this time, or later
}

// selectQueue sends a JobSelect. It uses only the group's constant fields, so any goroutine may call it.
func (group *queueGroup) selectQueue(ctx context.Context, wait time.Duration) (selection, error) {
	sentAt := time.Now()
	request := &pbRequest{Op: &pbRequest_JobSelect{JobSelect: &pbJobSelect{Parts: group.parts, WaitMs: uint32(wait.Milliseconds())}}}
	response, err := group.node.grid.askNodeNow(ctx, "job_select", group.node.number, request, func(r *pbResponse) bool {
		return r.GetJobSelect() != nil && r.GetJobSelect().Index < uint32(len(group.parts))
	})
	if err != nil {
		return selection{}, err
	}
	found := response.GetJobSelect()
	checkedAt := sentAt.Add(time.Duration(found.WaitedUs) * time.Microsecond)
	if now := time.Now(); checkedAt.After(now) {
		checkedAt = now
	}
	return selection{found.Ready, group.indexes[found.Index], found.More, checkedAt}, nil
}

// awaitJob blocks until one of the queues has a job, or until a node that was down responds.
func (group *queueGroup) awaitJob(ctx context.Context, wasDown bool) (selection, error) {
	wait := jobWait
	if wasDown {
		wait = 0
	}
	for {
		found, err := group.selectQueue(ctx, wait)
		if found.ready || (err == nil && wasDown) || (err != nil && !awaitRetry(ctx, err)) {
			return found, err
		}
	}
}

func (group *queueGroup) hasSameQueues(other *queueGroup) bool {
	if len(group.parts) != len(other.parts) {
		return false
	}
	for i, a := range group.parts {
		if b := other.parts[i]; group.indexes[i] != other.indexes[i] || a.Address != b.Address || a.Length != b.Length || a.Id != b.Id {
			return false
		}
	}
	return true
}

// cachedPart returns the queue's location, or nil if it must be looked up.
func (q *Queue) cachedPart() *pbPart {
	q.cache.mu.Lock()
	defer q.cache.mu.Unlock()
	if q.cache.parts == nil && len(q.cache.suspects) == 0 {
		q.cache.parts = q.sharedLayout()
	}
	if q.cache.parts == nil {
		return nil
	}
	return q.cache.parts[0].part
}

// cachedNode returns the queue's node, or nil if it must be looked up.
func (q *Queue) cachedNode() *node {
	if part := q.cachedPart(); part != nil {
		return q.grid.nodeAt(part.Address)
	}
	return nil
}

// regroup updates the groups. Those that have not changed keep their state.
func (r *workerRun) regroup() {
	if len(r.queues) <= ungroupedMax {
		return
	}
	var groups []*queueGroup
	newest := map[*node]*queueGroup{}
	for i, q := range r.queues {
		state, part := &r.states[i], q.cachedPart()
		if state.group = nil; part == nil || state.down || state.needsTake {
			continue
		}
		n := q.grid.nodeAt(part.Address)
		group := newest[n]
		if group == nil || len(group.parts) == groupMax {
			group = &queueGroup{node: n, more: true}
			groups, newest[n] = append(groups, group), group
		}
		group.indexes, group.parts = append(group.indexes, i), append(group.parts, part)
	}
	for i, group := range groups {
		for _, earlier := range r.groups {
			if earlier.hasSameQueues(group) {
				groups[i] = earlier
			}
		}
		for _, index := range group.indexes {
			if r.states[index].watched {
				r.states[index].cancel()
			}
			r.states[index] = queueState{group: groups[i]}
		}
	}
	for _, earlier := range r.groups {
		if earlier.watched && r.states[earlier.indexes[0]].group != earlier {
			earlier.cancel()
		}
	}
	r.groups = groups
}

// examineGroup finds out which of the group's queues is the first with a job, unless its node is down.
func (r *workerRun) examineGroup(ctx context.Context, group *queueGroup) error {
	if !group.down {
		limited, cancel := context.WithTimeout(ctx, workerNodeTimeout)
		defer cancel()
		found, err := group.selectQueue(limited, 0)
		if !isOutage(err) || ctx.Err() != nil {
			return r.recordSelection(group, found, err)
		}
		r.spreadOutage(group.node)
	}
	group.down = true
	r.watch(group.indexes[0])
	return nil
}

// recordSelection stores the outcome of a JobSelect. It returns the error if that ends the worker.
func (r *workerRun) recordSelection(group *queueGroup, found selection, err error) error {
	switch {
	case err == nil:
		if !found.checkedAt.Before(group.checkedAt) {
			group.selection = found
		}
		return nil
	case !errors.Is(err, NotFound) && !errors.Is(err, PermissionDenied):
		return err
	}
	for _, index := range group.indexes {
		r.states[index].needsTake = true
	}
	return nil
}
