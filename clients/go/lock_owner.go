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
	defaultLease    = 10 * time.Second // assumed until the node reports the actual lease
	renewals        = 3                // renewals per lease period
	renewRetryDelay = 100 * time.Millisecond

	lockBurstMin   = 128         // with this many locks and requests, a refusal may be due to their number
	lockTicketsMax = 16384       // a node allows a client this many
	releaseWaitMax = time.Second // a refused request fails once the client has acquired and released no lock for this long
)

// A lockOwner holds a client's locks on one node; see section Locks of docs/reference/protocol.md. It has a dedicated connection, so that other traffic cannot
// delay lease renewals. After reconnecting, it reclaims all held locks before it sends anything else.
type lockOwner struct {
	node  *node
	id    [16]byte
	wake  chan struct{} // wakes run after a state change; capacity 1
	freed chan struct{} // has a token for each recent release, which lets a refused request be repeated

	mu          sync.Mutex
	conn        *conn // connection on which the node knows this owner
	locks       map[*Lock]bool
	waiters     int    // number of callers waiting for a lock
	ticket      uint64 // last ticket issued
	running     bool
	lease       time.Duration
	requestedMs uint32 // last requested lease in ms, or 0; sent with each Take so that a new server learns it
	deferredMs  uint32 // a shorter one that was requested while other locks relied on that, or 0
	leaseTicket uint64
	expiry      time.Duration // lease expiry as far as we know, on the sinceBoot clock
	renewal     time.Duration // time of the next renewal, on the sinceBoot clock
	burstAt     time.Duration // when there last were lockBurstMin locks and requests, on the sinceBoot clock
	turnover    uint64        // counts acquisitions and releases
}

var started = time.Now()

// lockOwner returns the client's lock owner for this node, creating it on first use.
func (n *node) lockOwner() *lockOwner {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.owner == nil {
		n.owner = &lockOwner{node: &node{grid: n.grid, number: n.number, addresses: n.addresses, closed: n.closed}, wake: make(chan struct{}, 1),
			locks: map[*Lock]bool{}, lease: defaultLease, freed: make(chan struct{}, lockTicketsMax)}
		rand.Read(n.owner.id[:])
	}
	return n.owner
}

// connect returns the connection, first reclaiming the held locks if it is new. The caller must send its request immediately.
func (k *lockOwner) connect(ctx context.Context) (*conn, *Error) {
	c, fail := k.node.connect(ctx)
	if fail != nil {
		return nil, fail
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.conn != c {
		k.conn = c
		for l := range k.locks {
			k.reclaim(c, l)
		}
	}
	return c, nil
}

// A timedRequest is a request together with the time at which it was sent.
type timedRequest struct {
	request
	at time.Duration
}

func newTimedRequest(message *pbRequest, accept func(*pbResponse) bool) *timedRequest {
	op, _ := proto.Marshal(message)
	return &timedRequest{request{op: op, accept: accept, followsRelease: true, done: make(chan struct{}, 1)}, sinceBoot()}
}

// extendLease extends the lease after the node has responded to s. That does not revive locks whose lease has expired. The caller must hold k.mu.
func (k *lockOwner) extendLease(s *timedRequest) {
	k.expireLocks()
	if end := s.at + k.lease; end > k.expiry { // s may have been sent long ago, if it waited for a lock
		k.expiry, k.renewal = end, s.at+k.lease/renewals
	}
}

// setLease adopts a lease duration that the node may be using from now on. The caller must hold k.mu.
func (k *lockOwner) setLease(lease time.Duration) {
	if lease == k.lease {
		return
	}
	now := sinceBoot()
	k.lease = lease
	k.expiry = min(k.expiry, now+lease)
	k.renewal = min(k.renewal, now+lease/renewals)
	k.wakeRenewer()
}

// wakeRenewer makes run re-examine the owner's state.
func (k *lockOwner) wakeRenewer() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// ---- acquiring ----

func isTakeResponse(r *pbResponse) bool { return r.GetTake() != nil }

func (k *lockOwner) acquire(ctx context.Context, take *pbTake) (*Lock, *Error) {
	l := &Lock{owner: k, address: take.Address, shared: take.Shared, take: take, lost: make(chan struct{})}
	sent, begun := false, sinceBoot()
	k.beginWait(l, take.LeaseMs)
	defer k.endWait()
	for pauses := 0; ; {
		c, fail := k.connect(ctx)
		if fail != nil {
			if sent {
				k.release(l)
			}
			return nil, fail
		}
		take.WaitedUs = uint64((sinceBoot() - begun).Microseconds())
		s := k.exchangeTake(ctx, c, take)
		sent = sent || s.outcome == Maybe
		switch {
		case s.outcome == Done && k.applyTakeResult(l, s):
			return l, nil
		case s.outcome == Done && s.response.GetTake().Taken: // the node confirms a stale grant, or queues the ticket again
			sent = true
		case s.outcome == Done && take.WaitMs > 0 && ctx.Err() == nil: // the lease expired while waiting
			k.endWait()
			k.beginWait(l, l.leaseMs)
			sent = false
		case s.outcome == Done:
			return nil, k.heldByOthers(take)
		case ctx.Err() != nil && sent: // the request was waiting for the lock
			k.release(l)
			return nil, k.heldByOthers(take)
		case s.refused && s.fail.Status == FailedPrecondition && k.awaitRelease(ctx, begun):
		case !s.again || ctx.Err() != nil:
			if sent {
				k.release(l)
			}
			return nil, s.fail
		case s.refused:
			pauses++
			pause(ctx, pauses, backoffFirst, backoffLast)
		}
	}
}

// awaitRelease reports whether to repeat a Take that the node may have refused because a burst has too many locks or names. It first waits for a release.
func (k *lockOwner) awaitRelease(ctx context.Context, begun time.Duration) bool {
	for seen := ^uint64(0); ; {
		k.mu.Lock()
		isStuck := k.burstAt < begun || k.turnover == seen
		seen = k.turnover
		k.mu.Unlock()
		if isStuck || ctx.Err() != nil {
			return false
		}
		timer := time.NewTimer(releaseWaitMax)
		select {
		case <-k.freed:
			timer.Stop()
			return true
		case <-ctx.Done():
			timer.Stop()
		case <-timer.C:
		}
	}
}

// exchangeTake sends a Take with the current lease, and waits for the response. The mutex keeps it from following a Take with a longer one.
func (k *lockOwner) exchangeTake(ctx context.Context, c *conn, take *pbTake) *timedRequest {
	k.mu.Lock()
	take.LeaseMs = k.requestedMs
	s := newTimedRequest(&pbRequest{Op: &pbRequest_Take{Take: take}}, isTakeResponse)
	borrows := c.startExchange(ctx, &s.request)
	k.mu.Unlock()
	c.finishExchange(ctx, &s.request, borrows)
	return s
}

func (k *lockOwner) heldByOthers(take *pbTake) *Error {
	if take.Lock != "" {
		return k.node.failf(DeadlineExceeded, nil, "the lock %s is held by others", shownName(take.Lock))
	}
	return k.node.failf(DeadlineExceeded, nil, "the lock at %#x is held by others", take.Address)
}

// beginWait assigns a new ticket to the lock, and keeps the lease renewed until endWait. leaseMs is the lease that the user requested, or 0.
func (k *lockOwner) beginWait(l *Lock, leaseMs uint32) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.ticket++
	if leaseMs != 0 && leaseMs >= k.leaseInUseMs() {
		k.requestedMs, k.deferredMs, k.leaseTicket = leaseMs, 0, k.ticket
	} else if leaseMs != 0 {
		k.deferredMs = leaseMs
	}
	if k.waiters++; k.waiters+len(k.locks) >= lockBurstMin {
		k.burstAt = sinceBoot()
	}
	if l.leaseMs = k.deferredMs; l.leaseMs == 0 {
		l.leaseMs = k.leaseInUseMs()
	}
	l.take.Owner, l.take.Ticket = k.id[:], k.ticket
	lease := time.Duration(k.requestedMs) * time.Millisecond
	if lease == 0 || lease > k.lease { // a longer lease applies only once the node has confirmed it
		lease = k.lease
	}
	if !k.running {
		k.running, k.renewal = true, sinceBoot()+lease/renewals
		go k.run()
	}
	k.setLease(lease)
}

// leaseInUseMs returns the lease on which held or awaited locks rely, or 0 if there are none. The caller must hold k.mu.
func (k *lockOwner) leaseInUseMs() uint32 {
	switch {
	case len(k.locks) == 0 && k.waiters == 0:
		return 0
	case k.requestedMs == 0:
		return uint32(defaultLease.Milliseconds())
	}
	return k.requestedMs
}

func (k *lockOwner) endWait() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.waiters--
	k.applyDeferredLease()
}

// applyDeferredLease shortens the lease once no lock relies on a longer one. The caller must hold k.mu.
func (k *lockOwner) applyDeferredLease() {
	if k.deferredMs == 0 || k.waiters > 0 {
		return
	}
	for l := range k.locks {
		if l.leaseMs > k.deferredMs {
			return
		}
	}
	k.requestedMs, k.deferredMs = k.deferredMs, 0
	if lease := time.Duration(k.requestedMs) * time.Millisecond; lease < k.lease {
		k.setLease(lease)
	}
	if k.conn != nil { // otherwise connect reclaims the locks
		for l := range k.locks {
			k.reclaim(k.conn, l) // sends the new lease
		}
	}
}

// applyTakeResult reports whether the lock is now held. It ignores a stale grant: one whose request is so old that the lease may have expired since.
func (k *lockOwner) applyTakeResult(l *Lock, s *timedRequest) bool {
	result := s.response.GetTake()
	k.mu.Lock()
	defer k.mu.Unlock()
	lease := time.Duration(result.LeaseMs) * time.Millisecond
	if lease > 0 && l.take.Ticket >= k.leaseTicket {
		k.setLease(lease)
	}
	k.extendLease(s)
	if lease == 0 || lease > k.lease {
		lease = k.lease
	}
	if sinceBoot()-s.at > lease-lease/renewals {
		return false
	}
	if result.Taken {
		l.value, l.memory, l.id, l.held = result.Value, result.Memory, result.Holder, true
		if l.take.Lock != "" {
			l.address = result.Address
		}
		k.locks[l] = true
		k.turnover++
	}
	return result.Taken
}

// reclaim reclaims a held lock on a new connection. The caller must hold k.mu.
func (k *lockOwner) reclaim(c *conn, l *Lock) {
	take := proto.Clone(l.take).(*pbTake)
	take.Address, take.Value, take.Memory, take.LeaseMs = l.address, l.value, l.memory, k.requestedMs
	s := newTimedRequest(&pbRequest{Op: &pbRequest_Take{Take: take}}, isTakeResponse)
	c.begin(&s.request)
	go func() {
		c.wait(k.node.grid.life, &s.request)
		k.mu.Lock()
		defer k.mu.Unlock()
		switch {
		case s.outcome == Done && s.response.GetTake().Taken:
			k.extendLease(s)
		case s.outcome == Done, !s.again && k.node.grid.life.Err() == nil:
			k.markLost(l)
		case s.refused: // a restore is in progress
			time.AfterFunc(renewRetryDelay, k.retryReclaim)
		}
	}()
}

func (k *lockOwner) retryReclaim() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.conn = nil
	k.wakeRenewer()
}

// markLost marks a held lock as lost and closes its Lost channel. The caller must hold k.mu.
func (k *lockOwner) markLost(l *Lock) {
	if l.held {
		l.held = false
		delete(k.locks, l)
		close(l.lost)
	}
}

// ---- releasing ----

// release releases a lock, resending the request in the background until the node responds.
func (k *lockOwner) release(l *Lock) {
	message := &pbRequest{Op: &pbRequest_Release{Release: &pbRelease{Address: l.address, Owner: k.id[:], Ticket: l.take.Ticket, Value: l.value,
		Memory: l.memory}}}
	accept := func(r *pbResponse) bool { return r.GetRelease() != nil }
	k.mu.Lock()
	defer k.mu.Unlock()
	if l.released {
		return
	}
	l.released, l.held = true, false
	delete(k.locks, l)
	s, c := newTimedRequest(message, accept), k.conn
	s.onFailure = func() { k.repeatRelease(c, s, message) }
	if c != nil { // send now, so that a subsequent Take finds the lock free
		c.begin(&s.request)
	} else {
		go s.onFailure()
	}
	k.turnover++
	select {
	case k.freed <- struct{}{}:
	default:
	}
	k.applyDeferredLease()
}

// repeatRelease resends a release that has failed on c. If c is nil, it was not sent yet.
func (k *lockOwner) repeatRelease(c *conn, s *timedRequest, message *pbRequest) {
	life := k.node.grid.life
	for {
		if c != nil {
			c.wait(life, &s.request)
			if s.outcome == Done || !s.again || life.Err() != nil {
				return
			}
			if s.refused {
				pause(life, 1, renewRetryDelay, renewRetryDelay)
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
		s = newTimedRequest(message, s.accept)
		c.begin(&s.request)
	}
}

// ---- lease renewal ----

// run renews the lease and reconnects as needed, for as long as any lock is held or awaited.
func (k *lockOwner) run() {
	for k.expireAndCheckActive() {
		k.renew()
	}
}

// expireLocks marks all locks as lost if the lease has expired. The caller must hold k.mu.
func (k *lockOwner) expireLocks() {
	if len(k.locks) > 0 && sinceBoot() >= k.expiry {
		for l := range k.locks {
			k.markLost(l)
		}
	}
}

func (k *lockOwner) expireAndCheckActive() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.expireLocks()
	k.running = (len(k.locks) > 0 || k.waiters > 0) && k.node.grid.life.Err() == nil && !k.node.isClosed()
	return k.running
}

// renew waits until the lease is due for renewal, and renews it. It returns early if the state changes.
func (k *lockOwner) renew() {
	k.mu.Lock()
	now := sinceBoot()
	left, renew := k.expiry-now, k.renewal-now
	if len(k.locks) == 0 { // no lock can expire
		left = k.lease
	}
	k.mu.Unlock()
	ctx, cancel := context.WithTimeout(k.node.grid.life, left)
	defer cancel()
	c, fail := k.connect(ctx)
	if fail != nil {
		pause(ctx, 1, renewRetryDelay, renewRetryDelay)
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
	s := newTimedRequest(&pbRequest{Op: &pbRequest_KeepOwner{KeepOwner: &pbKeepOwner{Owner: k.id[:]}}},
		func(r *pbResponse) bool { return r.GetKeepOwner() != nil })
	c.exchange(ctx, &s.request)
	if s.outcome != Done {
		if s.refused {
			pause(ctx, 1, renewRetryDelay, renewRetryDelay)
		}
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.extendLease(s)
	if !s.response.GetKeepOwner().Known {
		k.conn = nil // makes connect reclaim all locks
	}
	for _, ticket := range s.response.GetKeepOwner().Lost {
		for l := range k.locks {
			if l.take.Ticket == ticket {
				k.markLost(l)
			}
		}
	}
}

// close releases all locks and closes the connection.
func (k *lockOwner) close() {
	k.mu.Lock()
	c := k.conn
	for l := range k.locks {
		l.released, l.held = true, false
		delete(k.locks, l)
	}
	k.mu.Unlock()
	if c != nil {
		s := newTimedRequest(&pbRequest{Op: &pbRequest_KeepOwner{KeepOwner: &pbKeepOwner{Owner: k.id[:], End: true}}}, func(*pbResponse) bool { return true })
		c.begin(&s.request)
	}
	k.node.close()
}
