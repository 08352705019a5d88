// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"reflect"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// A StepError reports that a transaction was aborted because a dictionary or queue rejected an item. Nothing was changed. It matches Aborted and its Status.
type StepError struct {
	Item   int    // zero-based index of the rejected item
	Status Status // such as AlreadyExists if the key exists, or NotFound if the key is missing or another worker has the job
	text   string
	reason error // ErrVersionMismatch, or nil
}

func (e *StepError) Error() string {
	return fmt.Sprintf("mcomp: transact: item %d: %s; nothing was changed", e.Item, e.text)
}

// Is makes errors.Is(err, mcomp.NotFound) work.
func (e *StepError) Is(target error) bool {
	return target == Aborted || target == e.Status || (e.reason != nil && target == e.reason)
}

// A stepItem is a transaction item that modifies a dictionary, queue or log.
type stepItem struct {
	target    *structure
	selector  partSelector
	step      *pbStep     // Part is set once the region has been looked up
	region    *partRegion // region of the part, once looked up
	fail      *Error      // set if the item is invalid
	text      string      // key or name, for error messages
	byVersion bool        // the step requires a version
	onResult  func(*pbStepResult)
	job       *Job // job that the item completes or requeues, if any
}

func (s *stepItem) item() Item { return Item{kind: step, step: s} }

func (d *Dict) newItem(key string, step *pbStep, byVersion bool) *stepItem {
	return &stepItem{target: &d.structure, selector: partSelector{key: key}, step: step, text: key, byVersion: byVersion}
}

// PutEntry is Dict.Put as an item of Transact. If its condition does not hold, the transaction aborts with a StepError.
func PutEntry(d *Dict, key string, value any, options ...DictOption) Item {
	s := d.newItem(key, nil, false)
	s.step, s.byVersion, s.fail = d.newPutStep(key, value, options)
	return s.item()
}

// AddToEntry is Dict.Add or Dict.AddFloat as an item of Transact. The result is stored in *sum unless sum is nil.
func AddToEntry[N int | int64 | float64](d *Dict, key string, delta N, sum *N, options ...DictOption) Item {
	change := &pbDictAdd{Key: []byte(key)}
	s := d.newItem(key, nil, false)
	if _, real := any(delta).(float64); real {
		change.Delta = &pbDictAdd_Real{Real: float64(delta)}
	} else {
		change.Delta = &pbDictAdd_Integer{Integer: int64(delta)}
	}
	s.step, s.fail = d.newAddStep(change, options)
	if sum != nil {
		s.onResult = func(found *pbStepResult) {
			if _, real := any(delta).(float64); real {
				*sum = N(found.GetSum().GetReal())
			} else {
				*sum = N(found.GetSum().GetInteger())
			}
		}
	}
	return s.item()
}

// DeleteEntry is Dict.Delete as an item of Transact.
func DeleteEntry(d *Dict, key string) Item {
	remove := &pbDictRemove{Key: []byte(key)}
	return d.newItem(key, &pbStep{Step: &pbStep_DictRemove{DictRemove: remove}}, false).item()
}

// DeleteEntryIfVersion is like DeleteEntry, but aborts the transaction as CheckEntry does.
func DeleteEntryIfVersion(d *Dict, key string, version uint64) Item {
	return d.newItem(key, newRemoveIfVersionStep(key, version), true).item()
}

// CheckEntry is an item of Transact that changes nothing. Unless the entry has this version, the transaction aborts with a StepError that matches
// ErrVersionMismatch. Version 0 requires that the key is missing.
func CheckEntry(d *Dict, key string, version uint64) Item {
	return d.newItem(key, newCheckStep(key, version), true).item()
}

// PutJob is Queue.PutAfter as an item of Transact. With a delay of 0, the job is available immediately.
func PutJob(q *Queue, delay time.Duration, value any) Item {
	encoded, fail := q.grid.encodeValue(value)
	fail = firstError(fail, checkDelay(delay))
	put := &pbJobPut{Value: encoded, DelayMs: delayMs(delay)}
	return (&stepItem{target: &q.structure, step: &pbStep{Step: &pbStep_JobPut{JobPut: put}}, fail: fail, text: q.name}).item()
}

// PutUniqueJob is Queue.PutUnique as an item of Transact. A key that is in use does not abort the transaction. Whether the job was added is stored in *added
// unless added is nil.
func PutUniqueJob(q *Queue, key string, delay time.Duration, value any, added *bool) Item {
	s := &stepItem{target: &q.structure, text: q.name}
	s.step, s.fail = q.newPutUniqueStep(key, delay, 0, value)
	if added != nil {
		s.onResult = func(result *pbStepResult) { *added = !result.Found }
	}
	return s.item()
}

// AppendToLog appends an entry to a log in a transaction.
func AppendToLog(l *Log, value any) Item {
	encoded, fail := l.grid.encodeValue(value)
	entry := &pbLogAppend{Value: encoded}
	return (&stepItem{target: &l.structure, step: &pbStep{Step: &pbStep_LogAppend{LogAppend: entry}}, fail: fail, text: l.name}).item()
}

// EndJob is Job.Done as an item of Transact: the job completes atomically with the other changes. If another worker now holds the job, the transaction aborts
// with a StepError.
func EndJob(job *Job) Item {
	return job.item(&pbStep{Step: &pbStep_JobDone{JobDone: &pbJobDone{Number: job.Number, Token: job.hold.token}}})
}

// RetryJob is Job.Retry as an item of Transact. Like EndJob, it fails if another worker now holds the job.
func RetryJob(job *Job, delay time.Duration) Item { return RetryJobWithError(job, delay, nil) }

// RetryJobWithError is Job.RetryWithError as an item of Transact.
func RetryJobWithError(job *Job, delay time.Duration, reason error) Item {
	item := job.item(job.newRetryStep(delay, reason))
	item.step.fail = checkDelay(delay)
	return item
}

func (j *Job) item(step *pbStep) Item {
	return (&stepItem{target: &j.hold.queue.structure, step: step, text: j.String(), job: j}).item()
}

// ---- requests and responses ----

// A numberedStep is a step in a node's share of a transaction.
type numberedStep struct {
	item        int    // index among the call's items
	lockAddress uint64 // address that represents the key in lineLocks
	step        *pbStep
	onResult    func(*pbStepResult)
}

// results extracts the data read and the step results, either directly or from a Resolve response. ok is false if the result is malformed.
func (s *share) results(result *pbTransactionResult) (answer []byte, steps []*pbStepResult, ok bool) {
	if len(s.steps) == 0 || len(result.Steps) > 0 {
		return result.Answer, result.Steps, len(result.Steps) == len(s.steps)
	}
	length := 0
	for _, p := range s.parts {
		if p.kind == read || p.kind == add {
			length += int(p.length())
		}
	}
	if length > len(result.Answer) {
		return nil, nil, false
	}
	rest := result.Answer[length:]
	for range s.steps {
		message, bytes := protowire.ConsumeBytes(rest)
		found := new(pbStepResult)
		if bytes < 0 || proto.Unmarshal(message, found) != nil {
			return nil, nil, false
		}
		steps, rest = append(steps, found), rest[bytes:]
	}
	return result.Answer[:length], steps, true
}

// ---- transactions with steps ----

// A refusedStep identifies the transaction item that a node rejected.
type refusedStep struct {
	item    int
	refusal pbRefusal
}

func (r refusedStep) Error() string { return r.refusal.String() }

// hasUnresolvedSteps reports whether the region of any step still has to be looked up.
func hasUnresolvedSteps(items []Item) bool {
	for i := range items {
		if items[i].kind == step && items[i].step.step.Part == nil {
			return true
		}
	}
	return false
}

// isSameGrid reports whether both handles have the same grid name and node addresses.
func (g *Grid) isSameGrid(other *Grid) bool {
	return g == other || g.config.Grid == other.config.Grid && reflect.DeepEqual(g.config.Nodes, other.config.Nodes)
}

// resolveSteps returns a copy of items in which the region of each step has been looked up.
func (g *Grid) resolveSteps(ctx context.Context, items []Item) ([]Item, error) {
	placed := append([]Item(nil), items...)
	for i := range placed {
		if placed[i].kind != step {
			continue
		}
		s := *placed[i].step
		if s.fail != nil {
			return nil, s.fail.of("transact", nil, nil)
		}
		if !g.isSameGrid(s.target.grid) {
			return nil, failf(InvalidArgument, "item %d: %s was opened with another Grid, whose name or node addresses differ: open it with this one", i,
				s.target.region).of("transact", nil, nil)
		}
		in, err := s.target.partRegion(ctx, s.selector)
		if err != nil {
			return nil, err
		}
		if s.target.grid != g { // the part may be on an added node
			g.copyAddedNodes(s.target.grid)
		}
		s.region, s.step = in, &pbStep{Part: in.part, Step: s.step.Step}
		placed[i] = Item{kind: step, address: in.part.Address, delta: in.part.Length, step: &s}
	}
	return placed, nil
}

// transactSteps implements Transact for items that include steps. It grows full regions if possible.
func (g *Grid) transactSteps(ctx context.Context, op string, items []Item, epochs epochs) error {
	defer g.near.invalidateItems(items)
	for i := range items {
		if s := items[i].step; s != nil && s.job != nil {
			s.job.hold.finishing.Add(1)
			defer s.job.hold.finishing.Add(-1)
		}
	}
	placed, err := g.resolveSteps(ctx, items)
	if err != nil {
		return err
	}
	return g.transactThrottled(ctx, op, placed, func(ctx context.Context, ticket *throttleTicket) error {
		if ticket != nil { // the structures may have grown during the wait
			adoptSharedLayouts(items)
			placed = nil
		}
		return g.commitSteps(ctx, op, items, placed, epochs, ticket)
	})
}

func adoptSharedLayouts(items []Item) {
	for i := range items {
		if s := items[i].step; s != nil {
			s.target.adoptSharedLayout()
		}
	}
}

// commitSteps repeats the transaction while its structures move or grow. placed is the result of resolveSteps, or nil.
func (g *Grid) commitSteps(ctx context.Context, op string, items, placed []Item, epochs epochs, ticket *throttleTicket) (err error) {
	retry := g.newRetrier(op)
	defer retry.close()
	for ; ; placed = nil {
		if placed == nil {
			if placed, err = g.resolveSteps(ctx, items); err != nil {
				return err
			}
		}
		err = g.transactWith(ticket.attach(ctx), op, placed, epochs)
		if err == nil {
			for i := range placed {
				if s := placed[i].step; s != nil && s.job != nil {
					s.job.markFinished()
				}
			}
			return nil
		}
		var reason refusedStep
		refused := errors.As(err, &reason)
		switch {
		case refused && reason.refusal == pbRefusal_REFUSAL_FULL:
			s := placed[reason.item].step
			if err := s.target.grow(ctx, s.region); err != nil {
				return err
			}
			s.target.invalidate(s.region)
		case refused:
			return placed[reason.item].step.toError(reason)
		case errors.Is(err, NotFound): // a region has grown or was replaced since the lookup
			for i := range placed {
				if s := placed[i].step; s != nil {
					s.target.invalidate(s.region)
				}
			}
		default:
			for i := range placed {
				if s := placed[i].step; s != nil && err != nil {
					s.target.unshareLayout()
				}
			}
			return withUpgradeAdvice(err)
		}
		if ctx, err = retry.next(ctx, 0, structureKeptMoving); err != nil {
			return err
		}
	}
}

var lockSeed = maphash.MakeSeed()

// lockAddress hashes the key or job to an address in its region, so that this client's transactions on the same key are serialized.
func (s *stepItem) lockAddress() uint64 {
	return s.region.part.Address + maphash.String(lockSeed, s.text)%s.region.part.Length
}

// toError converts a refusal to a StepError.
func (s *stepItem) toError(reason refusedStep) error {
	if reason.refusal == pbRefusal_REFUSAL_JOB_LOST {
		return &StepError{reason.item, NotFound, s.text + " is done, or was given to another worker after its lease had ended", nil}
	}
	fail := refusalError(reason.refusal).toError(s.text, s.byVersion)
	return &StepError{reason.item, fail.Status, fail.Text, fail.Err}
}

// addSteps adds each step to the share of its node.
func (g *Grid) addSteps(shares []share, items []Item) []share {
	for i := range items {
		if s := items[i].step; s != nil {
			at := g.shareOf(&shares, int(items[i].address/g.config.SegmentSize))
			at.steps = append(at.steps, numberedStep{i, s.lockAddress(), s.step, s.onResult})
		}
	}
	return shares
}
