// SPDX-License-Identifier: Apache-2.0

// Runs scenario steps with the Go client. See ../README.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sort"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

const timeout = 5 * time.Minute

type step struct {
	Op, Name, Second          string
	Key, Value, Prefix, Error any
	Keys, Values              []any
	Grid, Nodes, Page         int
	Cache                     bool
	Strict                    *bool // nil: the default mode
	Attempts, Limit, Count    uint32
	After                     uint64
	Steps                     []step
	IfAbsent                  bool `json:"if_absent"`
	IfPresent                 bool `json:"if_present"`
	KeepExpiry                bool `json:"keep_expiry"`
	IfVersion                 bool `json:"if_version"`
	SkipGaps                  bool `json:"skip_gaps"`
	PeriodMs                  int  `json:"period_ms"`
	ExpireMs                  int  `json:"expire_ms"`
	DelayMs                   int  `json:"delay_ms"`
	PerMs                     int  `json:"per_ms"`
}

var (
	ctx     = context.Background()
	grids   []*mcomp.Grid
	handles = map[string]any{}
	jobs    = map[string]*mcomp.Job{} // the job most recently taken from each queue
	version uint64                    // from the last entry()
	number  uint64                    // from the last push_unique()
)

func open[T any](s step, handle T) T {
	id := fmt.Sprintf("%d %T %s %v", s.Grid, handle, s.Name, s.Cache)
	if handles[id] == nil {
		handles[id] = handle
	}
	return handles[id].(T)
}

func milliseconds(count int) time.Duration { return time.Duration(count) * time.Millisecond }

func (s step) dict() *mcomp.Dict {
	if s.Cache {
		return open(s, grids[s.Grid].Cache(s.Name, 0, mcomp.DictNodes(s.Nodes)))
	}
	return open(s, grids[s.Grid].Dict(s.Name, mcomp.DictNodes(s.Nodes)))
}

func (s step) queue() *mcomp.Queue {
	return open(s, grids[s.Grid].Jobs(s.Name, &mcomp.JobOptions{Attempts: s.Attempts, Lease: timeout}))
}

func (s step) log() *mcomp.Log {
	if s.SkipGaps {
		return grids[s.Grid].Log(s.Name, mcomp.SkipGaps)
	}
	return open(s, grids[s.Grid].Log(s.Name))
}

func (s step) key() string          { return text(s.Key) }
func (s step) delay() time.Duration { return milliseconds(s.DelayMs) }

// text returns tagged text or bytes as a string, which is empty for an absent option.
func text(tree any) string {
	if tree == nil {
		return ""
	}
	return fmt.Sprintf("%s", untag(tree))
}

func (s step) keys() (keys []string) {
	for _, key := range s.Keys {
		keys = append(keys, text(key))
	}
	return keys
}

func (s step) limiter() *mcomp.Limiter {
	return grids[s.Grid].Limiter(s.Name, s.Limit, milliseconds(s.PerMs), s.options()...)
}

func (s step) options() (options []mcomp.DictOption) {
	if s.ExpireMs != 0 {
		options = append(options, mcomp.Expire(milliseconds(s.ExpireMs)))
	}
	if s.IfAbsent {
		options = append(options, mcomp.IfAbsent)
	}
	if s.IfPresent {
		options = append(options, mcomp.IfPresent)
	}
	if s.KeepExpiry {
		options = append(options, mcomp.KeepExpiry)
	}
	if s.IfVersion {
		options = append(options, mcomp.IfVersion(version))
	}
	if s.Strict != nil && *s.Strict {
		options = append(options, mcomp.StrictLimit)
	} else if s.Strict != nil {
		options = append(options, mcomp.TokenBucket)
	}
	return options
}

func required(found bool, err error) error {
	if err == nil && !found {
		return mcomp.NotFound
	}
	return err
}

func decoded(from interface{ Decode(any) error }) (value any) {
	return *must(&value, from.Decode(&value))
}

func runDict(s step) (value any, err error) {
	switch s.Op {
	case "put":
		err = s.dict().Put(ctx, s.key(), untag(s.Value), s.options()...)
		if errors.Is(err, mcomp.AlreadyExists) || errors.Is(err, mcomp.NotFound) || errors.Is(err, mcomp.ErrVersionMismatch) {
			return false, nil
		}
		return true, err
	case "get":
		err = required(s.dict().Get(ctx, s.key(), &value))
	case "pop":
		err = required(s.dict().Pop(ctx, s.key(), &value))
	case "renew":
		err = required(s.dict().Renew(ctx, s.key(), milliseconds(s.ExpireMs), &value))
	case "remove":
		if s.IfVersion {
			return s.dict().DeleteIfVersion(ctx, s.key(), version)
		}
		return s.dict().Delete(ctx, s.key())
	case "add":
		if delta, is := untag(s.Value).(float64); is {
			return s.dict().AddFloat(ctx, s.key(), delta, s.options()...)
		}
		return s.dict().Add(ctx, s.key(), untag(s.Value).(int64), s.options()...)
	case "count":
		return s.dict().Len(ctx)
	case "items":
		items := []any{}
		for entry, failure := range s.dict().Scan(ctx, text(s.Prefix)) {
			if err = failure; err == nil {
				items = append(items, []any{entry.Key, decoded(&entry)})
			}
		}
		value = items
	case "clear":
		err = s.dict().Clear(ctx)
	case "ttl":
		left, found, err := s.dict().TTL(ctx, s.key())
		if left == 0 {
			return -1, required(found, err)
		}
		return int((left + time.Hour - 1) / time.Hour), nil
	case "persist":
		return s.dict().Persist(ctx, s.key())
	case "entry":
		entry, found, err := s.dict().Entry(ctx, s.key())
		if version = entry.Version; !found {
			return nil, required(found, err)
		}
		return decoded(&entry), nil
	case "double":
		var n int64
		err := s.dict().Update(ctx, s.key(), &n, func(found bool) error {
			if n *= 2; !found {
				n = 1
			}
			return nil
		})
		return n, err
	default:
		return runBatchOrLimiter(s)
	}
	return value, err
}

func runBatchOrLimiter(s step) (any, error) {
	entries, keys := map[string]any{}, s.keys()
	switch s.Op {
	case "get_many":
		err := s.dict().GetMany(ctx, keys, &entries)
		all := make([]any, len(keys))
		for i, key := range keys {
			all[i] = []any{}
			if value, found := entries[key]; found {
				all[i] = []any{value}
			}
		}
		return all, err
	case "put_many":
		for i, key := range keys {
			entries[key] = untag(s.Values[i])
		}
		return nil, s.dict().PutMany(ctx, entries, s.options()...)
	case "remove_many":
		return s.dict().DeleteMany(ctx, keys)
	case "allow":
		answer, err := s.limiter().AllowN(ctx, s.key(), s.Count)
		return []any{answer.Allowed, answer.Left}, err
	case "peek":
		answer, err := s.limiter().PeekN(ctx, s.key(), s.Count)
		return []any{answer.Allowed, answer.Left}, err
	case "drop_limiter":
		return nil, s.limiter().Drop(ctx)
	case "reset_limit":
		return nil, s.limiter().Reset(ctx, s.key())
	}
	return runJobControl(s)
}

func runJobControl(s step) (value any, err error) {
	switch s.Op {
	case "push_unique":
		if s.PeriodMs != 0 {
			value, _, err = s.queue().PutPeriodic(ctx, s.key(), milliseconds(s.PeriodMs), untag(s.Value))
		} else {
			number, value, err = s.queue().PutUnique(ctx, s.key(), s.delay(), untag(s.Value))
		}
		return value, err
	case "lookup":
		var job *mcomp.Job
		if s.Key != nil {
			job, _, err = s.queue().GetByKey(ctx, s.key())
		} else {
			job, _, err = s.queue().Get(ctx, number)
		}
		if job == nil {
			return nil, required(false, err)
		}
		return []any{decoded(job), int(job.State)}, nil
	case "cancel":
		if s.Key != nil {
			return s.queue().CancelByKey(ctx, s.key())
		}
		return s.queue().Cancel(ctx, number)
	case "errors":
		return listErrors(s.queue(), s.Page)
	case "retry_failed":
		return s.queue().RetryFailed(ctx)
	case "remove_failed":
		return s.queue().RemoveFailed(ctx)
	case "take_any":
		second := s
		second.Name = s.Second
		must(second.queue().Counts(ctx)) // a worker skips a queue that takes too long to create
		must(s.queue().Counts(ctx))
		working, stop := context.WithCancel(ctx)
		defer stop()
		err = grids[s.Grid].Worker(s.queue(), second.queue()).Run(working, func(_ context.Context, job *mcomp.Job) error {
			stop()
			return job.Decode(&value)
		})
		return value, err
	}
	return runBulkChange(s)
}

func runBulkChange(s step) (any, error) {
	switch s.Op {
	case "push_many":
		values, all := []any{}, []any{}
		for _, value := range s.Values {
			values = append(values, untag(value))
		}
		numbers, err := s.queue().PutManyAfter(ctx, s.delay(), values)
		for _, number := range numbers {
			all = append(all, number)
		}
		return all, err
	case "clear_jobs":
		return nil, s.queue().Clear(ctx)
	case "drop_dict":
		return nil, s.dict().Drop(ctx)
	case "drop_queue":
		return nil, s.queue().Drop(ctx)
	case "drop_log":
		return nil, s.log().Drop(ctx)
	}
	return runQueueOrLog(s)
}

func listErrors(queue *mcomp.Queue, limit int) (any, error) {
	var failed []*mcomp.Job
	for cursor, more := uint64(0), true; more; more = cursor != 0 {
		page, next, err := queue.FailedPage(ctx, limit, cursor)
		if err != nil {
			return nil, err
		}
		failed, cursor = append(failed, page...), next
	}
	sort.Slice(failed, func(i, j int) bool { return failed[i].Number < failed[j].Number })
	all := []any{}
	for _, job := range failed {
		all = append(all, []any{decoded(job), job.Error, !job.FailedAt.IsZero()})
	}
	return all, nil
}

func runQueueOrLog(s step) (any, error) {
	all := []any{}
	switch s.Op {
	case "push":
		_, err := s.queue().PutAfter(ctx, s.delay(), untag(s.Value))
		return nil, err
	case "take":
		job, err := s.queue().Take(ctx, 0)
		if job == nil {
			return nil, required(false, err)
		}
		jobs[s.Name] = job
		return []any{decoded(job), job.Attempts}, nil
	case "done":
		return jobs[s.Name].Done(ctx)
	case "retry":
		return jobs[s.Name].RetryWithError(ctx, s.delay(), errors.New(text(s.Error)))
	case "postpone":
		return jobs[s.Name].Postpone(ctx, s.delay())
	case "counts":
		counts, err := s.queue().Counts(ctx)
		return []any{counts.Waiting, counts.Delayed, counts.Taken, counts.Failed}, err
	case "failed":
		failed, err := s.queue().Failed(ctx)
		for _, job := range failed {
			jobs[s.Name], all = job, append(all, decoded(job))
		}
		return all, err
	case "append":
		return s.log().Append(ctx, untag(s.Value))
	case "read":
		for after := s.After; ; {
			entries, err := s.log().Read(ctx, after, 0)
			if len(entries) == 0 {
				return all, err
			}
			for _, entry := range entries {
				after, all = entry.Number, append(all, []any{entry.Number, decoded(entry)})
			}
		}
	case "state":
		state, err := s.log().State(ctx)
		return []any{state.First, state.Last}, err
	}
	panic("unknown operation " + s.Op)
}

// item returns the step as a part of a transaction.
func (s step) item() mcomp.Item {
	switch s.Op {
	case "put":
		return mcomp.PutEntry(s.dict(), s.key(), untag(s.Value), s.options()...)
	case "add":
		if delta, is := untag(s.Value).(float64); is {
			return mcomp.AddToEntry(s.dict(), s.key(), delta, nil, s.options()...)
		}
		return mcomp.AddToEntry(s.dict(), s.key(), untag(s.Value).(int64), nil, s.options()...)
	case "remove":
		if s.IfVersion {
			return mcomp.DeleteEntryIfVersion(s.dict(), s.key(), version)
		}
		return mcomp.DeleteEntry(s.dict(), s.key())
	case "check":
		return mcomp.CheckEntry(s.dict(), s.key(), version)
	case "push_unique":
		return mcomp.PutUniqueJob(s.queue(), s.key(), s.delay(), untag(s.Value), nil)
	case "push":
		return mcomp.PutJob(s.queue(), s.delay(), untag(s.Value))
	case "done":
		return mcomp.EndJob(jobs[s.Name])
	case "retry":
		return mcomp.RetryJobWithError(jobs[s.Name], s.delay(), errors.New(text(s.Error)))
	case "append":
		return mcomp.AppendToLog(s.log(), untag(s.Value))
	}
	panic("unknown operation " + s.Op)
}

func run(s step) (any, error) {
	switch s.Op {
	case "reset":
		handles, jobs, version, number = map[string]any{}, map[string]*mcomp.Job{}, 0, 0
		return nil, nil
	case "transaction":
		var items []mcomp.Item
		for _, change := range s.Steps {
			items = append(items, change.item())
		}
		err := grids[s.Grid].Transact(ctx, items...)
		if refused, ok := errors.AsType[*mcomp.StepError](err); ok {
			return refused.Item, nil
		}
		return true, err
	}
	return runDict(s)
}

func main() {
	for _, config := range os.Args[1:] {
		grids = append(grids, must(mcomp.Open(ctx, config)))
	}
	in := json.NewDecoder(os.Stdin)
	for s := (step{Count: 1}); in.Decode(&s) == nil; s = (step{Count: 1}) {
		value, err := run(s)
		reply := map[string]any{"value": tag(value)}
		if failure := new(mcomp.Error); errors.As(err, &failure) {
			reply = map[string]any{"error": failure.Status.Error(), "text": err.Error()}
		} else if err != nil {
			reply = map[string]any{"error": err.Error(), "text": ""}
		}
		fmt.Printf("%s\n", must(json.Marshal(reply)))
	}
}
