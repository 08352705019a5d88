// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	jobRenewals     = 3                // renewals per lease period
	jobRenewalMax   = 10 * time.Second // maximum renewal interval: a restarted node reassigns jobs after 15 s
	jobRenewalRetry = time.Second      // delay before retrying a failed renewal
)

// jobReleaseTimeout limits how long Close spends returning jobs to their queues.
var jobReleaseTimeout = closeTimeout

// A JobState is the state of a job at the time when it was taken, listed or looked up.
type JobState int

// The states of a job, as in JobCounts.
const (
	JobWaiting JobState = iota + 1
	JobDelayed
	JobTaken
	JobFailed
)

func (s JobState) String() string {
	if s < JobWaiting || s > JobFailed {
		return fmt.Sprintf("JobState(%d)", int(s))
	}
	return [...]string{"waiting", "delayed", "taken", "failed"}[s-JobWaiting]
}

// A Job is a job of a Queue. If it was taken, its lease is renewed until Done or Retry is called, the Grid is closed, or the Job is garbage collected.
type Job struct {
	Number   uint64 // sequence number in the queue, starting at 1
	Attempts int    // number of times the job was taken, including this one
	Queue    string // name of the queue
	State    JobState
	Key      string    // key with which the job was put; set only if the job was listed or looked up
	Error    string    // error of a failed job's last attempt
	FailedAt time.Time // when the job failed; zero if it has not, or if the time is unknown
	value    *pbValue
	hold     *jobHold
}

func (q *Queue) newJob(from *pbJob) *Job {
	h := &jobHold{queue: q, number: from.Number, token: from.Token}
	h.life, h.stop = context.WithCancel(q.grid.life)
	return &Job{Number: from.Number, Attempts: int(from.Attempts), Queue: q.name, State: JobTaken, value: from.Value, hold: h}
}

// newListedJob returns a job that this program has not taken.
func (q *Queue) newListedJob(from *pbJob) *Job {
	job := q.newJob(from)
	job.hold.stop()
	job.Key, job.Error = string(from.Key), string(from.Error)
	if from.FailedAtMs > 0 {
		job.FailedAt = time.UnixMilli(int64(from.FailedAtMs))
	}
	switch {
	case from.Phase == pbJobPhase_JOB_PHASE_FAILED:
		job.State = JobFailed
	case from.Phase == pbJobPhase_JOB_PHASE_TAKEN:
		job.State = JobTaken
	case from.DueMs > 0:
		job.State = JobDelayed
	default:
		job.State = JobWaiting
	}
	return job
}

func (j *Job) String() string { return fmt.Sprintf("job %d of %s", j.Number, j.hold.queue.name) }

// Decode decodes the job's value into the variable that `into` points to, as Dict.Get does.
func (j *Job) Decode(into any) error { return decodeValue("job_take", j.String(), j.value, into) }

// Done removes the job. found is false if the lease expired and another worker took the job. Within Work, returning nil is sufficient.
func (j *Job) Done(ctx context.Context) (found bool, err error) {
	j.hold.isDone.Store(true)
	return j.finish(func() (bool, error) { return j.hold.queue.sendDone(ctx, j.Number, j.hold.token) })
}

// Retry returns the job to the queue, to become available after delay. A failed job starts over. found has the same meaning as for Done.
func (j *Job) Retry(ctx context.Context, delay time.Duration) (found bool, err error) {
	return j.RetryWithError(ctx, delay, nil)
}

// RetryWithError is like Retry. If this was the last attempt, the failed job keeps the first 1000 bytes of the reason's text.
func (j *Job) RetryWithError(ctx context.Context, delay time.Duration, reason error) (found bool, err error) {
	if fail := checkDelay(delay); fail != nil {
		return false, fail.of("job_retry", nil, nil)
	}
	j.hold.isDone.Store(false)
	return j.finish(func() (bool, error) { return j.hold.queue.updateJob(ctx, "job_retry", j.newRetryStep(delay, reason)) })
}

// Postpone returns the job to the queue without using an attempt, to become available after delay. found has the same meaning as for Done.
func (j *Job) Postpone(ctx context.Context, delay time.Duration) (found bool, err error) {
	if fail := checkDelay(delay); fail != nil {
		return false, fail.of("job_retry", nil, nil)
	}
	j.hold.isDone.Store(false)
	step := j.newRetryStep(delay, nil)
	step.GetJobRetry().Unused = true
	return j.finish(func() (bool, error) { return j.hold.queue.updateJob(ctx, "job_retry", step) })
}

func (j *Job) newRetryStep(delay time.Duration, reason error) *pbStep {
	return &pbStep{Step: &pbStep_JobRetry{JobRetry: &pbJobRetry{Number: j.Number, Token: j.hold.token, DelayMs: delayMs(delay), Error: failureText(reason)}}}
}

// Lost returns a channel that is closed when this program no longer holds the job, because it is finished or another worker may have taken it.
func (j *Job) Lost() <-chan struct{} { return j.hold.life.Done() }

func (j *Job) finish(step func() (bool, error)) (found bool, err error) {
	j.hold.finishing.Add(1)
	defer j.hold.finishing.Add(-1)
	if found, err = step(); err == nil {
		j.markFinished()
	}
	return found, err
}

// markFinished records that the program completed or returned the job, and stops renewing its lease.
func (j *Job) markFinished() {
	j.hold.finished.Store(true)
	j.hold.release()
}

var errPanic = errors.New("panic")

// runHandler calls a worker's function with a context that is cancelled if the job is lost. A panic becomes the job's error: if it ended the process, all
// other running jobs would lose an attempt too.
func (j *Job) runHandler(ctx context.Context, do func(context.Context, *Job) error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("%w: %v\n%s", errPanic, value, debug.Stack())
		}
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(j.hold.life, func() {
		if !j.hold.finished.Load() { // a handler that finished the job itself may still have work to do
			cancel()
		}
	})
	defer stop()
	if err = do(ctx, j); err != nil { // the error's methods may panic too, as those of a nil pointer do
		_, _ = err.Error(), errors.Is(err, errPanic)
	}
	return err
}

// ---- leases ----

// A jobHold renews the lease of a job. It does not reference the Job, so that an abandoned Job can be garbage collected.
type jobHold struct {
	queue         *Queue
	number, token uint64
	life          context.Context // cancelled when the program no longer holds the job
	stop          context.CancelFunc
	firstRenewal  *time.Timer               // starts renewLoop, so that a short job needs no goroutine; guarded by Grid.mu
	finished      atomic.Bool               // Done or Retry has succeeded
	isDone        atomic.Bool               // Done was called, but may not have reached the node
	finishing     atomic.Int32              // number of Done and Retry calls, or equivalent transactions, in flight
	worker        atomic.Pointer[workerRun] // set if a Worker runs the job
}

// start starts renewing the lease. It returns false if the grid is closed.
func (h *jobHold) start(job *Job) bool {
	g := h.queue.grid
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.refusesJobs {
		h.stop()
		return false
	}
	if g.held == nil {
		g.held = map[*jobHold]struct{}{}
	}
	g.held[h] = struct{}{}
	runtime.SetFinalizer(job, func(job *Job) { job.hold.release() })
	h.firstRenewal = time.AfterFunc(h.renewalInterval(), h.renewLoop)
	return true
}

// release stops renewing the lease.
func (h *jobHold) release() {
	h.stop()
	g := h.queue.grid
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.held, h)
	if h.firstRenewal != nil {
		h.firstRenewal.Stop()
	}
}

func (h *jobHold) renewalInterval() time.Duration {
	return min(h.queue.lease/jobRenewals, jobRenewalMax)
}

func (h *jobHold) renewLoop() {
	defer h.release()
	leaseMs, _ := h.queue.leaseMs()
	keep := &pbStep{Step: &pbStep_JobKeep{JobKeep: &pbJobKeep{Number: h.number, Token: h.token, LeaseMs: leaseMs}}}
	renewal, timer := h.renewalInterval(), time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-h.life.Done():
			return
		case <-timer.C:
		}
		found, err := h.queue.updateJob(h.life, "job_keep", keep) // blocks while the node is down
		// While Done or Retry is in flight, a refusal does not mean that another worker has the job.
		if err == nil && !found && h.finishing.Load() == 0 {
			return
		}
		if err != nil && renewal > jobRenewalRetry {
			timer.Reset(jobRenewalRetry)
		} else {
			timer.Reset(renewal)
		}
	}
}

func (g *Grid) heldJobs() []*jobHold {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Collect(maps.Keys(g.held))
}

// releaseJobs completes or returns all held jobs on Close, so that other workers need not wait for the leases to expire.
func (g *Grid) releaseJobs() {
	ctx, cancel := context.WithTimeout(g.life, jobReleaseTimeout)
	defer cancel()
	var giving sync.WaitGroup
	for _, h := range g.heldJobs() {
		giving.Go(func() {
			h.release()
			if h.isDone.Load() {
				h.queue.sendDone(ctx, h.number, h.token)
			} else {
				h.queue.sendUnused(ctx, h.number, h.token)
			}
		})
	}
	giving.Wait()
}

// ---- contexts ----

// withGracePeriod returns a context that is cancelled `by` after ctx is done.
func withGracePeriod(ctx context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(by):
			cancel()
		case <-later.Done():
		}
	})
	return later, func() {
		stop()
		cancel()
	}
}
