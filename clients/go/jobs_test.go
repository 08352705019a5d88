// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// take returns the next job, and fails the test if there is none.
func take(t testing.TB, q *Queue) *Job {
	t.Helper()
	job, err := q.Take(patient(t), patience)
	check(t, err)
	return job
}

func expectCounts(t testing.TB, q *Queue, want JobCounts) {
	t.Helper()
	if counts, err := q.Counts(patient(t)); err != nil || counts != want {
		t.Errorf("%+v (%v), want %+v", counts, err, want)
	}
}

func mustEnd(t testing.TB, found bool, err error) {
	t.Helper()
	if !found || err != nil {
		t.Fatal(found, err)
	}
}

func TestJobs(t *testing.T) {
	_, g := serve(t, 2, "8MiB")
	ctx, mails := patient(t), g.Jobs("mails", nil)
	if _, err := mails.Take(ctx, 0); !errors.Is(err, NotFound) {
		t.Error(err)
	}
	values := []any{"grün", []byte{255}, int64(7), 0.5, true, map[string]any{"to": "ana"}}
	for i, value := range values {
		if number, err := mails.Put(ctx, value); err != nil || number != uint64(i+1) {
			t.Error(number, err)
		}
	}
	_, err := mails.PutAfter(ctx, 1000*time.Hour, "later")
	check(t, err)
	expectCounts(t, mails, JobCounts{Waiting: 6, Delayed: 1})
	working, stop := context.WithCancel(ctx)
	var seen []any
	err = mails.Work(working, func(ctx context.Context, job *Job) error {
		var value any
		check(t, job.Decode(&value))
		if seen = append(seen, value); len(seen) == len(values) {
			stop()
		}
		return nil
	})
	if !errors.Is(err, context.Canceled) || !reflect.DeepEqual(seen, values) {
		t.Error(err, seen)
	}
	expectCounts(t, mails, JobCounts{Delayed: 1})
	check(t, g.Dict("one").Put(ctx, "x", 1))
	for _, options := range []*JobOptions{{Lease: time.Second / 2}, {Lease: -1}, {Lease: 25 * time.Hour}, {Lease: 1 << 62}} {
		if _, err := g.Jobs("mails", options).Take(ctx, 0); !errors.Is(err, InvalidArgument) {
			t.Error(options, err)
		}
	}
	for _, bad := range []struct {
		queue *Queue
		value any
	}{{mails, strings.Repeat("x", valueBytesMax+1)}, {mails, make(chan int)}, {g.Jobs("no\tnames", nil), 1}, {g.Jobs("many", &JobOptions{Attempts: 10001}), 1}} {
		if _, err := bad.queue.Put(ctx, bad.value); !errors.Is(err, InvalidArgument) {
			t.Error(bad.queue, err)
		}
	}
}

// A waiting worker is woken, even if the queue was dropped in the meantime.
func TestJobsWait(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, mails := patient(t), g.Jobs("mails", nil)
	for _, drop := range []bool{false, true} {
		var workers sync.WaitGroup
		var mu sync.Mutex
		got := map[int]bool{}
		expectCounts(t, mails, JobCounts{})
		for range 4 {
			workers.Go(func() {
				var number int
				job, err := mails.Take(ctx, patience)
				if err == nil {
					err = job.Decode(&number)
				}
				if err == nil {
					_, err = job.Done(ctx)
				}
				if err != nil {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				got[number] = true
			})
		}
		if drop {
			check(t, g.DropRegion(ctx, "jobs/mails"))
		}
		for i := range 4 {
			_, err := g.Jobs("mails", nil).Put(ctx, i)
			check(t, err)
		}
		if workers.Wait(); len(got) != 4 {
			t.Error(got)
		}
	}
}

// A job is retried after an error, and eventually marked as failed.
func TestJobsFail(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx := patient(t)
	var text bytes.Buffer
	log.SetOutput(&text)
	defer log.SetOutput(os.Stderr)
	mails := g.Jobs("mails", &JobOptions{Attempts: 2, Pause: -1})
	_, err := mails.Put(ctx, "x")
	check(t, err)
	working, stop := context.WithCancel(ctx)
	attempts := []int{}
	go func() {
		until(func() bool {
			counts, err := mails.Counts(ctx)
			return counts.Failed > 0 || err != nil
		})
		stop()
	}()
	mails.Work(working, func(ctx context.Context, job *Job) error {
		attempts = append(attempts, job.Attempts)
		return errors.New("no such mailbox")
	})
	if !reflect.DeepEqual(attempts, []int{1, 2}) || strings.Count(text.String(), "of mails, attempt 2: no such mailbox") != 1 {
		t.Error(attempts, text.String())
	}
	failed, err := mails.Failed(ctx)
	var value string
	if err != nil || len(failed) != 1 || failed[0].Decode(&value) != nil || value != "x" || failed[0].Attempts != 2 {
		t.Fatal(failed, err)
	}
	found, err := failed[0].Retry(ctx, 0)
	mustEnd(t, found, err)
	job := take(t, mails)
	if job.Attempts != 1 {
		t.Error(job.Attempts)
	}
	found, err = job.Retry(ctx, 1000*time.Hour)
	mustEnd(t, found, err)
	<-job.Lost()
	if found, err = job.Done(ctx); found || err != nil {
		t.Error("another worker may have it", err)
	}
	expectCounts(t, mails, JobCounts{Delayed: 1})
}

// A program that shuts down requeues its jobs immediately, and the attempt does not count.
func TestJobsAreRequeuedOnShutdown(t *testing.T) {
	setForTest(t, &jobReleaseTimeout, patience)
	s, g := serve(t, 1, "8MiB")
	ctx, mails := patient(t), g.Jobs("mails", &JobOptions{Lease: 24 * time.Hour})
	_, err := mails.Put(ctx, "x")
	check(t, err)
	again := func(what string) {
		t.Helper()
		if job := take(t, mails); job.Attempts != 1 {
			t.Error(what, job.Attempts)
		} else {
			mails.sendUnused(ctx, job.Number, job.hold.token)
		}
	}
	working, stop := context.WithCancel(ctx)
	err = mails.Work(working, func(ctx context.Context, job *Job) error {
		stop()
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	again("a worker whose context has ended")

	other := open(t, s.Config)
	take(t, other.Jobs("mails", &JobOptions{Lease: 24 * time.Hour}))
	check(t, other.Close())
	again("a grid that was closed")

	// No matter when the context is cancelled, the worker does not keep a job.
	for range 300 {
		job := take(t, mails)
		waiting, stop := context.WithCancel(ctx)
		ended := make(chan *Job)
		go func() {
			job, _ := mails.Take(waiting, patience)
			ended <- job
		}()
		go stop()
		mails.sendUnused(ctx, job.Number, job.hold.token)
		if job := <-ended; job != nil {
			mails.sendUnused(ctx, job.Number, job.hold.token)
		}
	}
	again("a context that ended while a job was taken")
}

// Close cancels a waiting Take, which must not keep a job that Close requeues or that arrives concurrently.
func TestCloseCancelsTake(t *testing.T) {
	setForTest(t, &jobReleaseTimeout, patience)
	s, g := serve(t, 1, "8MiB")
	ctx, options := patient(t), &JobOptions{Lease: 24 * time.Hour}
	mails := g.Jobs("mails", options)
	for i := range 20 {
		_, err := mails.Put(ctx, i)
		check(t, err)
		other, ended := open(t, s.Config), make(chan error)
		theirs := other.Jobs("mails", options)
		held := take(t, theirs)
		go func() {
			_, err := theirs.Take(ctx, patience)
			ended <- err
		}()
		expectCounts(t, theirs, JobCounts{Taken: 1})
		check(t, other.Close())
		runtime.KeepAlive(held)
		if err = <-ended; !errors.Is(err, Cancelled) {
			t.Error(err)
		}
		job := take(t, mails)
		if found, err := job.Done(ctx); !found || job.Attempts != 1 {
			t.Fatal(found, err, job.Attempts)
		}
	}
}

// Workers and log followers survive an outage during which requests time out, as with Config.Timeout.
func TestWorkersSurviveOutage(t *testing.T) {
	s, g := serve(t, 1, "8MiB")
	ctx, other := patient(t), open(t, s.Config)
	var isDown atomic.Bool
	var timedOut sync.Map
	other.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		err := next(ctx)
		if err != nil && isDown.Load() {
			timedOut.Store(call.Op, true)
		}
		return err
	}})
	busy, idle, events := other.Jobs("busy", nil), other.Jobs("idle", nil), other.Log("events")
	for _, q := range []*Queue{busy, idle} {
		until(func() bool { _, err := q.Counts(ctx); return err == nil })
	}
	until(func() bool { _, err := events.State(ctx); return err == nil })
	_, err := g.Jobs("busy", nil).Put(ctx, "x")
	check(t, err)
	working, stop := context.WithCancel(ctx)
	hasJob, goOn, ended := make(chan bool), make(chan bool), make(chan error, 3)
	go func() {
		ended <- busy.Work(working, func(context.Context, *Job) error { hasJob <- true; <-goOn; return nil })
	}()
	go func() { ended <- idle.Work(working, func(context.Context, *Job) error { return nil }) }()
	go events.Follow(ctx, 0)(func(_ *LogEntry, err error) bool { ended <- err; return false })
	<-hasJob
	s.do(t, "kill", 0)
	isDown.Store(true)
	close(goOn)
	for _, op := range []string{"job_take", "job_done", "log_read"} {
		until(func() bool { _, ok := timedOut.Load(op); return ok })
	}
	s.do(t, "start", 0)
	_, err = g.Log("events").Append(ctx, "x")
	check(t, err)
	check(t, <-ended)
	_, err = g.Jobs("idle", nil).Put(ctx, "x")
	check(t, err)
	for _, name := range []string{"busy", "idle"} {
		until(func() bool { counts, err := g.Jobs(name, nil).Counts(ctx); return err == nil && counts == JobCounts{} })
	}
	stop()
	for range 2 {
		if err = <-ended; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}
}

// leaseSurvivesKill reports whether a program keeps its job across a server kill and for longer than the lease.
func leaseSurvivesKill(t *testing.T, s *servers, mails *Queue) bool {
	ctx := patient(t)
	_, err := mails.Put(ctx, "x")
	check(t, err)
	job := take(t, mails)
	s.do(t, "kill", 0)
	s.do(t, "start", 0)
	if again, err := mails.Take(ctx, 15*time.Second+mails.lease); err == nil { // leases from before the restart expire after 15 s
		job.hold.release()
		_, err = again.Done(ctx)
		check(t, err)
		return false
	} else if !errors.Is(err, NotFound) {
		t.Fatal(err)
	}
	lost := job.hold.life.Err() != nil
	found, err := job.Done(ctx)
	check(t, err)
	return found && !lost
}

// The lease is renewed while the program holds the job, even across a server kill. A garbage-collected job is released.
func TestJobsLease(t *testing.T) {
	s, g := serve(t, 1, "8MiB")
	repeatIfStalled(t, 1000, func(scale int) error {
		lease := time.Duration(scale) * 5 * time.Second
		if !leaseSurvivesKill(t, s, g.Jobs(fmt.Sprint("lease", lease), &JobOptions{Lease: lease})) {
			return errors.New("the lease was not extended")
		}
		return nil
	})
	ctx, mails := patient(t), g.Jobs("mails", &JobOptions{Lease: time.Second})
	_, err := mails.Put(ctx, "y")
	check(t, err)
	take(t, mails)
	free := make(chan *Job)
	go func() {
		job, _ := mails.Take(ctx, patience)
		free <- job
	}()
	for {
		runtime.GC()
		select {
		case job := <-free:
			if job == nil || job.Attempts != 2 {
				t.Error(job)
			}
			return
		case <-time.After(time.Millisecond):
		}
	}
}

// The context of a worker's function is cancelled when another worker takes its job.
func TestJobsLost(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx := patient(t)
	reports := make(chan error, 100) // on a slow machine, leases also expire spontaneously
	mails := g.Jobs("mails", &JobOptions{Lease: time.Second, Failed: func(_ *Job, err error) { reports <- err }})
	_, err := mails.Put(ctx, "x")
	check(t, err)
	working, stop := context.WithCancel(ctx)
	defer stop()
	mails.Work(working, func(ctx context.Context, job *Job) error {
		if job.Number == 1 {
			_, err := mails.updateJob(working, "job_retry", job.newRetryStep(1000*time.Hour, nil))
			check(t, err)
			<-ctx.Done()
			_, err = mails.Put(working, "y")
			check(t, err)
			return ctx.Err()
		}
		stop()
		return nil
	})
	if err := <-reports; !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "lease") {
		t.Error(err)
	}
}

func TestJobsGrow(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, mails := patient(t), g.Jobs("mails", &JobOptions{Size: 1 << 20})
	for range 2000 {
		_, err := mails.Put(ctx, strings.Repeat("x", 1000))
		check(t, err)
	}
	expectCounts(t, mails, JobCounts{Waiting: 2000})
	if region, err := g.Region(ctx, "jobs/mails"); err != nil || region.Length <= 2000*1000 { // the exact size depends on random hashes
		t.Error(region, err)
	}
}

// Each job is completed exactly once, although workers and servers are killed.
func TestJobsSurviveKills(t *testing.T) {
	if config := os.Getenv("MCOMP_TEST_HOLDER"); config != "" {
		g := open(t, config)
		seen := g.Dict("seen")
		g.Jobs("work", &JobOptions{Lease: time.Second, Attempts: 10000}).Work(context.Background(), func(ctx context.Context, job *Job) error {
			var number int
			check(t, job.Decode(&number))
			if _, err := seen.Add(ctx, fmt.Sprint(number), 1); err != nil {
				return err
			}
			found, err := job.Done(ctx)
			if found {
				fmt.Println("done", number)
			}
			return err
		})
		return
	}
	s, g := serve(t, 1, "8MiB")
	ctx, work := patient(t), g.Jobs("work", &JobOptions{Attempts: 10000}) // on a slow machine, a 1 s lease often expires
	ended := map[string]int{}
	start := func() (kill func()) {
		worker := exec.Command(os.Args[0], "-test.run=TestJobsSurviveKills$")
		worker.Env = append(os.Environ(), "MCOMP_TEST_HOLDER="+s.Config)
		worker.Stderr = os.Stderr
		output, _ := worker.StdoutPipe()
		check(t, worker.Start())
		return func() {
			worker.Process.Kill()
			for lines := bufio.NewScanner(output); lines.Scan(); {
				ended[lines.Text()]++
			}
			worker.Wait()
		}
	}
	workers := []func(){start(), start(), start()}
	const rounds, jobs = 3, 100
	for i := range rounds * jobs {
		_, err := work.Put(ctx, i)
		check(t, err)
		if i%jobs == jobs/2 {
			until(func() bool { // wait until it has made progress
				count, err := g.Dict("seen").Len(ctx)
				check(t, err)
				return int(count) > i/2
			})
			workers[0]()
			workers = append(workers[1:], start())
			s.do(t, "kill", 0)
			s.do(t, "start", 0)
		}
	}
	until(func() bool {
		counts, err := work.Counts(ctx)
		check(t, err)
		return counts == JobCounts{}
	})
	for _, kill := range workers {
		kill()
	}
	if count, err := g.Dict("seen").Len(ctx); err != nil || count != rounds*jobs {
		t.Error(count, err)
	}
	for line, times := range ended {
		if times > 1 {
			t.Error(line, times)
		}
	}
	if len(ended) < rounds*(jobs-10) { // allow for jobs that a killed worker could not report
		t.Error(len(ended))
	}
}

// Idle workers do not occupy the lanes that other calls need.
func TestIdleWorkersDoNotBlockCalls(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	mails, n := g.Jobs("mails", nil), g.nodes[0]
	expectCounts(t, mails, JobCounts{})
	ctx, stop := context.WithCancel(patient(t))
	defer stop()
	const workers = 20
	for range workers {
		go mails.Take(ctx, jobForever)
	}
	until(func() bool {
		c, fail := n.connect(ctx)
		return fail != nil || c.pending() >= workers
	})
	if calls := g.windows.calls.Load(); calls > 0 || len(n.turns) > 0 {
		t.Errorf("%d places in windows and %d lanes are taken", calls, len(n.turns))
	}
}

// A worker's function that finishes its own job keeps its context, even if a lease renewal finds the job removed before the function gets its response.
func TestJobFinishedByHandler(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, sent := patient(t), g.Dict("sent")
	mails := g.Jobs("mails", &JobOptions{Lease: time.Second, Attempts: 10000, Pause: -1})
	var refusals atomic.Int32
	var slow atomic.Bool
	g.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		err := next(ctx)
		if call.Op == "job_keep" && errors.As(err, new(refusalError)) {
			refusals.Add(1)
		}
		if (call.Op == "job_done" || call.Op == "transact") && slow.Swap(false) {
			until(func() bool { return refusals.Load() >= 2 || ctx.Err() != nil })
		}
		return err
	}})
	for _, end := range []func(context.Context, *Job) error{
		func(ctx context.Context, job *Job) error {
			if found, err := job.Done(ctx); !found {
				return fmt.Errorf("it is lost: %v", err)
			}
			return nil
		},
		func(ctx context.Context, job *Job) error { return g.Transact(ctx, EndJob(job)) },
	} {
		_, err := mails.Put(ctx, "x")
		check(t, err)
		refusals.Store(0)
		working, stop := context.WithCancel(ctx)
		mails.Work(working, func(ctx context.Context, job *Job) error {
			slow.Store(true)
			if err := end(ctx, job); err != nil { // on a slow machine, the lease may expire and the job is then redelivered
				return err
			}
			defer stop()
			for i := range 10 {
				check(t, sent.Put(ctx, "x", i))
			}
			return nil
		})
		stop()
	}
}
