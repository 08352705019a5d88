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
	turnLongest = time.Second // release the locks after this time, so that a dead node cannot block unrelated transactions
)

// lineLocks serializes this client's transactions that touch the same lines, in FIFO order. Conflicting multi-node transactions abort each other, so under
// heavy contention few would commit otherwise. Conflicts with other clients are not affected.
type turns struct {
	mu    sync.Mutex
	lines map[uint64][]claim // holders and waiters of each line, in arrival order
}

// A claim is a transaction's request to lock one line.
type claim struct {
	*place
	line   uint64
	shared bool // the transaction only reads or compares the line
}

func (c claim) excludes(other claim) bool { return !c.shared || !other.shared }

// A lineTicket is a transaction's position in the queues of all its lines.
type place struct {
	claims []claim
	before int           // number of conflicting claims ahead of this ticket
	ready  chan struct{} // closed when before reaches 0
	late   *time.Timer   // releases the locks after lineHoldMax
}

// acquire waits until the transaction holds all its lines. The caller must call release.
func (t *turns) take(ctx context.Context, shares []share) (*place, *Error) {
	mine := newPlace(shares)
	t.mu.Lock()
	if t.lines == nil {
		t.lines = map[uint64][]claim{}
	}
	for _, c := range mine.claims {
		queue := t.lines[c.line]
		for _, other := range queue {
			if other.excludes(c) {
				mine.before++
			}
		}
		t.lines[c.line] = append(queue, c)
	}
	if mine.before == 0 {
		close(mine.ready)
	}
	t.mu.Unlock()
	select {
	case <-mine.ready:
		mine.late = time.AfterFunc(turnLongest, func() { t.end(mine) })
		return mine, nil
	case <-ctx.Done():
		t.end(mine)
		return nil, failf(Aborted, "timed out waiting for earlier transactions of this client on the same bytes; nothing was changed")
	}
}

// release removes the ticket's claims and wakes the waiters that they blocked. It is idempotent.
func (t *turns) end(mine *place) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range mine.claims {
		queue := t.lines[c.line]
		at := 0
		for queue[at].place != mine {
			at++
		}
		for _, next := range queue[at+1:] {
			if c.excludes(next) {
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
	mine.claims = nil
}

func newPlace(shares []share) *place {
	mine := &place{ready: make(chan struct{})}
	for _, s := range shares {
		for _, p := range s.parts {
			first, last := p.address/lineBytes, (p.address+p.length()-1)/lineBytes
			for line := first; line <= last; line++ {
				if line == first+endLines && last-line > endLines {
					line = last - endLines + 1
				}
				mine.claims = append(mine.claims, claim{mine, line, !p.changes()})
			}
		}
	}
	for _, s := range shares {
		for _, step := range s.steps {
			mine.claims = append(mine.claims, claim{mine, step.turn / lineBytes, false})
		}
	}
	sort.Slice(mine.claims, func(i, j int) bool {
		a, b := mine.claims[i], mine.claims[j]
		return a.line < b.line || (a.line == b.line && !a.shared && b.shared)
	})
	one := mine.claims[:0]
	for _, c := range mine.claims {
		if len(one) == 0 || one[len(one)-1].line != c.line {
			one = append(one, c)
		}
	}
	mine.claims = one
	return mine
}
