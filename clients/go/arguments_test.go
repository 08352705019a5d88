// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"math"
	"math/big"
	"strings"
	"testing"
	"time"
)

// A mistakeCase is a call, and a part of the error or warning that it must cause.
type mistakeCase struct {
	text string
	call func() error
}

// bareDurations returns calls with the duration d, whose result would be wrong if it were meant as seconds or milliseconds.
func bareDurations(t *testing.T, g *Grid, d time.Duration) []mistakeCase {
	ctx, dict, q := patient(t), g.Dict("d"), g.Jobs("q", nil)
	stopped, stop := context.WithCancel(ctx)
	stop()
	withJob := func(call func(*Job) error) func() error {
		return func() error {
			putJobs(t, g.Jobs("taken", nil), 1)
			job, err := g.Jobs("taken", nil).Take(ctx, patience)
			check(t, err)
			defer job.Done(ctx)
			return call(job)
		}
	}
	run := func(options JobOptions, grace time.Duration) error {
		worker := g.Worker(g.Jobs("q", &options))
		worker.Grace = grace
		return worker.Run(stopped, func(context.Context, *Job) error { return nil })
	}
	var number int
	return []mistakeCase{
		{"Expire", func() error { return dict.Put(ctx, "k", 2, Expire(d)) }},
		{"Expire", func() error { return errorOf(g.Dict("d", Expire(d)).Add(ctx, "new", 1)) }},
		{"Expire", func() error { return dict.PutMany(ctx, map[string]int{"k": 2}, Expire(d)) }},
		{"Expire", func() error { return dict.Update(ctx, "k", &number, func(bool) error { return nil }, Expire(d)) }},
		{"Expire", func() error { return g.Transact(ctx, PutEntry(dict, "k", 2, Expire(d))) }},
		{"Renew", func() error { return errorOf(dict.Renew(ctx, "k", d, nil)) }},
		{"period", func() error { return errorOf(g.Limiter("d", 5, d).Allow(ctx, "ana")) }},
		{"period", func() error { return errorOf(g.Limiter("d", 5, d).Peek(ctx, "ana")) }},
		{"period", func() error { _, _, err := q.PutPeriodic(ctx, "p", d, 1); return err }},
		{"delay", func() error { return errorOf(q.PutAfter(ctx, d, 1)) }},
		{"delay", func() error { return errorOf(q.PutManyAfter(ctx, d, []int{1})) }},
		{"delay", func() error { _, _, err := q.PutUnique(ctx, "u", d, 1); return err }},
		{"delay", func() error { return g.Transact(ctx, PutJob(q, d, 1)) }},
		{"delay", func() error { return g.Transact(ctx, PutUniqueJob(q, "u", d, 1, nil)) }},
		{"delay", withJob(func(job *Job) error { return errorOf(job.Retry(ctx, d)) })},
		{"delay", withJob(func(job *Job) error { return errorOf(job.Postpone(ctx, d)) })},
		{"delay", withJob(func(job *Job) error { return g.Transact(ctx, RetryJob(job, d)) })},
		{"Lease", func() error { return run(JobOptions{Lease: d}, 0) }},
		{"Pause", func() error { return run(JobOptions{Pause: d}, 0) }},
		{"MaxPause", func() error { return run(JobOptions{MaxPause: d}, 0) }},
		{"Grace", func() error { return run(JobOptions{}, d) }},
		{"Timeout", func() error {
			config := g.Config()
			config.Timeout, config.Lazy = d, true
			other, err := config.Open(ctx)
			if err == nil {
				other.Close()
			}
			return err
		}},
	}
}

func otherMistakes(t *testing.T, g *Grid) []mistakeCase {
	ctx, dict := patient(t), g.Dict("d")
	var number int
	return []mistakeCase{
		{"empty name", func() error { return g.Dict("").Put(ctx, "k", 2) }},
		{"empty name", func() error { return errorOf(g.Cache("", 0).Len(ctx)) }},
		{"empty name", func() error { return g.Limiter("", 1, time.Second).Drop(ctx) }},
		{"empty name", func() error { return errorOf(g.Jobs("", nil).Take(ctx, patience)) }},
		{"empty name", func() error { return g.Log("").Drop(ctx) }},
		{"big.Int", func() error { return dict.Put(ctx, "k", *big.NewInt(7)) }},
		{"big.Int", func() error { return errorOf(g.Jobs("q", nil).Put(ctx, *big.NewInt(7))) }},
		{"big.Int", func() error { return errorOf(g.Log("l").Append(ctx, *big.NewInt(7))) }},
		{"one condition", func() error { return dict.Put(ctx, "k", 2, IfAbsent, IfPresent) }},
		{"one condition", func() error { return dict.Put(ctx, "new", 2, IfVersion(7), IfVersion(0)) }},
		{"Update", func() error { return dict.Update(ctx, "new", &number, func(bool) error { return nil }, IfPresent) }},
		{"Update", func() error { return dict.Update(ctx, "new", &number, func(bool) error { return nil }, IfVersion(7)) }},
		{"each Put", func() error { return g.Dict("d", IfAbsent).Put(ctx, "k", 2) }},
		{"each Put", func() error { return g.Dict("d", KeepExpiry).PutMany(ctx, map[string]int{"k": 2}) }},
		{"IfAbsent", func() error { return errorOf(dict.Add(ctx, "k", 1, IfAbsent)) }},
		{"TokenBucket", func() error { return errorOf(g.Limiter("d", 1, time.Hour, StrictLimit, TokenBucket).Allow(ctx, "ana")) }},
		{"OnNode", func() error { return errorOf(g.CreateRegion(ctx, NewRegion{Name: "r", Length: 8, Node: 1})) }},
		{"InPlace", func() error { return errorOf(g.CreateRegion(ctx, NewRegion{Name: "r", Length: 8, At: 64})) }},
		{"LockAt", func() error { return errorOf(g.Lock(ctx, "4096", nil)) }},
		{"LockAt", func() error { return errorOf(g.Election(ctx, "0x1000", nil)) }},
		{"LockAt", func() error { return errorOf(g.FindLock(ctx, "4096")) }},
		{"WatchLockAt", func() (err error) {
			g.WatchLock(ctx, "4KiB")(func(_ *LockState, reason error) bool { err = reason; return false })
			return err
		}},
	}
}

func TestMistakes(t *testing.T) {
	s, g := serve(t, 1, "32MiB")
	t.Run("refusals", func(t *testing.T) { testRefusals(t, g) })
	t.Run("warnings", func(t *testing.T) { testWarnings(t, open(t, s.Config)) })
	t.Run("errors", func(t *testing.T) { testInvalidArguments(t, g) })
	t.Run("released lock", func(t *testing.T) { testFenceOfReleasedLock(t, g) })
}

func testRefusals(t *testing.T, g *Grid) {
	ctx := patient(t)
	check(t, g.Dict("d").Put(ctx, "k", 1))
	before, _, err := g.Dict("d").Entry(ctx, "k")
	check(t, err)
	for i, m := range append(append(otherMistakes(t, g), bareDurations(t, g, 3600)...), bareDurations(t, g, 3600000)...) {
		err, fail := m.call(), new(Error)
		if !errors.As(err, &fail) || fail.Status != InvalidArgument || !fail.Unchanged() || !strings.Contains(fail.Text, m.text) {
			t.Errorf("row %d: got %v, want %q", i, err, m.text)
		}
	}
	after, _, err := g.Dict("d").Entry(ctx, "k")
	keys, lenErr := g.Dict("d").Len(ctx)
	jobs, countErr := g.Jobs("q", nil).Counts(ctx)
	check(t, err, lenErr, countErr)
	if after.Version != before.Version || after.Left != 0 || keys != 1 || jobs != (JobCounts{}) {
		t.Error(after, keys, jobs)
	}
	for i, m := range bareDurations(t, g, 9*time.Second) {
		if err := m.call(); err != nil {
			t.Errorf("row %d with a unit: %v", i, err)
		}
	}
}

// A harmless mistake causes one warning, and the call works.
func testWarnings(t *testing.T, g *Grid) {
	ctx := patient(t)
	var warnings []string
	g.AddHook(Hook{Warning: func(text string) { warnings = append(warnings, text) }})
	for _, m := range []mistakeCase{
		{"Log.Read", func() error { return errorOf(g.Log("l").Read(ctx, 0, 60)) }},
		{"Wait", func() error { return g.Transact(ctx, Wait(60)) }},
		{"maxAge", func() error { return errorOf(g.Dict("d").Cached(60, 0).Get(ctx, "k", nil)) }},
		{"DictSize", func() error { return g.Dict("d").Put(ctx, "k", 1, DictSize(1<<20)) }},
		{"Limiter", func() error { return errorOf(g.Limiter("d", 1, time.Second, Expire(time.Hour)).Peek(ctx, "bo")) }},
		{"Attempts", func() error { return g.Transact(ctx, Attempts(-1)) }},
		{"Take", func() error { putJobs(t, g.Jobs("w", nil), 1); return errorOf(g.Jobs("w", nil).Take(ctx, 60)) }},
	} {
		warnings = nil
		check(t, m.call(), m.call())
		if len(warnings) != 1 || !strings.Contains(warnings[0], m.text) {
			t.Errorf("got %q, want %q", warnings, m.text)
		}
	}
}

func testInvalidArguments(t *testing.T, g *Grid) {
	ctx, d, q := patient(t), g.Dict("d"), g.Jobs("q", nil)
	check(t, d.Put(ctx, "sum", 100))
	putJobs(t, q, 1)
	for i, err := range []error{
		errorOf(d.AddFloat(ctx, "sum", math.NaN())),
		errorOf(d.AddFloat(ctx, "sum", math.Inf(-1))),
		g.Transact(ctx, AddToEntry(d, "sum", math.NaN(), nil)),
		d.Put(ctx, "", 1),
		d.Put(ctx, "sum", 1, Expire(0)),
		d.Put(ctx, "sum", func() {}),
		d.PutMany(ctx, nil),
		d.PutMany(ctx, d.All(ctx)),
		d.PutMany(ctx, map[string]int{"sum": 1}, IfAbsent),
		d.GetMany(ctx, []string{"sum"}, map[string]int{}),
		d.Update(ctx, "sum", 0, nil),
		errorOf(d.Get(ctx, "sum", 0)),
		errorOf(d.Pop(ctx, "sum", 0)),
		errorOf(d.Renew(ctx, "sum", -1, nil)),
		errorOf(g.Limiter("d", 0, time.Second).Allow(ctx, "ana")),
		errorOf(g.Limiter("d", 1, 0).Allow(ctx, "ana")),
		q.Work(ctx, nil),
		g.Worker(q).Run(ctx, nil),
		q.Schedule(ctx, "k", 0, 1),
		errorOf(q.CancelByKey(ctx, "")),
		errorOf(g.Jobs("q", &JobOptions{Backoff: math.NaN()}).Take(ctx, 0)),
		errorOf(g.Lock(ctx, "", nil)),
		errorOf(g.Lock(ctx, "a", &LockOptions{Lease: 10})),
		errorOf(g.CreateRegion(ctx, NewRegion{Length: 8})),
		errorOf(g.CreateRegion(ctx, NewRegion{Name: "empty"})),
	} {
		if !errors.Is(err, InvalidArgument) {
			t.Errorf("row %d: %v", i, err)
		}
	}
	placed, err := g.CreateRegion(ctx, NewRegion{Name: "placed", Length: 8})
	check(t, err)
	if _, err = g.CreateRegion(ctx, NewRegion{Name: "placed", Length: 8, InPlace: true, At: placed.Address + 64, OrOpen: true}); !errors.Is(err, AlreadyExists) {
		t.Error(err)
	}
	sum, err := d.Add(ctx, "sum", 1)
	check(t, err)
	expectEqual(t, sum, int64(101))
}

func testFenceOfReleasedLock(t *testing.T, g *Grid) {
	ctx := patient(t)
	staying, err := g.Membership(ctx, "group", nil)
	check(t, err)
	leaving, err := g.Membership(ctx, "group", nil)
	check(t, err)
	fence, put := leaving.Fence(), PutEntry(g.Dict("d"), "fenced", 1, IfAbsent)
	leaving.Release()
	var failed *CompareError
	if err = g.Transact(ctx, fence, put); !errors.As(err, &failed) {
		t.Error(err)
	}
	check(t, g.Transact(ctx, staying.Fence(), put))
}
