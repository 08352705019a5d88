// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
)

const (
	voteTime    = 600 * time.Millisecond // who has not voted by then is asked for its vote no more, but what became of the transaction
	repeatFirst = 200 * time.Millisecond // pauses before a message is repeated since its answer was of no help
	repeatLast  = 2 * time.Second
	voteBytes   = 192 // initial capacity for a Prepare
)

// A message is what a node can be told of a transaction.
type message uint8

const (
	nothing message = iota
	prepare         // vote; execute, where it is the only node
	resolve         // what became of it? If you have not voted on it, it is aborted
	commit
	abort
)

// A standing is how far a node is with a transaction.
type standing uint8

const (
	silent    standing = iota // no vote yet
	voted                     // to commit
	committed                 // says so: it has applied
	aborted                   // says so, for ever
	gone                      // knows nothing of it any more, or never heard of it: nothing more is to be said to it
)

// A voter is a node that takes part.
type voter struct {
	share
	lane     *lane
	id       transactionId
	vote     []byte // the message that asks for its vote
	standing standing
	heard    bool    // it has voted to commit at least once, and so told what was read
	votes    int     // how often it was asked for its vote, as far as it may know
	asked    message // the latest that is under way; an older one may be, too
	pauses   int
}

type reply struct {
	voter *voter
	to    message
	*request
}

// A verdict is what a ballot tells the caller.
type verdict struct {
	outcome Outcome                    // 0: nothing yet
	reason  pbTransactionResult_Reason // of NotDone, if a node gave one
	refusal *Error                     // of NotDone: a node will never have it; of Done: what was read is lost
	why     *Error                     // what went wrong last
}

// A ballot is one attempt to commit a transaction, driven as docs/internals/transactions.md tells of clients. It keeps no log: what is decided stands in the
// records of the nodes.
type ballot struct {
	verdict
	life      context.Context // of the grid
	txn       *transaction    // nil: the caller has left, and his memory with him
	voting    context.Context // ends when votes are not waited for any more
	endVoting context.CancelFunc
	voters    []voter
	replies   chan reply
	phase     message             // prepare, resolve (votes are missing), commit or abort (it is decided)
	over      bool                // all nodes are through with it, so the lanes may be used again
	late      func(*pbStepResult) // as of waiting; nil: the result is of no use when the caller has left
	found     *pbStepResult       // for late
}

// ballot makes an attempt. When the caller can be told what became of it, it goes on without him.
func (g *Grid) ballot(ctx context.Context, t *transaction) (verdict, *Error) {
	if len(t.shares) == 1 {
		return g.executeOnOneNode(ctx, t)
	}
	conns := make([]*conn, len(t.shares))
	for i, s := range t.shares { // no transaction holds lanes while it waits for a node
		var fail *Error
		if conns[i], fail = s.node.connect(ctx); fail != nil {
			return verdict{}, fail
		}
	}
	b := g.newBallot(ctx, t)
	b.voters = make([]voter, 0, len(t.shares))
	for i, s := range t.shares {
		lane, id, fail := s.node.takeLane(ctx, conns[i], true)
		if fail != nil {
			b.giveLanes()
			return verdict{}, fail
		}
		b.voters = append(b.voters, voter{share: s, lane: lane, id: id})
	}
	b.encodeVotes()
	b.voting, b.endVoting = context.WithTimeout(ctx, voteTime)
	return b.settle(ctx, g), nil
}

func (g *Grid) newBallot(ctx context.Context, t *transaction) *ballot {
	b := &ballot{life: g.life, txn: t, phase: prepare, voting: ctx, endVoting: func() {}}
	b.replies = make(chan reply, int(abort)*len(t.shares)) // one to each message
	return b
}

// settle drives it until the caller can be told what became of it.
func (b *ballot) settle(ctx context.Context, g *Grid) verdict {
	b.drive(ctx)
	b.endVoting()
	b.judge()
	if b.outcome == 0 && b.life.Err() != nil {
		b.why = failf(Cancelled, "the grid was closed")
	}
	wait := b.txn.wait
	if b.txn = nil; wait != nil {
		b.late = wait.late
	}
	told := b.verdict
	if b.over {
		b.giveLanes()
	} else if g.beginBallot() {
		settled := wait.outliveCaller()
		go func() {
			defer g.ballots.Done()
			defer settled()
			if b.drive(b.life); b.over {
				b.giveLanes()
			}
			if b.found != nil {
				b.late(b.found)
			}
		}()
	}
	return told
}

func (b *ballot) giveLanes() {
	for _, v := range b.voters {
		v.node.giveLane(v.lane)
	}
}

func (b *ballot) encodeVotes() {
	for i := range b.voters {
		v := &b.voters[i]
		v.vote = appendVote(appendEpoch(make([]byte, 0, voteBytes), b.txn.epochs.forRequest(v.node.number)), v.id, &v.share, b.voters, 0)
	}
}

// drive goes on until all nodes are through with the transaction, or ctx ends. As long as the caller is there it returns as soon as he can be told something.
func (b *ballot) drive(ctx context.Context) {
	for ctx.Err() == nil && b.life.Err() == nil {
		for i := range b.voters {
			b.tell(ctx, &b.voters[i])
		}
		if b.over || (b.txn != nil && b.outcome != 0) {
			return
		}
		select {
		case r := <-b.replies:
			b.take(r)
		case <-ctx.Done():
		case <-b.life.Done():
		}
	}
	for len(b.replies) > 0 { // what has come counts
		b.take(<-b.replies)
	}
}

// wanted is what the node is to be told now.
func (b *ballot) wanted(v *voter) message {
	switch {
	case v.asked == b.phase || (v.standing != silent && v.standing != voted):
		return nothing
	case b.phase == prepare && v.standing == voted, b.phase == resolve && v.standing == voted && b.count(gone) == 0:
		return nothing
	}
	return b.phase
}

func (b *ballot) count(s standing) (count int) {
	for i := range b.voters {
		if b.voters[i].standing == s {
			count++
		}
	}
	return count
}

func (b *ballot) tell(ctx context.Context, v *voter) {
	to := b.wanted(v)
	if to == nothing {
		return
	}
	if to == abort && v.votes == 0 { // it has not heard of it, and never will
		v.standing = gone
		b.judge()
		return
	}
	r := &request{done: make(chan struct{}, 1)}
	wantAnswer := (b.txn != nil || b.late != nil) && !v.heard && to != abort
	r.accept = func(response *pbResponse) bool { return v.fits(response.GetTransaction(), wantAnswer) }
	alone := len(b.voters) == 1
	if to == prepare {
		v.votes++
		r.op = v.vote
		r.step = v.hasSteps()
		r.deadline = b.txn.patience
		ctx = b.voting
	} else {
		r.op = v.encode(to, wantAnswer)
		if !alone {
			ctx = b.life
		}
	}
	v.asked = to
	var sent *conn
	if v.pauses == 0 { // now, so that what is told later comes later
		sent = v.node.begin(r)
	}
	wait := func(pauses int) {
		if sent != nil {
			sent.wait(ctx, r)
		} else {
			pause(ctx, pauses, repeatFirst, repeatLast)
			v.node.exchange(ctx, r)
		}
		b.replies <- reply{v, to, r}
	}
	if alone {
		wait(v.pauses)
	} else {
		go wait(v.pauses)
	}
}

func (v *voter) encode(to message, wantAnswer bool) []byte {
	if to != resolve {
		return encodeDecide(v.id, to == commit, wantAnswer)
	}
	request := &pbRequest{Op: &pbRequest_Resolve{Resolve: &pbResolve{Id: v.id.message(), WantAnswer: wantAnswer}}}
	op, _ := proto.Marshal(request) // only wrong text makes it fail
	return op
}

// fits says whether a result can be one of this transaction.
func (v *voter) fits(result *pbTransactionResult, withAnswer bool) bool {
	if v.step != nil {
		return v.isValidStepResult(result, withAnswer)
	}
	bytes, compares := uint64(0), uint32(0)
	for _, p := range v.parts {
		if p.kind == read || p.kind == add {
			bytes += p.length()
		} else if p.kind == compare {
			compares++
		}
	}
	for _, number := range result.GetFailedCompares() {
		if number >= compares {
			return false
		}
	}
	if result.GetRefusal() != 0 && int(result.GetRefusedStep()) >= len(v.steps) {
		return false
	}
	switch result.GetOutcome() {
	case pbTransactionResult_OUTCOME_UNSPECIFIED:
		return false
	case pbTransactionResult_OUTCOME_PREPARED, pbTransactionResult_OUTCOME_COMMITTED:
		if !withAnswer {
			return true
		}
		answer, _, ok := v.results(result)
		return ok && uint64(len(answer)) == bytes
	}
	return true
}

func (b *ballot) take(r reply) {
	v := r.voter
	if v.asked == r.to {
		v.asked = nothing
	}
	if v.standing != silent && v.standing != voted { // an answer to an older message
		return
	}
	if r.fail != nil && !(r.moved() && v.votes > 1) { // callers repeat what has moved, but an earlier request may have been executed
		b.why = r.fail
	}
	if r.outcome == Done || r.refused {
		v.pauses++ // before it is asked the same again
	}
	never := !r.again && b.voting.Err() == nil          // it is of no use to ask again for its vote
	if r.moved() && v.votes > 1 && b.phase == prepare { // an earlier one may have been executed: ask what became of it
		b.enter(resolve)
	}
	switch {
	case r.outcome == Done:
		b.hear(v, r.to, r.response.GetTransaction())
	case r.to != prepare || r.outcome != NotDone:
	case never && v.votes == 1: // it was asked once, and has not voted
		v.standing = aborted
		b.refusal = r.fail
		b.decide(abort, 0)
	default:
		v.votes--
	}
	b.judge()
}

func (b *ballot) hear(v *voter, to message, result *pbTransactionResult) {
	v.lane.session.heard()
	switch result.Outcome {
	case pbTransactionResult_OUTCOME_PREPARED, pbTransactionResult_OUTCOME_COMMITTED:
		v.standing = voted
		if result.Outcome == pbTransactionResult_OUTCOME_COMMITTED {
			v.standing = committed
		}
		if b.txn != nil && !v.heard {
			b.txn.deliver(v, result)
		} else if b.late != nil && !v.heard {
			b.found = stepResult(result)
		}
		v.heard = true
	case pbTransactionResult_OUTCOME_ABORTED:
		v.standing = aborted
		if b.txn != nil {
			b.txn.differ(v.parts, result)
			if result.Refusal != 0 && b.txn.refusal == 0 { // two nodes may refuse
				b.txn.refusal = result.Refusal
				if len(v.steps) > 0 {
					b.txn.refused = v.steps[result.RefusedStep].item
				}
			}
		}
		b.decide(abort, result.Reason)
	case pbTransactionResult_OUTCOME_NO_SESSION, pbTransactionResult_OUTCOME_STALE:
		v.standing = gone
		if result.Outcome == pbTransactionResult_OUTCOME_NO_SESSION {
			v.lane.session.forget(v.id.generation)
		}
		// Asked once, and this is the answer: it has never voted. Otherwise it may have, and all of it be forgotten since, unless it says that it has not.
		if (to == prepare && v.votes == 1) || result.Reason == pbTransactionResult_REASON_TOLD {
			b.decide(abort, 0)
		}
	default: // against the rules, says the node. Before it is decided that is as good as no answer
		if b.phase == commit || b.phase == abort {
			v.standing = gone
		}
	}
}

// decide enters the last phase, unless it is there already.
func (b *ballot) decide(phase message, reason pbTransactionResult_Reason) {
	if b.phase == commit || b.phase == abort {
		return
	}
	b.enter(phase)
	if phase == abort {
		b.reason = reason
		b.conclude(NotDone)
	}
}

func (b *ballot) enter(phase message) {
	b.phase = phase
	b.endVoting()
	for i := range b.voters {
		b.voters[i].pauses = 0
	}
}

// conclude says what the caller is told, once and for all.
func (b *ballot) conclude(outcome Outcome) {
	if b.outcome == 0 {
		b.outcome = outcome
	}
}

// explain is for who is told that nothing was done after so many attempts.
func (v *verdict) explain(attempts uint64) *Error {
	switch v.reason {
	case pbTransactionResult_REASON_FORCED:
		return failf(Aborted, "a request was lost, or a node was too slow; attempts: %d", attempts)
	case pbTransactionResult_REASON_BUSY, pbTransactionResult_REASON_FROZEN:
		return failf(Aborted, "conflicts with other transactions or a snapshot; attempts: %d", attempts)
	case pbTransactionResult_REASON_MEMORY:
		return failf(ResourceExhausted, "no room for the transaction on a node; attempts: %d", attempts)
	}
	if v.why != nil {
		return v.why
	}
	return failf(Unavailable, "the session was lost, or requests failed; attempts: %d", attempts)
}

// judge draws conclusions from where the nodes stand.
func (b *ballot) judge() {
	if b.phase == prepare && (b.count(gone) > 0 || b.voting.Err() != nil || b.life.Err() != nil) {
		b.enter(resolve) // votes are missing, and are not waited for
	}
	for i := range b.voters {
		if v := &b.voters[i]; b.phase == resolve && v.standing == silent && v.votes == 0 {
			v.standing = gone // never asked, so it never votes
			b.decide(abort, 0)
		}
	}
	open := b.count(silent) + b.count(voted)
	switch {
	case b.phase == commit || b.phase == abort:
	case b.count(committed) > 0 || b.count(silent)+b.count(gone) == 0:
		b.decide(commit, 0)
	case open == 0: // nobody knows anything of it any more
		b.conclude(Maybe)
		b.over = true
	}
	b.over = b.over || (open == 0 && (b.phase == commit || b.phase == abort))
	if b.phase != commit {
		return
	}
	for i := range b.voters {
		switch v := &b.voters[i]; {
		case v.heard:
		case v.standing != gone:
			if b.over { // one says that it is committed and one that it never will be, which breaks the rules
				b.conclude(Maybe)
			}
			return
		case v.wantsAnswer():
			b.refusal = v.node.failf(Unavailable, nil, "the transaction was committed, but the data it read there is no longer available")
		}
	}
	b.conclude(Done)
}

// wantsAnswer says whether the caller waits for something that this node has read.
func (v *voter) wantsAnswer() bool {
	if v.step != nil {
		return true
	}
	for _, s := range v.steps {
		if s.onResult != nil {
			return true
		}
	}
	for _, p := range v.parts {
		if p.kind == read || p.before != nil {
			return true
		}
	}
	return false
}
