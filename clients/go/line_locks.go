// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"sort"
	"sync"
	"time"
)

const (
	lineBytes   = 64          // granularity at which nodes lock memory for a transaction
	endLines    = 32          // for a long range, lock only this many lines at each end
	lineHoldMax = time.Second // release the locks after this time, so that a dead node cannot block unrelated transactions
)

// lineLocks serializes this client's transactions that touch the same lines, in FIFO order. Conflicting multi-node transactions abort each other, so under
// heavy contention few would commit otherwise. Conflicts with other clients are not affected.
type lineLocks struct {
	mu    sync.Mutex
	lines map[uint64][]lineClaim // holders and waiters of each line, in arrival order
}

// A lineClaim is a transaction's request to lock one line.
type lineClaim struct {
	*lineTicket
	line   uint64
	shared bool // the transaction only reads or compares the line
}

func (c lineClaim) conflictsWith(other lineClaim) bool { return !c.shared || !other.shared }

// A lineTicket is a transaction's position in the queues of all its lines.
type lineTicket struct {
	claims []lineClaim
	before int           // number of conflicting claims ahead of this ticket
	ready  chan struct{} // closed when before reaches 0
	late   *time.Timer   // releases the locks after lineHoldMax
}

// acquire waits until the transaction holds all its lines. The caller must call release.
func (t *lineLocks) acquire(ctx context.Context, shares []share) (*lineTicket, *Error) {
	ticket := newLineTicket(shares)
	t.mu.Lock()
	if t.lines == nil {
		t.lines = map[uint64][]lineClaim{}
	}
	for _, c := range ticket.claims {
		queue := t.lines[c.line]
		for _, other := range queue {
			if other.conflictsWith(c) {
				ticket.before++
			}
		}
		t.lines[c.line] = append(queue, c)
	}
	if ticket.before == 0 {
		close(ticket.ready)
	}
	t.mu.Unlock()
	select {
	case <-ticket.ready:
		ticket.late = time.AfterFunc(lineHoldMax, func() { t.release(ticket) })
		return ticket, nil
	case <-ctx.Done():
		t.release(ticket)
		return nil, failf(Aborted, "timed out waiting for earlier transactions of this client on the same bytes; nothing was changed")
	}
}

// release removes the ticket's claims and wakes the waiters that they blocked. It is idempotent.
func (t *lineLocks) release(ticket *lineTicket) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range ticket.claims {
		queue := t.lines[c.line]
		at := 0
		for queue[at].lineTicket != ticket {
			at++
		}
		for _, next := range queue[at+1:] {
			if c.conflictsWith(next) {
				next.before--
				if next.before == 0 {
					close(next.ready)
				}
			}
		}
		if len(queue) == 1 {
			delete(t.lines, c.line)
		} else {
			t.lines[c.line] = append(queue[:at], queue[at+1:]...)
		}
	}
	ticket.claims = nil
}

func newLineTicket(shares []share) *lineTicket {
	ticket := &lineTicket{ready: make(chan struct{})}
	for _, s := range shares {
		for _, p := range s.parts {
			first, last := p.address/lineBytes, (p.address+p.length()-1)/lineBytes
			for line := first; line <= last; line++ {
				if line == first+endLines && last-line > endLines {
					line = last - endLines + 1
				}
				ticket.claims = append(ticket.claims, lineClaim{ticket, line, !p.changes()})
			}
		}
	}
	for _, s := range shares {
		for _, step := range s.steps {
			ticket.claims = append(ticket.claims, lineClaim{ticket, step.lockAddress / lineBytes, false})
		}
	}
	sort.Slice(ticket.claims, func(i, j int) bool {
		a, b := ticket.claims[i], ticket.claims[j]
		return a.line < b.line || (a.line == b.line && !a.shared && b.shared)
	})
	one := ticket.claims[:0]
	for _, c := range ticket.claims {
		if len(one) == 0 || one[len(one)-1].line != c.line {
			one = append(one, c)
		}
	}
	ticket.claims = one
	return ticket
}
