// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
)

const (
	lanesOfSession = 16
	lanesUsual     = 512              // of a client's multi-node transactions at a node. More of them wait for a free one,
	lanesPatience  = time.Second      // but no longer than this: those of a dead node must not stop the others
	sessionIdle    = 30 * time.Second // without contact, or
	sessionLost    = 2 * time.Second  // on a connection that is lost: the node may soon forget the session, so it is opened again before it is used
)

// A session is under what name transactions are known at a node. Each of its lanes has one at a time.
type session struct {
	node       *node
	contact    atomic.Int64  // when the node answered something about it, Unix nanoseconds
	lock       chan struct{} // has room for one, who may look at the rest
	client     [16]byte
	number     uint32
	generation uint64 // 0: not open
	sequence   [lanesOfSession]uint64
}

// A lane belongs to one transaction until all nodes are through with that: only then its next sequence may be used.
type lane struct {
	session *session
	number  uint32
	counted bool // among lanesUsual
}

// A transactionId is a TransactionId.
type transactionId struct {
	session, lane        uint32
	generation, sequence uint64
}

func (id transactionId) message() *pbTransactionId {
	return &pbTransactionId{Session: id.session, Lane: id.lane, Generation: id.generation, Sequence: id.sequence}
}

// takeLane waits for a lane, and tells the next transaction's id in it. c is the connection to the node. Set counted for a multi-node transaction: one
// node is in the windows of many sets of nodes.
func (n *node) takeLane(ctx context.Context, c *conn, counted bool) (*lane, transactionId, *Error) {
	if counted && !n.tryTurn() {
		timer := time.NewTimer(lanesPatience)
		defer timer.Stop()
		select {
		case n.turns <- struct{}{}:
		case <-timer.C:
			counted = false
		case <-ctx.Done():
			return nil, transactionId{}, n.over(ctx, DeadlineExceeded, "timed out waiting for a session", "; until then it was waiting for a session")
		}
	}
	n.mu.Lock()
	if len(n.lanes) == 0 {
		s := &session{node: n, lock: make(chan struct{}, 1)}
		rand.Read(s.client[:])
		for i := uint32(lanesOfSession); i > 0; i-- {
			n.lanes = append(n.lanes, &lane{session: s, number: i - 1})
		}
	}
	l := n.lanes[len(n.lanes)-1]
	n.lanes = n.lanes[:len(n.lanes)-1]
	n.mu.Unlock()
	l.counted = counted
	id, fail := l.next(ctx, c)
	if fail != nil {
		n.giveLane(l)
	}
	return l, id, fail
}

// tryTurn counts a lane among lanesUsual if there is room at once.
func (n *node) tryTurn() bool {
	select {
	case n.turns <- struct{}{}:
		return true
	default:
		return false
	}
}

// giveLane is for when nobody can be asked for the lane's transaction any more.
func (n *node) giveLane(l *lane) {
	if l.counted {
		<-n.turns
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lanes = append(n.lanes, l)
}

// next names the lane's next transaction. It opens the session if need be.
func (l *lane) next(ctx context.Context, c *conn) (transactionId, *Error) {
	s := l.session
	select {
	case s.lock <- struct{}{}: // tried first, so that an expired ctx is not reported as an unreachable node
	default:
		select {
		case s.lock <- struct{}{}:
		case <-ctx.Done():
			return transactionId{}, s.node.unreachable(ctx)
		}
	}
	defer func() { <-s.lock }()
	contact := time.Unix(0, s.contact.Load())
	idle := time.Since(contact)
	if s.generation == 0 || idle > sessionIdle || (idle > sessionLost && contact.Before(c.since)) {
		if fail := s.open(ctx); fail != nil {
			return transactionId{}, fail
		}
	}
	s.sequence[l.number]++
	return transactionId{s.number, l.number, s.generation, s.sequence[l.number]}, nil
}

func (s *session) open(ctx context.Context) *Error {
	request := &pbRequest{Op: &pbRequest_OpenSession{OpenSession: &pbOpenSession{Client: s.client[:]}}}
	response, fail := s.node.ask(ctx, request, func(r *pbResponse) bool {
		return r.GetOpenSession().GetGeneration() != 0 && r.GetOpenSession().Lanes >= lanesOfSession
	})
	if fail != nil {
		return fail
	}
	if now := response.GetOpenSession(); now.Session != s.number || now.Generation != s.generation {
		s.number, s.generation, s.sequence = now.Session, now.Generation, [lanesOfSession]uint64{}
	}
	s.heard()
	return nil
}

func (s *session) heard() { s.contact.Store(time.Now().UnixNano()) }

// forget makes the session be opened again: the node does not know it any more.
func (s *session) forget(generation uint64) {
	s.lock <- struct{}{}
	if s.generation == generation {
		s.generation = 0
	}
	<-s.lock
}

// closeSessions tells the node which of them it may forget, as long as nobody waits for that: those without a transaction. It needs n.mu.
func (n *node) closeSessions(c *conn) {
	free := map[*session]int{}
	for _, l := range n.lanes {
		free[l.session]++
	}
	for s, lanes := range free {
		if lanes < lanesOfSession || s.generation == 0 {
			continue
		}
		message := &pbRequest{Op: &pbRequest_CloseSession{CloseSession: &pbCloseSession{Session: s.number, Generation: s.generation}}}
		op, _ := proto.Marshal(message)
		c.begin(&request{op: op, done: make(chan struct{}, 1), accept: func(*pbResponse) bool { return true }})
	}
}
