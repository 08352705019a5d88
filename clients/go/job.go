// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	jobRenewals    = 3                // in a lease
	jobRenewalMost = 10 * time.Second // after a restart, a node gives jobs of others away after 15 s
	jobRenewalLook = time.Second      // until a renewal that failed is tried again
)

// jobReturn is how long Close may take to give jobs back.
var jobReturn = closeTimeout

// A Job is one of a Queue. Its lease is extended until it is done or given back, the Grid is closed, or the program has no reference to the Job any more.
type Job struct {
	Number   uint64 // from 1 on, in the order in which jobs were put
	Attempts int    // so often was it taken, this time included
	value    *pbValue
	hold     *hold
}

func (q *Queue) job(from *pbJob) *Job {
	h := &hold{queue: q, number: from.Number, token: from.Token}
	h.life, h.stop = context.WithCancel(q.grid.life)
	return &Job{from.Number, int(from.Attempts), from.Value, h}
}

func (j *Job) String() string { return fmt.Sprintf("job %d of %s", j.Number, j.hold.queue.name) }

// Decode stores what was put in the variable that `into` points to, as Dict.Get does.
func (j *Job) Decode(into any) error { return decodeValue("job_take", j.String(), j.value, into) }

// Done removes the job. found false: its lease had ended, and it was given to another worker. Within Work, it is enough to return nil.
func (j *Job) Done(ctx context.Context) (found bool, err error) {
	j.hold.isDone.Store(true)
	return j.end(func() (bool, error) { return j.hold.queue.done(ctx, j.Number, j.hold.token) })
}

// Retry gives the job back, to be taken again after this time. A failed job begins anew. found: as for Done.
func (j *Job) Retry(ctx context.Context, delay time.Duration) (found bool, err error) {
	j.hold.isDone.Store(false)
	return j.end(func() (bool, error) { return j.hold.queue.retry(ctx, j.Number, j.hold.token, delay, false) })
}

// Lost is closed when the program does not have the job any more: another worker may have it, or it has ended.
func (j *Job) Lost() <-chan struct{} { return j.hold.life.Done() }

func (j *Job) end(step func() (bool, error)) (found bool, err error) {
	j.hold.ending.Add(1)
	defer j.hold.ending.Add(-1)
	if found, err = step(); err == nil {
		j.ended()
	}
	return found, err
}

// ended is called when the program has ended it, or given it back.
func (j *Job) ended() {
	j.hold.ended.Store(true)
	j.hold.release()
}

// do calls a worker's function, with a context that ends when the job is lost.
func (j *Job) do(ctx context.Context, do func(context.Context, *Job) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-j.Lost():
			if !j.hold.ended.Load() { // else the function has ended the job itself, and may have more to do
				cancel()
			}
		case <-ctx.Done():
		}
	}()
	return do(ctx, j)
}

// ---- leases ----

// A hold extends the lease of a job. It does not refer to the Job, so that the garbage collector finds one that the program has forgotten.
type hold struct {
	queue         *Queue
	number, token uint64
	life          context.Context // ends when the program does not have the job any more
	stop          context.CancelFunc
	ended         atomic.Bool  // the program has called Done or Retry
	isDone        atomic.Bool  // Done was called, and may not have reached the node
	ending        atomic.Int32 // so many of these calls, or transactions that do the same, are under way
}

// begin reports whether the grid is still open.
func (h *hold) begin(job *Job) bool {
	g := h.queue.grid
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.refusesJobs {
		h.stop()
		return false
	}
	if g.held == nil {
		g.held = map[*hold]struct{}{}
	}
	g.held[h] = struct{}{}
	runtime.SetFinalizer(job, func(job *Job) { job.hold.release() })
	go h.keep()
	return true
}

// release ends the extension of the lease.
func (h *hold) release() {
	h.stop()
	g := h.queue.grid
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.held, h)
}

func (h *hold) keep() {
	defer h.release()
	leaseMs, _ := h.queue.leaseMs()
	keep := &pbStep{Step: &pbStep_JobKeep{JobKeep: &pbJobKeep{Number: h.number, Token: h.token, LeaseMs: leaseMs}}}
	renewal := h.queue.lease / jobRenewals
	if renewal > jobRenewalMost {
		renewal = jobRenewalMost
	}
	timer := time.NewTimer(renewal)
	defer timer.Stop()
	for {
		select {
		case <-h.life.Done():
			return
		case <-timer.C:
		}
		found, err := h.queue.change(h.life, "job_keep", keep) // waits for a node that is down, and is sent as soon as that is back
		// While the program is ending the job, a refusal does not mean that another worker has it.
		if err == nil && !found && h.ending.Load() == 0 {
			return
		}
		if err != nil && renewal > jobRenewalLook {
			timer.Reset(jobRenewalLook)
		} else {
			timer.Reset(renewal)
		}
	}
}

// giveJobsBack is for a program that ends: others need not wait for the end of the leases.
func (g *Grid) giveJobsBack() {
	g.mu.Lock()
	var all []*hold
	for h := range g.held {
		all = append(all, h)
	}
	g.mu.Unlock()
	ctx, cancel := context.WithTimeout(g.life, jobReturn)
	defer cancel()
	var giving sync.WaitGroup
	for _, h := range all {
		giving.Add(1)
		go func(h *hold) {
			defer giving.Done()
			h.release()
			if h.isDone.Load() {
				h.queue.done(ctx, h.number, h.token)
			} else {
				h.queue.retry(ctx, h.number, h.token, 0, true)
			}
		}(h)
	}
	giving.Wait()
}

// ---- contexts ----

// outlast is a context that ends so much later than ctx.
func outlast(ctx context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(valuesOf{ctx})
	go func() {
		select {
		case <-ctx.Done():
		case <-later.Done():
			return
		}
		timer := time.NewTimer(by)
		defer timer.Stop()
		select {
		case <-timer.C:
			cancel()
		case <-later.Done():
		}
	}()
	return later, cancel
}

// valuesOf is a context without its end.
type valuesOf struct{ context.Context }

func (valuesOf) Deadline() (deadline time.Time, ok bool) { return time.Time{}, false }
func (valuesOf) Done() <-chan struct{}                   { return nil }
func (valuesOf) Err() error                              { return nil }
