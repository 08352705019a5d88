// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sort"
	"time"
)

const (
	conflictFirst  = time.Millisecond // pauses before a new attempt when others were in the way
	conflictLast   = 64 * time.Millisecond
	conflictInTurn = 4 * time.Millisecond   // the longest of them for who is the only one of this client there: others wait behind it
	waitMost       = time.Minute            // at a node
	patienceMargin = 200 * time.Millisecond // a node that waits for others gives up so long before the caller does, at most, to tell him that nothing was done
)

// A CompareError says that a transaction was not done because other bytes were found than its compares expect. Nothing was changed. It matches Aborted.
type CompareError struct {
	Failed []FailedCompare // at least one; on several nodes others may have failed, too
}

// A FailedCompare is one that found other bytes.
type FailedCompare struct {
	Item  int    // its number among the items of the call, from 0
	Found []byte // what was there; nil if the node did not tell, as of compares of more than 64 bytes or on two nodes
}

func (e *CompareError) Error() string {
	return fmt.Sprintf("mcomp: transact: item %d found other bytes than it expects; nothing was changed", e.Failed[0].Item)
}

// Is makes errors.Is(err, mcomp.Aborted) work.
func (e *CompareError) Is(target error) bool { return target == Aborted }

// failedCompares is the CompareError of a call; nil: it has none. An Error may have one of another call as its Cause, which errors.As would find.
func failedCompares(err error) *CompareError {
	var failure *Error
	var differs *CompareError
	if err != nil && !errors.As(err, &failure) {
		errors.As(err, &differs)
	}
	return differs
}

// Attempts limits how often a transaction is tried where others are in the way: it is no item, but stands among them. Without it, the context alone limits it.
func Attempts(count int) Item { return Item{kind: attempts, delta: uint64(count)} }

// Wait lets the node wait until all compares succeed, if one of them fails, for at most so long, and a minute: so a program waits for work, say, without asking
// again and again. It is no item, but stands among them, which must all be on one node. If another transaction is faster, this one waits on. When the time
// is over, the result is a CompareError.
func Wait(most time.Duration) Item {
	if most > waitMost {
		most = waitMost
	}
	if most < 0 {
		most = 0
	}
	return Item{kind: wait, delta: uint64(most)}
}

// Transact does all of the items at one instant, on however many nodes, or nothing: if each Compare finds the bytes that it expects, each Read is filled and
// all is written and added. Reads show the state before. Nobody ever sees a part of it, and no death of a client or server leaves one.
//
// Items may also change dictionaries, queues of jobs and logs: PutEntry, AddToEntry, DeleteEntry, CheckEntry, PutJob, PutUniqueJob, EndJob, RetryJob,
// AppendToLog and their variants.
//
// It is tried again where others are in the way, until ctx ends; those of this Grid that want the same bytes take turns. Errors: *CompareError; *StepError;
// Aborted if there were conflicts at each attempt; InvalidArgument if written ranges overlap, or one node has more than 1024 ranges or Config.MaxMessage bytes.
// If Unchanged says no, it may have happened, as a whole.
func (g *Grid) Transact(ctx context.Context, items ...Item) error {
	return g.transact(ctx, "transact", items)
}

// A transaction is what the caller wants, over all attempts.
type transaction struct {
	items    []Item
	shares   []share
	patience time.Time // until then nodes may wait for others
	waitMs   uint32    // for the compares to succeed
	epochs   epochs    // of the region that it is for; nil: it has addresses
	failed   []FailedCompare
	refusal  pbRefusal     // of a step
	refused  int           // the number of its item
	result   *pbStepResult // the same
	wait     *stepWait
	lines    *lineTicket // nil on one node
}

func (g *Grid) transact(ctx context.Context, op string, items []Item) (err error) {
	if waitOfItems(items) > 0 {
		return g.transactWith(ctx, op, items, nil)
	}
	ctx, admitted, err := g.admitItems(ctx, op, items)
	if err != nil {
		return err
	}
	defer admitted.end(&err)
	return g.transactWith(ctx, op, items, nil)
}

// transactWith is for a region that was seen with these epochs; nil: for addresses.
func (g *Grid) transactWith(ctx context.Context, op string, items []Item, epochs epochs) error {
	if hasUnresolvedSteps(items) {
		return g.transactSteps(ctx, op, items, epochs)
	}
	if g.hooks.Load() != nil {
		return g.observe(ctx, op, -1, items, func(ctx context.Context) error { return g.transactItems(ctx, op, items, epochs) })
	}
	return g.transactItems(ctx, op, items, epochs)
}

func (g *Grid) transactItems(ctx context.Context, op string, items []Item, epochs epochs) error {
	most, waitMs := uint64(math.MaxUint64), uint32(0)
	for i := range items {
		item := &items[i]
		if item.kind == attempts {
			if most = item.delta; int64(most) < 1 {
				g.warnOnce("Attempts", "got %d: give a count from 1 on, or omit it for no limit", int64(most))
			}
		}
		if item.kind == wait {
			g.warnOfUnit("the duration of Wait", time.Duration(item.delta))
			waitMs = uint32(delayMs(time.Duration(item.delta)))
		}
		if item.lock != nil && item.lock.isOver() {
			return &CompareError{[]FailedCompare{{Item: i}}}
		}
	}
	fail := func(why *Error, outcome Outcome) error {
		var changes []Item // what errors tell about
		for _, item := range items {
			if item.changes() {
				changes = append(changes, item)
			}
		}
		return why.within(ctx).of(op, changes, noteAll(changes, outcome))
	}
	if wrong := g.check(items); wrong != nil {
		return fail(wrong, NotDone)
	}
	memory := new(struct { // one allocation, since most transactions have one share
		transaction
		first [1]share
	})
	t := &memory.transaction
	t.items, t.shares, t.waitMs, t.epochs = items, g.addSteps(g.split(memory.first[:0], items), items), waitMs, epochs
	if wrong := t.check(g.config.MaxMessage); wrong != nil {
		return fail(wrong, NotDone)
	}
	longest := conflictLast
	if len(t.shares) > 1 {
		for _, s := range t.shares { // who waits for a node is in nobody's way
			if _, why := s.node.connect(ctx); why != nil {
				return fail(why, NotDone)
			}
		}
		place, why := g.lineLocks.acquire(ctx, t.shares)
		if why != nil {
			return fail(why, NotDone)
		}
		defer func() {
			place.late.Stop()
			g.lineLocks.release(place)
		}()
		longest, t.lines = conflictInTurn, place
	}
	return g.attempt(ctx, t, most, longest, fail)
}

// attempt commits it, with so many attempts at most, and pauses of up to `longest` between them. fail makes the error of the call.
func (g *Grid) attempt(ctx context.Context, t *transaction, most uint64, longest time.Duration, fail func(*Error, Outcome) error) error {
	if deadline, limited := ctx.Deadline(); limited {
		margin := time.Until(deadline) / 4
		if margin > patienceMargin {
			margin = patienceMargin
		}
		t.patience = deadline.Add(-margin)
	}
	for attempt := uint64(1); len(t.shares) > 0; attempt++ {
		t.failed, t.refusal = nil, 0
		b, why := g.ballot(ctx, t)
		if why != nil {
			return fail(why, NotDone)
		}
		switch {
		case b.outcome == Done && b.refusal != nil:
			return fail(b.refusal, Done)
		case b.outcome == Done:
			return nil
		case t.refusal != 0 && len(t.items) > 0:
			return refusedStep{t.refused, t.refusal}
		case t.refusal != 0:
			return refusalError(t.refusal)
		case len(t.failed) > 0:
			sort.Slice(t.failed, func(i, j int) bool { return t.failed[i].Item < t.failed[j].Item })
			return &CompareError{t.failed}
		case b.outcome != NotDone && b.why != nil:
			return fail(b.why, Maybe)
		case b.outcome != NotDone:
			return fail(failf(DeadlineExceeded, "the outcome is still unknown at the deadline"), Maybe)
		case b.refusal != nil:
			return fail(b.refusal, NotDone)
		}
		if attempt < most {
			g.backOff(ctx, t, b.reason, int(attempt), longest)
		}
		if attempt >= most || ctx.Err() != nil {
			return fail(b.explain(attempt), NotDone)
		}
	}
	return nil
}

// backOff waits until an aborted transaction may make its next attempt, or ctx ends.
func (g *Grid) backOff(ctx context.Context, t *transaction, reason pbTransactionResult_Reason, attempt int, longest time.Duration) {
	ticket, _ := ctx.Value(ticketKey{}).(*throttleTicket)
	isConflict := ticket != nil && t.lines != nil && reason == pbTransactionResult_REASON_BUSY
	mustQueue := isConflict && ticket.recordConflict()
	if mustQueue { // the holders of the slots may be waiting for these lines
		g.lineLocks.release(t.lines)
	}
	if isConflict && ticket.isExempt() {
		longest = conflictLast
	}
	pause(ctx, attempt, conflictFirst, longest)
	if mustQueue {
		ticket.enter(ctx, &waitLimit{})
	}
}

func (t *transaction) check(maxMessage uint64) *Error {
	steps := 0
	for i := range t.shares {
		s, bytes := &t.shares[i], uint64(0)
		steps += len(s.steps)
		for j := range s.parts {
			bytes += s.parts[j].length()
		}
		if len(s.parts) > rangesMax || bytes > maxMessage {
			return s.node.failf(InvalidArgument, nil, "the transaction has %d ranges and %d bytes on one node; the maximum is %d and %d", len(s.parts), bytes,
				rangesMax, maxMessage)
		}
	}
	if steps > 0 && t.waitMs > 0 {
		return failf(InvalidArgument, "a transaction that changes dictionaries, queues or logs cannot wait: leave out Wait, or those")
	}
	if t.waitMs > 0 && len(t.shares) > 1 {
		return failf(InvalidArgument, "a transaction can only wait if all its items are on one node; these are on %d", len(t.shares))
	}
	return nil
}

// deliver brings what a node has found to its places.
func (t *transaction) deliver(v *voter, result *pbTransactionResult) {
	if v.step != nil {
		t.result = stepResult(result)
		return
	}
	answer, steps, _ := v.results(result)
	deliverParts(v.parts, answer)
	for i, found := range steps {
		if take := v.steps[i].onResult; take != nil {
			take(found)
		}
	}
}

// deliverParts does so for ranges: the answer has the bytes of the reads, then the words before the additions.
func deliverParts(parts []part, answer []byte) {
	for _, p := range parts {
		if p.kind == read {
			answer = answer[copy(p.data, answer):]
		}
	}
	for _, p := range parts {
		if p.kind == add {
			if p.before != nil {
				*p.before = binary.LittleEndian.Uint64(answer)
			}
			answer = answer[wordBytes:]
		}
	}
}

// differ notes which compares found other bytes.
func (t *transaction) differ(parts []part, result *pbTransactionResult) {
	var compares []part
	for _, p := range parts {
		if p.kind == compare {
			compares = append(compares, p)
		}
	}
	for i, number := range result.FailedCompares {
		f := FailedCompare{Item: compares[number].item}
		if i < len(result.Found) && uint64(len(result.Found[i])) == t.items[f.Item].length() {
			f.Found = result.Found[i]
		}
		if len(t.failed) == 0 || t.failed[len(t.failed)-1].Item != f.Item { // its part on another node may have differed, too
			t.failed = append(t.failed, f)
		}
	}
}

// ---- made of transactions ----

// ReadAtomic is Read at one instant, on however many nodes the range lies.
func (g *Grid) ReadAtomic(ctx context.Context, address uint64, into []byte) error {
	return g.transact(ctx, "read_atomic", []Item{Read(address, into)})
}

// WriteAtomic is Write at one instant, on however many nodes the range lies. Unlike Write it is repeated when a connection is lost, and takes effect once.
func (g *Grid) WriteAtomic(ctx context.Context, address uint64, data []byte) error {
	return g.transact(ctx, "write_atomic", []Item{Write(address, data)})
}

// A Swap is a 64-bit little-endian integer for MultiCompareAndSwap, on one node.
type Swap struct{ Address, Expected, Desired uint64 }

// MultiCompareAndSwap stores all desired values if each integer has the expected one, at one instant, on any nodes, and reports whether.
func (g *Grid) MultiCompareAndSwap(ctx context.Context, swaps ...Swap) (swapped bool, err error) {
	return g.swap(ctx, "multi_compare_and_swap", swaps, nil)
}

// swap tells the value found of a single word, too.
func (g *Grid) swap(ctx context.Context, op string, swaps []Swap, found *uint64) (swapped bool, err error) {
	var items []Item
	for _, s := range swaps {
		if fail := g.check([]Item{Add(s.Address, 0, nil)}); fail != nil {
			return false, fail.of(op, nil, nil)
		}
		var words [2 * wordBytes]byte
		binary.LittleEndian.PutUint64(words[:], s.Expected)
		binary.LittleEndian.PutUint64(words[wordBytes:], s.Desired)
		items = append(items, Compare(s.Address, words[:wordBytes]), Write(s.Address, words[wordBytes:]))
	}
	ctx, admitted, err := g.admitItems(ctx, op, items)
	if err != nil {
		return false, err
	}
	defer admitted.end(&err)
	if g.hooks.Load() != nil {
		return g.observeSwap(ctx, op, items, swaps, found)
	}
	return g.swapItems(ctx, op, items, swaps, found)
}

func (g *Grid) observeSwap(ctx context.Context, op string, items []Item, swaps []Swap, found *uint64) (swapped bool, err error) {
	err = g.observe(ctx, op, -1, items, func(ctx context.Context) (err error) {
		swapped, err = g.swapItems(ctx, op, items, swaps, found)
		return err
	})
	return swapped && err == nil, err
}

func (g *Grid) swapItems(ctx context.Context, op string, items []Item, swaps []Swap, found *uint64) (swapped bool, err error) {
	for {
		err = g.transactItems(ctx, op, items, nil)
		switch other := failedCompares(err); {
		case other == nil:
			if err == nil && found != nil {
				*found = swaps[0].Expected
			}
			return err == nil, err
		case found == nil:
			return false, nil
		case len(other.Failed[0].Found) == wordBytes:
			*found = binary.LittleEndian.Uint64(other.Failed[0].Found)
			return false, nil
		} // a repeated answer does not tell what was found: ask again
	}
}
