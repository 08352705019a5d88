// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// A refusalError is the reason why a node rejected a step.
type refusalError pbRefusal

func (r refusalError) Error() string { return pbRefusal(r).String() }

// A stepWait configures a step that blocks on the node until it can be executed.
type stepWait struct {
	until     time.Time
	late      func(*pbStepResult) // receives the result if the step commits after the caller has returned
	unsettled *sync.WaitGroup     // counts the step from then on, until its outcome is known and `late` has returned
}

// outliveCaller records that the step continues in the background, until the returned function is called. w may be nil.
func (w *stepWait) outliveCaller() (settled func()) {
	if w == nil {
		return func() {}
	}
	w.unsettled.Add(1)
	return w.unsettled.Done
}

// ms returns the remaining time, for Execute.wait_ms.
func (w *stepWait) ms() uint32 {
	if w == nil {
		return 0
	}
	left := time.Until(w.until)
	if left <= 0 {
		return 0
	}
	left = min(left, waitMost)
	return uint32((left + time.Millisecond - 1) / time.Millisecond)
}

// step executes a step, reopening the structure if it has moved and growing it if it is full. If w is nil, the step does not wait. A rejected step returns a
// refusalError.
func (s *structure) step(ctx context.Context, op string, at partSelector, step *pbStep, w *stepWait) (*pbStepResult, error) {
	result, _, err := s.stepInRegion(ctx, op, at, step, w)
	return result, err
}

// stepInRegion is like step, and also returns the region in which the step succeeded.
func (s *structure) stepInRegion(ctx context.Context, op string, at partSelector, step *pbStep, w *stepWait) (_ *pbStepResult, _ *partRegion, err error) {
	if fail := s.grid.checkValueBytes(valueBytes(valueOfStep(step))); fail != nil {
		return nil, nil, fail.of(op, nil, nil)
	}
	waitMs := w.ms()
	if waitMs == 0 {
		var admitted admission
		if ctx, admitted, err = s.admit(ctx, op, 1, func(int) partSelector { return at }); err != nil {
			return nil, nil, err
		}
		defer admitted.end(&err)
	}
	retry := s.grid.newRetrier(op)
	defer retry.close()
	for {
		region, err := s.partRegionFor(ctx, at, isReadOp(op))
		if err != nil {
			return nil, nil, err
		}
		step.Part = region.part
		result, err := s.grid.step(ctx, op, step, w)
		if err == nil {
			return result, region, nil
		}
		var reason refusalError
		isFull := errors.As(err, &reason) && pbRefusal(reason) == pbRefusal_REFUSAL_FULL
		if !isFull && !errors.Is(err, NotFound) {
			if reason == 0 {
				s.unshareLayout()
			}
			return result, nil, withUpgradeAdvice(err)
		}
		if ctx, err = retry.next(ctx, time.Duration(waitMs)*time.Millisecond, structureKeptMoving); err == nil && isFull {
			err = s.grow(ctx, region)
		}
		if err != nil {
			return nil, nil, err
		}
		s.invalidate(region)
	}
}

// Drop deletes the dictionary, queue or log, if it exists, and frees its memory. Using it again creates an empty one.
func (s *structure) Drop(ctx context.Context) error {
	if s.invalid != nil {
		return s.invalid.of("drop region", nil, nil)
	}
	s.unshareLayout()
	if err := s.grid.DropRegion(ctx, s.region); !errors.Is(err, NotFound) {
		return err
	}
	return nil
}

// isReadOp reports whether an operation changes nothing in an empty structure.
func isReadOp(op string) bool {
	switch op {
	case "job_take", "job_keep", "job_done", "job_retry", "job_cancel", "job_get", "job_scan", "log_read", "dict_get", "dict_scan", "dict_peek", getManyKind.op:
		return true
	}
	return false
}

// valueOfStep returns the value that a step stores in a dictionary or queue, or nil.
func valueOfStep(step *pbStep) *pbValue {
	switch s := step.Step.(type) {
	case *pbStep_DictPut:
		return s.DictPut.Value
	case *pbStep_DictPutKeepExpiry:
		return s.DictPutKeepExpiry.Value
	case *pbStep_JobPut:
		return s.JobPut.Value
	case *pbStep_JobPutUnique:
		return s.JobPutUnique.Value
	}
	return nil
}

// withUpgradeAdvice adds the remedy to a node's error about a request or step that it does not know.
func withUpgradeAdvice(err error) error {
	fail, is := err.(*Error)
	if !is || fail.Status != Unimplemented {
		return err
	}
	advised := *fail
	advised.Text += ": upgrade the servers first"
	return &advised
}

// query sends a read-only request to the structure, reopening it if it has moved. The caller must check isMissing.
func (s *structure) query(ctx context.Context, op string, at partSelector, query func(*partRegion) *pbRequest,
	accept func(*pbResponse) bool) (_ *pbResponse, err error) {
	ctx, admitted, err := s.admit(ctx, op, 1, func(int) partSelector { return at })
	if err != nil {
		return nil, err
	}
	defer admitted.end(&err)
	return s.queryNow(ctx, op, at, query, accept)
}

// queryNow is query for a call that has been admitted, or that waits at the node.
func (s *structure) queryNow(ctx context.Context, op string, at partSelector, query func(*partRegion) *pbRequest,
	accept func(*pbResponse) bool) (*pbResponse, error) {
	retry := s.grid.newRetrier(op)
	defer retry.close()
	for {
		region, err := s.partRegionFor(ctx, at, true)
		if err != nil {
			return nil, err
		}
		request := query(region)
		waitMs := request.GetLogRead().GetWaitMs() + request.GetJobWait().GetWaitMs()
		response, err := s.grid.askNodeNow(ctx, op, int(region.part.Address/s.grid.config.SegmentSize), request, accept)
		if !errors.Is(err, NotFound) {
			if err != nil {
				s.unshareLayout()
			}
			return response, withUpgradeAdvice(err)
		}
		s.invalidate(region)
		if ctx, err = retry.next(ctx, time.Duration(waitMs)*time.Millisecond, structureKeptMoving); err != nil {
			return nil, err
		}
	}
}

// step commits a transaction that consists of one step.
func (g *Grid) step(ctx context.Context, op string, step *pbStep, w *stepWait) (*pbStepResult, error) {
	t := new(struct {
		transaction
		one [1]share
	})
	t.one[0] = share{node: g.nodeAt(step.Part.Address), step: step}
	t.shares, t.waitMs, t.wait = t.one[:], w.ms(), w
	if g.hooks.Load() == nil {
		err := g.attemptOnPart(ctx, op, &t.transaction, step.Part)
		return t.result, err
	}
	noJob := false
	err := g.observe(ctx, op, t.one[0].node.number, nil, func(ctx context.Context) error {
		err := g.attemptOnPart(ctx, op, &t.transaction, step.Part)
		if noJob = err == refusalError(pbRefusal_REFUSAL_NO_JOB); noJob { // do not report an empty queue to hooks as a failure
			return nil
		}
		return err
	})
	if noJob && err == nil {
		return nil, refusalError(pbRefusal_REFUSAL_NO_JOB)
	}
	return t.result, err
}

// attemptOnPart commits a transaction that has only steps on this part.
func (g *Grid) attemptOnPart(ctx context.Context, op string, t *transaction, part *pbPart) error {
	return g.attempt(ctx, t, math.MaxUint64, conflictLast, func(reason *Error, outcome Outcome) error {
		fail := reason.within(ctx).of(op, nil, nil)
		fail.Spans, fail.changed = []Span{{part.Address, part.Length, outcome}}, outcome != NotDone
		return fail
	})
}

// stepResult extracts the result of a committed step, either directly or from a Resolve response. It returns nil if the result is malformed.
func stepResult(result *pbTransactionResult) *pbStepResult {
	if len(result.Steps) > 0 {
		return result.Steps[0]
	}
	found, message := new(pbStepResult), []byte(nil)
	if len(result.Answer) > 0 {
		message, _ = protowire.ConsumeBytes(result.Answer)
	}
	if message == nil || proto.Unmarshal(message, found) != nil {
		return nil
	}
	return found
}

// isValidStepResult reports whether result is a valid response to a step.
func (v *voter) isValidStepResult(result *pbTransactionResult, withAnswer bool) bool {
	switch result.GetOutcome() {
	case pbTransactionResult_OUTCOME_UNSPECIFIED, pbTransactionResult_OUTCOME_PREPARED:
		return false
	case pbTransactionResult_OUTCOME_COMMITTED:
		return !withAnswer || stepResult(result) != nil
	case pbTransactionResult_OUTCOME_ABORTED:
		return result.Reason != pbTransactionResult_REASON_COMPARE || result.Refusal != 0
	}
	return true
}
