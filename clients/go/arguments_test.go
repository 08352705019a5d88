// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
	"math"
	"math/big"
	"strings"
	"sync"
	"testing"
	"time"
)

// A warningCase is a call, and a part of the one warning that it must cause. If that is empty, it must cause none.
type warningCase struct {
	warning string
	call    func(g *Grid)
}

func durationMistakes(t *testing.T, d time.Duration) []warningCase {
	ctx := patient(t)
	stopped, stop := context.WithCancel(ctx)
	stop()
	take := func(g *Grid) *Job {
		putJobs(t, g.Jobs("q", nil), 1)
		job, err := g.Jobs("q", nil).Take(ctx, patience)
		check(t, err)
		return job
	}
	return []warningCase{
		{"Expire", func(g *Grid) { check(t, g.Dict("d").Put(ctx, "k", 1, Expire(d))) }},
		{"Expire", func(g *Grid) { g.Dict("d", Expire(d)).Add(ctx, "k", 1) }},
		{"Expire", func(g *Grid) { g.Dict("d").PutMany(ctx, map[string]int{"k": 1}, Expire(d)) }},
		{"Expire", func(g *Grid) { PutEntry(g.Dict("d"), "k", 1, Expire(d)) }},
		{"Renew", func(g *Grid) { g.Dict("d").Renew(ctx, "k", d, nil) }},
		{"period", func(g *Grid) { g.Limiter("d", 5, d) }},
		{"period", func(g *Grid) { g.Jobs("q", nil).PutPeriodic(ctx, "p", d, 1) }},
		{"period", func(g *Grid) { g.Jobs("q", nil).Schedule(stopped, "p", d, 1) }},
		{"delay", func(g *Grid) { g.Jobs("q", nil).PutAfter(ctx, d, 1) }},
		{"delay", func(g *Grid) { g.Jobs("q", nil).PutUnique(ctx, "u", d, 1) }},
		{"delay", func(g *Grid) { PutJob(g.Jobs("q", nil), d, 1) }},
		{"delay", func(g *Grid) { PutUniqueJob(g.Jobs("q", nil), "u", d, 1, nil) }},
		{"delay", func(g *Grid) { take(g).Retry(ctx, d) }},
		{"delay", func(g *Grid) { RetryJob(take(g), d) }},
		{"Lease", func(g *Grid) { g.Jobs("q", &JobOptions{Lease: d}) }},
		{"Pause", func(g *Grid) { g.Jobs("q", &JobOptions{Pause: d}) }},
		{"MaxPause", func(g *Grid) { g.Jobs("q", &JobOptions{MaxPause: d}) }},
		{"Take", func(g *Grid) { g.Jobs("q", nil).Take(stopped, d) }},
		{"Log.Read", func(g *Grid) { g.Log("l").Read(stopped, 0, d) }},
		{"Wait", func(g *Grid) { g.Transact(ctx, Wait(d)) }},
		{"Grace", func(g *Grid) {
			worker := g.Worker(g.Jobs("q", nil))
			worker.Grace = d
			worker.Run(stopped, func(context.Context, *Job) error { return nil })
		}},
	}
}

func otherMistakes(t *testing.T) []warningCase {
	ctx := patient(t)
	put := func(value any, options ...DictOption) func(*Grid) {
		return func(g *Grid) { g.Dict("d").Put(ctx, "v", value, options...) }
	}
	type guarded struct {
		sync.Mutex
		count int
	}
	return []warningCase{
		{"is empty", func(g *Grid) { g.Dict("") }},
		{"is empty", func(g *Grid) { g.Cache("", 0) }},
		{"is empty", func(g *Grid) { g.Limiter("", 1, time.Second) }},
		{"is empty", func(g *Grid) { g.Jobs("", nil) }},
		{"is empty", func(g *Grid) { g.Log("") }},
		{"bytes.Buffer", put(bytes.NewBufferString("x"))},
		{"big.Int", put(struct{ Sum big.Int }{*big.NewInt(7)})},
		{"errorString", put([]any{[]byte("x"), errors.New("x")})},
		{"guarded", put(&guarded{count: 1})},
		{"DictOption", put(Expire(time.Hour))},
		{"big.Int", func(g *Grid) { g.Jobs("q", nil).Put(ctx, *big.NewInt(7)) }},
		{"big.Int", func(g *Grid) { g.Log("l").Append(ctx, *big.NewInt(7)) }},
		{"", put([]any{struct{}{}, &guarded{}, big.NewInt(7), time.Now(), map[string]int{}})},
		{"only the last", put(1, IfAbsent, IfPresent)},
		{"DictSize", put(1, DictSize(1<<20))},
		{"each Put", func(g *Grid) { g.Dict("d", IfAbsent) }},
		{"ignored by Add", func(g *Grid) { g.Dict("d").Add(ctx, "k", 1, IfAbsent) }},
		{"Limiter", func(g *Grid) { g.Limiter("d", 1, time.Second, Expire(time.Hour)) }},
		{"Attempts", func(g *Grid) { g.Transact(ctx, Attempts(-1)) }},
		{"OnNode", func(g *Grid) { g.CreateRegion(ctx, NewRegion{Name: "r", Length: 8, Node: 1}) }},
		{"InPlace", func(g *Grid) { g.CreateRegion(ctx, NewRegion{Name: "r", Length: 8, At: 64}) }},
	}
}

func TestMistakes(t *testing.T) {
	s, g := serve(t, 1, "32MiB")
	t.Run("warnings", func(t *testing.T) { testWarnings(t, s) })
	t.Run("errors", func(t *testing.T) { testInvalidArguments(t, g) })
	t.Run("released lock", func(t *testing.T) { testFenceOfReleasedLock(t, g) })
}

func testWarnings(t *testing.T, s *servers) {
	mistakes := append(append(otherMistakes(t), durationMistakes(t, 60)...), durationMistakes(t, 3600000)...)
	for _, m := range durationMistakes(t, 9*time.Millisecond) {
		mistakes = append(mistakes, warningCase{"", m.call})
	}
	for i, m := range mistakes {
		g, warnings := open(t, s.Config), []string(nil)
		g.AddHook(Hook{Warning: func(text string) { warnings = append(warnings, text) }})
		m.call(g)
		m.call(g)
		if text := strings.Join(warnings, ""); len(warnings) > 1 || !strings.Contains(text, m.warning) || (text == "") != (m.warning == "") {
			t.Errorf("row %d: got %q, want %q", i, warnings, m.warning)
		}
		g.Close()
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
