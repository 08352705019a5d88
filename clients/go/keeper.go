// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"crypto/rand"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
)

const (
	leaseUsual = 10 * time.Second // assumed until the node reports the actual lease
	renewals   = 3                // renewals per lease period
	keepAgain  = 100 * time.Millisecond
)

// A lockOwner holds a client's locks on one node; see section Locks of docs/protocol.md. It has a dedicated connection, so that other traffic cannot delay
// lease renewals. After reconnecting, it reclaims all held locks before it sends anything else.
type keeper struct {
	node  *node
	owner [16]byte
	wake  chan struct{} // wakes run after a state change; capacity 1

	mu      sync.Mutex
	conn    *conn // connection on which the node knows this owner
	locks   map[*Lock]bool
	asks    int    // number of callers waiting for a lock
	ticket  uint64 // last ticket issued
	running bool
	lease   time.Duration
	wanted  uint32 // last requested lease in ms, or 0; sent with each Take so that a new server learns it
	leaser  uint64
	end     time.Duration // lease expiry as far as we know, on the sinceBoot clock
	renewal time.Duration // time of the next renewal, on the sinceBoot clock
}

var started = time.Now()

// lockOwner returns the client's lock owner for this node, creating it on first use.
func (n *node) locks() *keeper {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.keeper == nil {
		n.keeper = &keeper{node: &node{grid: n.grid, number: n.number, address: n.address, pair: n.pair, closed: n.closed}, wake: make(chan struct{}, 1),
			locks: map[*Lock]bool{}, lease: leaseUsual}
		rand.Read(n.keeper.owner[:])
	}
	return n.keeper
}

// connect returns the connection, first reclaiming the held locks if it is new. The caller must send its request immediately.
func (k *keeper) connect(ctx context.Context) (*conn, *Error) {
	c, fail := k.node.connect(ctx)
	if fail != nil {
		return nil, fail
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.conn != c {
		k.conn = c
		for l := range k.locks {
			k.claim(c, l)
		}
	}
	return c, nil
}

// A timedRequest is a request together with the time at which it was sent.
type sending struct {
	request
	at time.Duration
}

func newSending(message *pbRequest, accept func(*pbResponse) bool) *sending {
	op, _ := proto.Marshal(message)
	return &sending{request{op: op, accept: accept, done: make(chan struct{}, 1)}, sinceBoot()}
}

// extendLease extends the lease after the node has responded to s. The caller must hold k.mu.
func (k *keeper) heard(s *sending) {
	if end := s.at + k.lease; end > k.end { // s may be old if it waited for a lock
		k.end, k.renewal = end, s.at+k.lease/renewals
	}
}

// setLease adopts a lease duration that the node may be using from now on. The caller must hold k.mu.
func (k *keeper) setLease(lease time.Duration) {
	if lease == k.lease {
		return
	}
	now := sinceBoot()
	k.lease = lease
	if k.end > now+lease {
		k.end = now + lease
	}
	if k.renewal > now+lease/renewals {
		k.renewal = now + lease/renewals
	}
	k.look()
}

// wakeRenewer makes run re-examine the owner's state.
func (k *keeper) look() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// ---- acquiring ----

func isTake(r *pbResponse) bool { return r.GetTake() != nil }

func (k *keeper) take(ctx context.Context, take *pbTake) (*Lock, *Error) {
	l := &Lock{keeper: k, address: take.Address, shared: take.Shared, take: take, lost: make(chan struct{})}
	k.begin(l, take.LeaseMs)
	defer k.asked()
	sent, begun := false, sinceBoot()
	for pauses := 0; ; {
		c, fail := k.connect(ctx)
		if fail != nil {
			if sent {
				k.release(l)
			}
			return nil, fail
		}
		take.WaitedUs = uint64((sinceBoot() - begun).Microseconds())
		s := newSending(&pbRequest{Op: &pbRequest_Take{Take: take}}, isTake)
		c.begin(&s.request)
		c.wait(ctx, &s.request)
		sent = sent || s.outcome == Maybe
		switch {
		case s.outcome == Done && k.taken(l, s):
			return l, nil
		case s.outcome == Done && take.WaitMs > 0 && ctx.Err() == nil: // the lease expired while waiting
			k.asked()
			k.begin(l, 0)
			sent = false
		case s.outcome == Done:
			return nil, k.node.failf(DeadlineExceeded, nil, "the lock at %#x is held by others", l.address)
		case ctx.Err() != nil && sent: // the request was waiting for the lock
			k.release(l)
			return nil, k.node.failf(DeadlineExceeded, nil, "the lock at %#x is held by others", l.address)
		case !s.again || ctx.Err() != nil:
			return nil, s.fail
		case s.refused:
			pauses++
			pause(ctx, pauses, backoffFirst, backoffLast)
		}
	}
}

// beginWait assigns a new ticket to the lock, and keeps the lease renewed until endWait. leaseMs is the lease that the user requested, or 0.
func (k *keeper) begin(l *Lock, leaseMs uint32) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.ticket++
	k.asks++
	if leaseMs != 0 {
		k.wanted, k.leaser = leaseMs, k.ticket
	}
	l.take.Owner, l.take.Ticket, l.take.LeaseMs = k.owner[:], k.ticket, k.wanted
	lease := time.Duration(k.wanted) * time.Millisecond
	if lease == 0 || lease > k.lease { // a longer lease applies only once the node has confirmed it
		lease = k.lease
	}
	if !k.running {
		k.running, k.renewal = true, sinceBoot()+lease/renewals
		go k.run()
	}
	k.setLease(lease)
}

func (k *keeper) asked() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.asks--
}

func (k *keeper) taken(l *Lock, s *sending) bool {
	result := s.response.GetTake()
	k.mu.Lock()
	defer k.mu.Unlock()
	if lease := time.Duration(result.LeaseMs) * time.Millisecond; lease > 0 && l.take.Ticket >= k.leaser {
		k.setLease(lease)
	}
	k.heard(s)
	if result.Taken {
		l.value, l.memory, l.id, l.held = result.Value, result.Memory, result.Holder, true
		k.locks[l] = true
	}
	return result.Taken
}

// claim reclaims a held lock on a new connection. The caller must hold k.mu.
func (k *keeper) claim(c *conn, l *Lock) {
	take := proto.Clone(l.take).(*pbTake)
	take.Value, take.Memory, take.LeaseMs = l.value, l.memory, k.wanted
	s := newSending(&pbRequest{Op: &pbRequest_Take{Take: take}}, isTake)
	c.begin(&s.request)
	go func() {
		c.wait(k.node.grid.life, &s.request)
		k.mu.Lock()
		defer k.mu.Unlock()
		switch {
		case s.outcome == Done && s.response.GetTake().Taken:
			k.heard(s)
		case s.outcome == Done, !s.again && k.node.grid.life.Err() == nil:
			k.lose(l)
		case s.refused: // a restore is in progress
			time.AfterFunc(keepAgain, k.claimAgain)
		}
	}()
}

func (k *keeper) claimAgain() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.conn = nil
	k.look()
}

// markLost marks a held lock as lost and closes its Lost channel. The caller must hold k.mu.
func (k *keeper) lose(l *Lock) {
	if l.held {
		l.held = false
		delete(k.locks, l)
		close(l.lost)
	}
}

// ---- releasing ----

// release releases a lock, resending the request in the background until the node responds.
func (k *keeper) release(l *Lock) {
	message := &pbRequest{Op: &pbRequest_Release{Release: &pbRelease{Address: l.address, Owner: k.owner[:], Ticket: l.take.Ticket, Value: l.value,
		Memory: l.memory}}}
	accept := func(r *pbResponse) bool { return r.GetRelease() != nil }
	k.mu.Lock()
	defer k.mu.Unlock()
	if l.released {
		return
	}
	l.released, l.held = true, false
	delete(k.locks, l)
	s, c := newSending(message, accept), k.conn
	if c != nil { // send now, so that a subsequent Take finds the lock free
		c.begin(&s.request)
	}
	life := k.node.grid.life
	go func() {
		for {
			if c != nil {
				c.wait(life, &s.request)
				if s.outcome == Done || !s.again || life.Err() != nil {
					return
				}
				if s.refused {
					pause(life, 1, keepAgain, keepAgain)
				}
			}
			var fail *Error
			if c, fail = k.connect(life); fail != nil {
				if life.Err() != nil || fail.Status == Cancelled {
					return
				}
				pause(life, 1, backoffLast, backoffLast)
				continue
			}
			s = newSending(message, accept)
			c.begin(&s.request)
		}
	}()
}

// ---- lease renewal ----

// run renews the lease and reconnects as needed, for as long as any lock is held or awaited.
func (k *keeper) run() {
	for k.isNeeded() {
		k.keep()
	}
}

func (k *keeper) isNeeded() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := sinceBoot()
	for l := range k.locks {
		if now >= k.end {
			k.lose(l)
		}
	}
	k.running = (len(k.locks) > 0 || k.asks > 0) && k.node.grid.life.Err() == nil && !k.node.isClosed()
	return k.running
}

// renew waits until the lease is due for renewal, and renews it. It returns early if the state changes.
func (k *keeper) keep() {
	k.mu.Lock()
	now := sinceBoot()
	left, renew := k.end-now, k.renewal-now
	if len(k.locks) == 0 { // no lock can expire
		left = k.lease
	}
	k.mu.Unlock()
	ctx, cancel := context.WithTimeout(k.node.grid.life, left)
	defer cancel()
	c, fail := k.connect(ctx)
	if fail != nil {
		pause(ctx, 1, keepAgain, keepAgain)
		return
	}
	timer := time.NewTimer(renew)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-k.wake:
		return
	case <-c.wrote: // the connection was lost
		return
	case <-ctx.Done():
		return
	}
	s := newSending(&pbRequest{Op: &pbRequest_KeepOwner{KeepOwner: &pbKeepOwner{Owner: k.owner[:]}}}, func(r *pbResponse) bool { return r.GetKeepOwner() != nil })
	c.begin(&s.request)
	c.wait(ctx, &s.request)
	if s.outcome != Done {
		if s.refused {
			pause(ctx, 1, keepAgain, keepAgain)
		}
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.heard(s)
	if !s.response.GetKeepOwner().Known {
		k.conn = nil // makes connect reclaim all locks
	}
	for _, ticket := range s.response.GetKeepOwner().Lost {
		for l := range k.locks {
			if l.take.Ticket == ticket {
				k.lose(l)
			}
		}
	}
}

// close releases all locks and closes the connection.
func (k *keeper) close() {
	k.mu.Lock()
	c := k.conn
	for l := range k.locks {
		l.released, l.held = true, false
		delete(k.locks, l)
	}
	k.mu.Unlock()
	if c != nil {
		s := newSending(&pbRequest{Op: &pbRequest_KeepOwner{KeepOwner: &pbKeepOwner{Owner: k.owner[:], End: true}}}, func(*pbResponse) bool { return true })
		c.begin(&s.request)
	}
	k.node.close()
}
