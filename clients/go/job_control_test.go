// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestBackoff(t *testing.T) {
	g := new(Grid)
	q := g.Jobs("q", &JobOptions{Pause: time.Second, Backoff: 2, MaxPause: time.Minute})
	for attempts, longest := range map[int]time.Duration{1: time.Second, 4: 8 * time.Second, 7: time.Minute, 10000: time.Minute} {
		seen := map[time.Duration]bool{}
		for range 100 {
			pause := q.pauseAfter(attempts)
			if seen[pause] = true; pause < longest/2 || pause > longest {
				t.Fatal(attempts, pause)
			}
		}
		if len(seen) == 1 {
			t.Error("no jitter", attempts)
		}
	}
	expectEqual(t, g.Jobs("q", &JobOptions{Pause: 2 * time.Hour}).pauseAfter(9), 2*time.Hour)
	if pause := g.Jobs("q", &JobOptions{Backoff: math.Inf(1), MaxPause: jobForever}).pauseAfter(2); pause < jobForever/2 {
		t.Error(pause)
	}
}

func TestFailureText(t *testing.T) {
	expectEqual(t, string(failureText(errors.New("a\xffb"))), "a\uFFFDb")
	expectEqual(t, string(failureText(errors.New("a"+strings.Repeat("€", 400)))), "a"+strings.Repeat("€", 333))
	expectEqual(t, string(failureText(errors.New(strings.Repeat("€", 400)))), strings.Repeat("€", 333))
}

func TestJobControl(t *testing.T) {
	s, g := serve(t, 1, "16MiB")
	t.Run("failed jobs", func(t *testing.T) { testFailedJobs(t, g) })
	t.Run("first calls", func(t *testing.T) { testFirstCallsShareOneOpen(t, open(t, s.Config)) })
	t.Run("backoff", func(t *testing.T) { testWorkerBacksOff(t, g) })
	t.Run("transaction", func(t *testing.T) { testUniqueJobInTransaction(t, g) })
	t.Run("schedule", func(t *testing.T) { testSchedule(t, g) })
}

func testFirstCallsShareOneOpen(t *testing.T, g *Grid) {
	var opens atomic.Int32
	g.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		if call.Op == "open_part" {
			opens.Add(1)
		}
		return next(ctx)
	}})
	const callers = 50
	ctx, q := patient(t), g.Jobs("new", nil)
	concurrently(callers, func(i int) {
		if _, err := q.Put(ctx, i); err != nil {
			t.Error(err)
		}
	})
	if opens.Load() >= callers {
		t.Errorf("%d calls sent %d requests to open the queue", callers, opens.Load())
	}
	expectCounts(t, q, JobCounts{Waiting: callers})
}

// failJobs runs a worker that fails `count` attempts.
func failJobs(t *testing.T, q *Queue, count int) {
	ctx, stop := context.WithCancel(patient(t))
	defer stop()
	worker := q.grid.Worker(q)
	worker.Grace = patience
	check(t, worker.Run(ctx, func(context.Context, *Job) error {
		if count--; count == 0 {
			stop()
		}
		return errors.New("no such mailbox")
	}))
}

func testFailedJobs(t *testing.T, g *Grid) {
	const jobs = jobPageDefault + 30
	ctx, q := patient(t), g.Jobs("failing", &JobOptions{Attempts: 1, Lease: time.Hour, Failed: func(*Job, error) {}})
	putJobs(t, q, make([]any, jobs)...)
	failJobs(t, q, jobs)
	page, next, err := q.FailedPage(ctx, 0, 0)
	check(t, err)
	rest, end, err := q.FailedPage(ctx, 0, next)
	check(t, err)
	expectEqual(t, []any{len(page), len(rest), end}, []any{jobPageDefault, 30, uint64(0)})
	if job := page[0]; job.State != JobFailed || job.Error != "no such mailbox" || job.FailedAt.IsZero() || job.Queue != "failing" {
		t.Errorf("%#v", job)
	}
	count, err := q.RetryFailed(ctx)
	expectEqual(t, []any{count, err}, []any{jobs, nil})
	failJobs(t, q, jobs-1)
	count, err = q.RemoveFailed(ctx)
	expectEqual(t, []any{count, err}, []any{jobs - 1, nil})
	expectCounts(t, q, JobCounts{Waiting: 1})
}

// The pause is a day, but MaxPause limits it, so the second attempt comes at once.
func testWorkerBacksOff(t *testing.T, g *Grid) {
	q := g.Jobs("backoff", &JobOptions{Attempts: 2, Lease: time.Hour, Pause: 24 * time.Hour, Backoff: 2, MaxPause: time.Millisecond, Failed: func(*Job, error) {}})
	putJobs(t, q, 1)
	failJobs(t, q, 2)
	expectCounts(t, q, JobCounts{Failed: 1})
}

func testUniqueJobInTransaction(t *testing.T, g *Grid) {
	ctx, q, d := patient(t), g.Jobs("unique", nil), g.Dict("d")
	for i, want := range []bool{true, false} {
		added, sum := !want, 0
		check(t, g.Transact(ctx, AddToEntry(d, "n", 1, &sum), PutUniqueJob(q, "key", time.Hour, i, &added)))
		expectEqual(t, []any{added, sum}, []any{want, i + 1})
	}
	job, found, err := q.GetByKey(ctx, "key")
	mustEnd(t, found, err)
	expectEqual(t, []any{job.Key, job.State.String()}, []any{"key", "delayed"})
	if err = g.Transact(ctx, PutUniqueJob(q, "", 0, 1, nil)); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
}

func testSchedule(t *testing.T, g *Grid) {
	ctx, stop := context.WithCancel(patient(t))
	defer stop()
	q, ended := g.Jobs("periodic", nil), make(chan error)
	go func() { ended <- q.Schedule(ctx, "tick", time.Second, 1) }()
	for range 2 {
		found, err := take(t, q).Done(ctx)
		mustEnd(t, found, err)
	}
	if err := q.Schedule(ctx, "tick", 0, 1); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	stop()
	check(t, <-ended)
}

func TestIgnoredOptionsGiveOneWarning(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	var warnings []string
	g.AddHook(Hook{Warning: func(text string) { warnings = append(warnings, text) }})
	for _, options := range []*JobOptions{{Attempts: 3, Size: 1 << 20}, nil, {Attempts: 3}, {Size: 2 << 20}, {Size: 2 << 20}} {
		_, err := g.Jobs("payments", options).Put(patient(t), 1)
		check(t, err)
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0], "size 2097152 is ignored") {
		t.Error(warnings)
	}
}
