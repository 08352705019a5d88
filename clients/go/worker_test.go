// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// setForTest changes a package variable until the end of the test.
func setForTest[T any](t *testing.T, variable *T, value T) {
	usual := *variable
	*variable = value
	t.Cleanup(func() { *variable = usual })
}

func putJobs(t *testing.T, q *Queue, values ...any) {
	t.Helper()
	for _, value := range values {
		_, err := q.Put(patient(t), value)
		check(t, err)
	}
}

// startWorker runs a worker that reports "queue:value" for each job. The returned function stops it and returns the result of Run.
func startWorker(t *testing.T, w *Worker) (jobs chan string, stop func() error) {
	ctx, cancel := context.WithCancel(patient(t))
	jobs, ended := make(chan string), make(chan error, 1)
	go func() {
		defer close(jobs)
		ended <- w.Run(ctx, func(_ context.Context, job *Job) error {
			var value any
			err := job.Decode(&value)
			jobs <- fmt.Sprint(job.Queue, ":", value)
			return err
		})
	}()
	return jobs, func() error { cancel(); return <-ended }
}

func expectEqual(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %.500s, want %.500s", fmt.Sprint(got), fmt.Sprint(want))
	}
}

func TestWorker(t *testing.T) {
	setForTest(t, &workerNodeTimeout, patience)
	s, g := serve(t, 1, "32MiB")
	options := &JobOptions{Attempts: 1, Lease: 24 * time.Hour, Failed: func(*Job, error) {}}
	high, low := g.Jobs("high", options), g.Jobs("low", options)
	t.Run("priority", func(t *testing.T) { testWorkerPriority(t, g, high, low) })
	t.Run("idle", func(t *testing.T) { testIdleWorker(t, open(t, s.Config), high, low) })
	t.Run("grace", func(t *testing.T) { testWorkerGrace(t, g, low) })
	t.Run("stop while taking", func(t *testing.T) { testWorkerStopsWhileTaking(t, g, high, low) })
	t.Run("panic", func(t *testing.T) { testPanicFailsOnlyItsJob(t, g, low) })
	t.Run("close", func(t *testing.T) { testCloseAwaitsStoppedWorker(t, open(t, s.Config), low) })
	for _, bad := range []*Worker{g.Worker(), g.Worker(high, g.Jobs("low", &JobOptions{Backoff: 0.5}))} {
		if err := bad.Run(patient(t), nil); !errors.Is(err, InvalidArgument) {
			t.Error(err)
		}
	}
}

func testWorkerPriority(t *testing.T, g *Grid, high, low *Queue) {
	putJobs(t, low, 1, 2)
	putJobs(t, high, 1)
	ctx, stop := context.WithCancel(patient(t))
	defer stop()
	var order []string
	check(t, g.Worker(high, low).Run(ctx, func(_ context.Context, job *Job) error {
		if order = append(order, job.Queue); len(order) == 2 {
			putJobs(t, high, 2)
		} else if len(order) == 4 {
			stop()
		}
		return nil
	}))
	expectEqual(t, order, []string{"high", "low", "high", "low"})
}

// An idle worker keeps one wait for each queue, is woken by either queue, and ends with its grid.
func testIdleWorker(t *testing.T, own *Grid, high, low *Queue) {
	var waits, takes atomic.Int32
	own.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		if call.Op == "job_take" {
			takes.Add(1)
		} else if call.Op == "job_wait" {
			if waits.Add(1) > 2 {
				t.Error("a queue has two waits")
			}
			defer waits.Add(-1)
		}
		return next(ctx)
	}})
	jobs, stop := startWorker(t, own.Worker(own.Jobs("high", nil), own.Jobs("low", nil)))
	queues := []*Queue{low, low, high, low}
	for i, q := range queues {
		until(func() bool { return waits.Load() == 2 })
		putJobs(t, q, i)
		expectEqual(t, <-jobs, fmt.Sprint(q.name, ":", i))
		until(func() bool { counts, err := q.Counts(patient(t)); return err != nil || counts == JobCounts{} })
	}
	if takes.Load() > int32(10*len(queues)) {
		t.Errorf("the worker polls: %d takes", takes.Load())
	}
	until(func() bool { return waits.Load() == 2 }) // or a take in flight could get a job of the next test
	own.Close()
	<-jobs
	if err := stop(); !errors.Is(err, Cancelled) {
		t.Error(err)
	}
}

func testWorkerGrace(t *testing.T, g *Grid, q *Queue) {
	runOne := func(grace time.Duration, afterStop func(context.Context) error) {
		t.Helper()
		ctx, stop := context.WithCancel(patient(t))
		defer stop()
		worker := g.Worker(q)
		worker.Grace = grace
		check(t, worker.Run(ctx, func(ctx context.Context, _ *Job) error { stop(); return afterStop(ctx) }))
	}
	putJobs(t, q, "a", "b")
	runOne(time.Millisecond, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
	expectCounts(t, q, JobCounts{Waiting: 2})
	runOne(-1, func(context.Context) error { // ignores its context
		until(func() bool { counts, err := q.Counts(patient(t)); return err != nil || counts.Taken == 0 })
		return errors.New("too late")
	})
	expectCounts(t, q, JobCounts{Waiting: 2})
	runOne(patience, func(ctx context.Context) error { _, err := q.Counts(ctx); return err })
	expectCounts(t, q, JobCounts{Waiting: 1})
	runOne(patience, func(context.Context) error { return errors.New("no such mailbox") })
	failed, err := q.Failed(patient(t))
	check(t, err)
	if len(failed) != 1 || failed[0].Error != "no such mailbox" {
		t.Fatal(failed)
	}
	found, err := failed[0].Done(patient(t))
	mustEnd(t, found, err)
}

// When Run returns, the worker holds no job, whenever it was stopped.
func testWorkerStopsWhileTaking(t *testing.T, g *Grid, high, low *Queue) {
	for i := range 100 {
		ctx, stop := context.WithCancel(patient(t))
		ran, ended := false, make(chan error)
		worker := g.Worker([]*Queue{high, low}[i%2:]...)
		go func() { ended <- worker.Run(ctx, func(context.Context, *Job) error { ran = true; return nil }) }()
		expectCounts(t, low, JobCounts{})
		time.AfterFunc(time.Duration(i)*5*time.Microsecond, stop)
		putJobs(t, low, i)
		if check(t, <-ended); !ran {
			job, err := low.Take(patient(t), 0)
			check(t, err)
			found, err := job.Done(patient(t))
			mustEnd(t, found, err)
		}
	}
}

// A node dies while the worker has a job of its queue. A second worker starts during the outage.
func TestWorkerSkipsQueueWhoseNodeIsDown(t *testing.T) {
	setForTest(t, &workerNodeTimeout, 300*time.Millisecond)
	s, g := serve(t, 2, "8MiB")
	options := &JobOptions{Lease: 24 * time.Hour}
	down, up := g.Jobs("a", options), g.Jobs("d", options) // these names select different nodes
	expectCounts(t, up, JobCounts{})
	putJobs(t, down, "first")
	region, err := g.Region(patient(t), "jobs/a")
	check(t, err)
	node := g.nodeAt(region.Address).number
	ctx, cancel := context.WithCancel(patient(t))
	defer cancel()
	check(t, g.Worker(down, up).Run(ctx, func(_ context.Context, job *Job) error {
		if job.Queue == down.name {
			s.do(t, "kill", node)
			putJobs(t, up, "second")
		} else {
			cancel()
		}
		return nil
	}))
	jobs, stop := startWorker(t, g.Worker(down, up))
	putJobs(t, up, "third")
	expectEqual(t, <-jobs, "d:third")
	s.do(t, "start", node)
	putJobs(t, down, "fourth")
	expectEqual(t, <-jobs, "a:fourth")
	check(t, stop())
}

func testPanicFailsOnlyItsJob(t *testing.T, g *Grid, q *Queue) {
	for _, loop := range []func(context.Context, func(context.Context, *Job) error) error{q.Work, g.Worker(q).Run} {
		putJobs(t, q, "bad", "good", "nil", "last")
		ctx, stop := context.WithCancel(patient(t))
		loop(ctx, func(_ context.Context, job *Job) error {
			var value string
			check(t, job.Decode(&value))
			if value == "last" {
				stop()
			}
			if value == "nil" {
				return (*os.PathError)(nil)
			}
			if value != "good" {
				panic(value)
			}
			return nil
		})
		stop()
		expectCounts(t, q, JobCounts{Failed: 3})
		failed, err := q.Failed(patient(t))
		check(t, err)
		if !strings.HasPrefix(failed[0].Error, "panic: bad\n") {
			t.Error(failed[0].Error)
		}
		_, err = q.RemoveFailed(patient(t))
		check(t, err)
	}
}

func testCloseAwaitsStoppedWorker(t *testing.T, own *Grid, q *Queue) {
	putJobs(t, q, 1)
	ctx, stop := context.WithCancel(patient(t))
	defer stop()
	ownQueue, closed := own.Jobs(q.name, &JobOptions{Lease: time.Hour}), make(chan error, 1)
	worker := own.Worker(ownQueue)
	worker.Grace = patience
	check(t, worker.Run(ctx, func(ctx context.Context, _ *Job) error {
		stop()
		go func() { closed <- own.Close() }()
		until(func() bool { _, err := ownQueue.Take(ctx, 0); return errors.Is(err, Cancelled) })
		for range 10 {
			expectCounts(t, ownQueue, JobCounts{Taken: 1})
		}
		return nil
	}))
	check(t, <-closed)
	expectCounts(t, q, JobCounts{})
}
