// SPDX-License-Identifier: Apache-2.0

package mcomp

import "context"

// Congestion control for multi-node transactions with steps. A node locks a key's whole block, which lineLocks cannot know, and aborts a transaction that
// meets such a lock. So each set of nodes has a throttle: a window that shrinks with each conflict and grows with each success. See
// docs/internals/client-library.md.

const (
	throttleFirst        = 16       // initial size
	throttleMax          = 256      // largest size
	throttleGrowthFactor = 1.0 / 32 // after the first conflict, a success adds this fraction of the size, up to throttleGrowthMax
	throttleGrowthMax    = 0.25
	// After this many conflicts, a transaction retries without a slot. It probably needs the locks of a transaction that is in doubt, and must not hold up
	// the others.
	throttleConflictsMax = 16
)

// A throttleTicket is one transaction's state in its throttle.
type throttleTicket struct {
	table     *windowTable
	key       windowKey
	window    *callWindow // nil while the transaction has no slot
	conflicts int
}

// ticketKey is the context key of a transaction's *throttleTicket.
type ticketKey struct{}

// attach returns a context that has the ticket, unless that is nil.
func (s *throttleTicket) attach(ctx context.Context) context.Context {
	if s == nil {
		return ctx
	}
	return context.WithValue(ctx, ticketKey{}, s)
}

// transactThrottled calls commit with a slot in the throttle, if the resolved items are on several nodes. The ticket is nil otherwise.
func (g *Grid) transactThrottled(ctx context.Context, op string, items []Item, commit func(context.Context, *throttleTicket) error) error {
	key := windowKey{class: "throttle"}
	for i := range items {
		g.addNodesOfRange(&key.nodes, items[i].address, items[i].length())
	}
	if key.nodes.count() < 2 || ctx.Value(ticketKey{}) != nil { // a hook must not wait for the transaction that it observes
		return commit(ctx, nil)
	}
	ticket, limit := &throttleTicket{table: &g.windows, key: key}, g.newWaitLimit(ctx, op)
	isAdmitted := ticket.enter(ctx, &limit)
	ctx, cancel := limit.apply(ctx)
	defer cancel()
	if !isAdmitted {
		return g.explainWait(ctx, key.nodes).of(op, items, noteAll(items, NotDone))
	}
	defer ticket.leave(false)
	err := commit(ctx, ticket)
	ticket.leave(!mayBeTimeout(err))
	return err
}

// enter waits for a slot, and reports whether it got one before ctx or the limit ended. A retry queues in front of the other waiters.
func (s *throttleTicket) enter(ctx context.Context, limit *waitLimit) bool {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	if w := s.table.get(s.key, throttleFirst); w.tryEnter() || s.table.wait(ctx, w, limit, s.conflicts > 0) {
		s.window = w
	}
	return s.window != nil
}

// leave frees the slot, if the transaction has one.
func (s *throttleTicket) leave(succeeded bool) {
	w := s.window
	if w == nil {
		return
	}
	s.window = nil
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	if succeeded && w.waiters.Len() > 0 {
		growth := 1.0
		if w.hadConflict {
			growth = min(throttleGrowthMax, w.size*throttleGrowthFactor)
		}
		w.size = min(throttleMax, w.size+growth)
	}
	s.table.leaveLocked(w, succeeded)
}

// recordConflict shrinks the throttle. It reports whether the transaction has lost its slot and must enter again.
func (s *throttleTicket) recordConflict() bool {
	w := s.window
	if w == nil {
		return false
	}
	s.table.mu.Lock()
	active := float64(w.active)
	w.size = max(1, min(w.size, active)-1)
	w.hadConflict = true
	isOverfull := active > w.size
	s.table.mu.Unlock()
	if s.conflicts++; isOverfull || s.isExempt() {
		s.leave(false)
	}
	return isOverfull && !s.isExempt()
}

func (s *throttleTicket) isExempt() bool { return s.conflicts >= throttleConflictsMax }
