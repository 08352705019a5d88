// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// A StepError says that a transaction was not done because a dictionary or queue refused an item. Nothing was changed. It matches Aborted and its Status.
type StepError struct {
	Item   int    // its number among the items of the call, from 0
	Status Status // AlreadyExists, NotFound: there is such a key, or none, or the job is another worker's by now. Else as the text says
	text   string
}

func (e *StepError) Error() string {
	return fmt.Sprintf("mcomp: transact: item %d: %s; nothing was changed", e.Item, e.text)
}

// Is makes errors.Is(err, mcomp.NotFound) work.
func (e *StepError) Is(target error) bool { return target == Aborted || target == e.Status }

// A stepItem changes a dictionary or queue.
type stepItem struct {
	at   *structure
	spot spot
	step *pbStep // its part is known when the region was found:
	in   *home   // here
	fail *Error  // it makes no sense
	text string  // what it is about, for errors
	take func(*pbStepResult)
	job  *Job // that it ends, or gives back
}

func (s *stepItem) item() Item { return Item{kind: step, step: s} }

// PutEntry is Dict.Put as an item of Transact. If its condition does not hold, nothing of the transaction happens, and the result is a StepError.
func PutEntry(d *Dict, key string, value any, options ...DictOption) Item {
	put, fail := d.putOf(key, value, options)
	return (&stepItem{at: &d.structure, spot: spot{key: key}, step: put, fail: fail, text: key}).item()
}

// AddToEntry is Dict.Add, or AddFloat, as an item of Transact. The sum goes to *sum, unless that is nil.
func AddToEntry[N int | int64 | float64](d *Dict, key string, delta N, sum *N, options ...DictOption) Item {
	change := &pbDictAdd{Key: []byte(key)}
	s := &stepItem{at: &d.structure, spot: spot{key: key}, step: &pbStep{Step: &pbStep_DictAdd{DictAdd: change}}, text: key}
	change.ExpireMs, _, s.fail = d.settings(options)
	if _, real := any(delta).(float64); real {
		change.Delta = &pbDictAdd_Real{Real: float64(delta)}
	} else {
		change.Delta = &pbDictAdd_Integer{Integer: int64(delta)}
	}
	if sum != nil {
		s.take = func(found *pbStepResult) {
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
	return (&stepItem{at: &d.structure, spot: spot{key: key}, step: &pbStep{Step: &pbStep_DictRemove{DictRemove: remove}}, text: key}).item()
}

// PutJob is Queue.PutAfter as an item of Transact. delay 0: it can be taken at once.
func PutJob(q *Queue, delay time.Duration, value any) Item {
	encoded, fail := encodeValue(value)
	put := &pbJobPut{Value: encoded, DelayMs: delayMs(delay)}
	return (&stepItem{at: &q.structure, step: &pbStep{Step: &pbStep_JobPut{JobPut: put}}, fail: fail, text: q.name}).item()
}

// AppendToLog appends an entry to a log in a transaction.
func AppendToLog(l *Log, value any) Item {
	encoded, fail := encodeValue(value)
	entry := &pbLogAppend{Value: encoded}
	return (&stepItem{at: &l.structure, step: &pbStep{Step: &pbStep_LogAppend{LogAppend: entry}}, fail: fail, text: l.name}).item()
}

// EndJob is Job.Done as an item of Transact: the job ends together with what the transaction changes. If it is another worker's by now, nothing happens, and
// the result is a StepError.
func EndJob(job *Job) Item {
	return job.item(&pbStep{Step: &pbStep_JobDone{JobDone: &pbJobDone{Number: job.Number, Token: job.hold.token}}})
}

// RetryJob is Job.Retry as an item of Transact, under the same condition.
func RetryJob(job *Job, delay time.Duration) Item {
	return job.item(&pbStep{Step: &pbStep_JobRetry{JobRetry: &pbJobRetry{Number: job.Number, Token: job.hold.token, DelayMs: delayMs(delay)}}})
}

func (j *Job) item(step *pbStep) Item {
	return (&stepItem{at: &j.hold.queue.structure, step: step, text: j.String(), job: j}).item()
}

// ---- what a node is asked, and answers ----

// A numberedStep is one of a node's share.
type numberedStep struct {
	item int    // its number in the call
	turn uint64 // a byte of the region that stands for the key
	step *pbStep
	take func(*pbStepResult)
}

// results are what was read, and what the steps have brought: as such, or in the answer to a Resolve. ok false: it makes no sense.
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

// ---- Transact with such items ----

// A refusedStep says which item of a transaction a node has not done.
type refusedStep struct {
	item    int
	refusal pbRefusal
}

func (r refusedStep) Error() string { return r.refusal.String() }

// lacksPlaces says whether there are steps whose regions are to be found first.
func lacksPlaces(items []Item) bool {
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

// findPlaces finds the regions of steps. The items of the caller stay as they are.
func (g *Grid) findPlaces(ctx context.Context, items []Item) ([]Item, error) {
	placed := append([]Item(nil), items...)
	for i := range placed {
		if placed[i].kind != step {
			continue
		}
		s := *placed[i].step
		if s.fail != nil {
			return nil, s.fail.of("transact", nil, nil)
		}
		if !g.isSameGrid(s.at.grid) {
			return nil, failf(InvalidArgument, "item %d: %s was opened with another Grid, whose name or node addresses differ: open it with this one", i,
				s.at.region).of("transact", nil, nil)
		}
		in, err := s.at.home(ctx, s.spot)
		if err != nil {
			return nil, err
		}
		s.in, s.step = in, &pbStep{Part: in.part, Step: s.step.Step}
		placed[i] = Item{kind: step, address: in.part.Address, delta: in.part.Length, step: &s}
	}
	return placed, nil
}

// transactSteps is Transact with steps. Full regions grow, if they can.
func (g *Grid) transactSteps(ctx context.Context, op string, items []Item, epochs epochs) error {
	for i := range items {
		if s := items[i].step; s != nil && s.job != nil {
			s.job.hold.ending.Add(1)
			defer s.job.hold.ending.Add(-1)
		}
	}
	for {
		placed, err := g.findPlaces(ctx, items)
		if err != nil {
			return err
		}
		err = g.transactWith(ctx, op, placed, epochs)
		var why refusedStep
		refused := errors.As(err, &why)
		switch {
		case refused && why.refusal == pbRefusal_REFUSAL_FULL:
			s := placed[why.item].step
			if err := s.at.grow(ctx, s.in); err != nil {
				return err
			}
			s.at.forget(s.in)
		case refused:
			return placed[why.item].step.explain(why)
		case errors.Is(err, NotFound): // a region is longer, or another one, since it was found
			for i := range placed {
				if s := placed[i].step; s != nil {
					s.at.forget(s.in)
				}
			}
		default:
			for i := range placed {
				if s := placed[i].step; err == nil && s != nil && s.job != nil {
					s.job.ended()
				}
			}
			return err
		}
	}
}

// turn is a byte of its region that depends on the key, or the job. So transactions of this client on the same one take turns.
func (s *stepItem) turn() uint64 {
	return s.in.part.Address + uint64(crc32.ChecksumIEEE([]byte(s.text)))%s.in.part.Length
}

// explain is what the caller is told.
func (s *stepItem) explain(why refusedStep) error {
	if why.refusal == pbRefusal_REFUSAL_JOB_LOST {
		return &StepError{why.item, NotFound, s.text + " is done, or was given to another worker after its lease had ended"}
	}
	fail := refused(why.refusal).explain(s.text)
	return &StepError{why.item, fail.Status, fail.Text}
}

// addSteps gives each node its steps.
func (g *Grid) addSteps(shares []share, items []Item) []share {
	for i := range items {
		if s := items[i].step; s != nil {
			at := g.shareOf(&shares, int(items[i].address/g.config.SegmentSize))
			at.steps = append(at.steps, numberedStep{i, s.turn(), s.step, s.take})
		}
	}
	return shares
}
