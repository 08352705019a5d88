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
	jobRenewals    = 3                // renewals per lease period
	jobRenewalMost = 10 * time.Second // maximum renewal interval: a restarted node reassigns jobs after 15 s
	jobRenewalLook = time.Second      // delay before retrying a failed renewal
)

// jobReleaseTimeout limits how long Close spends returning jobs to their queues.
var jobReturn = closeTimeout

// A Job is a job taken from a Queue. Its lease is renewed until Done or Retry is called, the Grid is closed, or the Job is garbage collected.
type Job struct {
	Number   uint64 // sequence number in the queue, starting at 1
	Attempts int    // number of times the job was taken, including this one
	value    *pbValue
	hold     *hold
}

func (q *Queue) job(from *pbJob) *Job {
	h := &hold{queue: q, number: from.Number, token: from.Token}
	h.life, h.stop = context.WithCancel(q.grid.life)
	return &Job{from.Number, int(from.Attempts), from.Value, h}
}

func (j *Job) String() string { return fmt.Sprintf("job %d of %s", j.Number, j.hold.queue.name) }

// Decode decodes the job's value into the variable that `into` points to, as Dict.Get does.
func (j *Job) Decode(into any) error { return decodeValue("job_take", j.String(), j.value, into) }

// Done removes the job. found is false if the lease expired and another worker took the job. Within Work, returning nil is sufficient.
func (j *Job) Done(ctx context.Context) (found bool, err error) {
	j.hold.isDone.Store(true)
	return j.end(func() (bool, error) { return j.hold.queue.done(ctx, j.Number, j.hold.token) })
}

// Retry returns the job to the queue, to become available after delay. A failed job starts over. found has the same meaning as for Done.
func (j *Job) Retry(ctx context.Context, delay time.Duration) (found bool, err error) {
	j.hold.isDone.Store(false)
	return j.end(func() (bool, error) { return j.hold.queue.retry(ctx, j.Number, j.hold.token, delay, false) })
}

// Lost returns a channel that is closed when this program no longer holds the job, because it is finished or another worker may have taken it.
func (j *Job) Lost() <-chan struct{} { return j.hold.life.Done() }

func (j *Job) end(step func() (bool, error)) (found bool, err error) {
	j.hold.ending.Add(1)
	defer j.hold.ending.Add(-1)
	if found, err = step(); err == nil {
		j.ended()
	}
	return found, err
}

// markFinished records that the program completed or returned the job, and stops renewing its lease.
func (j *Job) ended() {
	j.hold.ended.Store(true)
	j.hold.release()
}

// runHandler calls a worker's function with a context that is cancelled if the job is lost.
func (j *Job) do(ctx context.Context, do func(context.Context, *Job) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-j.Lost():
			if !j.hold.ended.Load() { // a function that finished the job itself may still have work to do
				cancel()
			}
		case <-ctx.Done():
		}
	}()
	return do(ctx, j)
}

// ---- leases ----

// A jobHold renews the lease of a job. It does not reference the Job, so that an abandoned Job can be garbage collected.
type hold struct {
	queue         *Queue
	number, token uint64
	life          context.Context // cancelled when the program no longer holds the job
	stop          context.CancelFunc
	ended         atomic.Bool  // Done or Retry has succeeded
	isDone        atomic.Bool  // Done was called, but may not have reached the node
	ending        atomic.Int32 // number of Done and Retry calls, or equivalent transactions, in flight
}

// start starts renewing the lease. It returns false if the grid is closed.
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

// release stops renewing the lease.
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
		found, err := h.queue.change(h.life, "job_keep", keep) // blocks while the node is down
		// While Done or Retry is in flight, a refusal does not mean that another worker has the job.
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

// releaseJobs completes or returns all held jobs on Close, so that other workers need not wait for the leases to expire.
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

// withGracePeriod returns a context that is cancelled `by` after ctx is done.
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

// A detachedContext keeps the values of a context, but drops its deadline and cancellation.
type valuesOf struct{ context.Context }

func (valuesOf) Deadline() (deadline time.Time, ok bool) { return time.Time{}, false }
func (valuesOf) Done() <-chan struct{}                   { return nil }
func (valuesOf) Err() error                              { return nil }
