// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"sync"
)

// A singleNodeTxn is the first request of a single-node transaction. Its response usually decides the transaction, so no multi-node commit state is allocated.
type singleNodeTxn struct {
	request request
	voter   voter
	tail    [1][]byte // for request.more
}

var singleNodePool = sync.Pool{New: func() any {
	s := &singleNodeTxn{request: request{done: make(chan struct{}, 1)}}
	s.request.accept = func(response *pbResponse) bool { return s.voter.fits(response.GetTransaction(), true) }
	return s
}}

// free returns s to the pool, keeping its message buffer unless that is unusually large.
func (s *singleNodeTxn) free() {
	vote := s.voter.vote[:0]
	if cap(vote) > batchPooledMax {
		vote = nil
	}
	s.voter = voter{vote: vote}
	s.request = request{done: s.request.done, accept: s.request.accept}
	singleNodePool.Put(s)
}

// executeOnOneNode runs a single-node transaction. It falls back to the general commit protocol unless the first request commits.
func (g *Grid) executeOnOneNode(ctx context.Context, t *transaction) (verdict, *Error) {
	n := t.shares[0].node
	c, fail := n.connect(ctx)
	if fail != nil {
		return verdict{}, fail
	}
	s := singleNodePool.Get().(*singleNodeTxn)
	r, v := &s.request, &s.voter
	v.share = t.shares[0]
	if v.lane, v.id, fail = n.takeLane(ctx, c, false); fail != nil {
		s.free()
		return verdict{}, fail
	}
	if head, value, tail := splitPut(v.vote[:0], v.id, v.step); head != nil {
		v.vote, r.data, r.more = head, value, append(s.tail[:0], tail)
	} else {
		v.encodeExecute(t)
	}
	v.votes, v.asked = 1, prepare
	r.op, r.step, r.deadline = v.vote, v.hasSteps(), t.patience
	c.exchange(ctx, r)
	if result := r.response.GetTransaction(); r.outcome == Done && result.Outcome == pbTransactionResult_OUTCOME_COMMITTED {
		v.lane.session.heard()
		t.deliver(v, result)
		n.giveLane(v.lane)
		s.free()
		return verdict{outcome: Done}, nil
	}
	if r.more != nil { // the ballot may outlive the call, so it needs a copy of the value
		v.vote = bytes.Join([][]byte{r.op, r.data, r.more[0]}, nil)
	}
	b := g.newBallot(ctx, t)
	b.voters = []voter{*v}
	b.replies <- reply{&b.voters[0], prepare, r}
	return b.settle(ctx, g), nil
}

// encodeExecute encodes the Execute request of a single-node transaction.
func (v *voter) encodeExecute(t *transaction) {
	if v.step != nil {
		v.vote = appendSteps(v.vote[:0], v.id, v.step, t.waitMs)
		return
	}
	v.vote = appendVote(appendEpoch(v.vote[:0], t.epochs.forRequest(v.node.number)), v.id, &v.share, nil, t.waitMs)
}

// hasSteps reports whether the share modifies a dictionary, queue or log.
func (s *share) hasSteps() bool { return s.step != nil || len(s.steps) > 0 }
