// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"sync"
	"time"
)

const (
	jobLease    = 30 * time.Second // default for JobOptions.Lease
	jobPause    = 10 * time.Second // default for JobOptions.Pause
	jobMaxPause = time.Hour        // default for JobOptions.MaxPause
	jobWait     = 20 * time.Second // maximum wait for a job in a single request
	jobForever  = time.Duration(math.MaxInt64)
)

// jobGracePeriod is how long a worker may take to complete or return its job after its context is done.
var jobGracePeriod = 10 * time.Second

// A Queue holds jobs that should each run once, such as emails to send. Producers add jobs and workers take them, in any language and on any machine. It is
// safe for concurrent use.
//
//	mails := grid.Jobs("mails", nil)
//	number, err := mails.Put(ctx, Mail{To: "ana"})
//
// A worker:
//
//	err := mails.Work(ctx, func(ctx context.Context, job *mcomp.Job) error {
//		var mail Mail
//		if err := job.Decode(&mail); err != nil {
//			return err
//		}
//		return send(ctx, mail)
//	})
//
// No job is lost if a process is killed. A job may run twice if its worker dies or is disconnected for longer than the lease, but only one worker can complete
// it. A job's value has the same types and limit as in a Dict.
type Queue struct {
	structure
	lease, pause, maxPause time.Duration
	backoff                float64
	failed                 func(*Job, error)
}

// JobOptions configures a queue. Zero values select the defaults.
type JobOptions struct {
	Attempts uint32        // attempts before a job is marked as failed; FailedPrecondition if the queue has another number. Default 5 for a new queue
	Lease    time.Duration // time until a dead worker's job is released, 1 s to 24 h. Default 30 s
	Pause    time.Duration // delay before a job is retried after an error. Default 10 s; negative for no delay
	Size     uint64        // size of a new queue in bytes. Default as for a Dict

	// Failed is called by Work and Worker.Run for each error from the worker's function, and when another worker may repeat a completed job. If it is nil,
	// the errors are logged with package log.
	Failed func(job *Job, err error)

	// Backoff is the factor by which Pause grows with each attempt, up to MaxPause. Above 1, each delay is random, between half and all of that value.
	Backoff  float64       // default 1, a constant pause
	MaxPause time.Duration // default 1 h
}

// JobCounts holds the number of jobs in each state.
type JobCounts struct {
	Waiting uint64 // available now
	Delayed uint64 // available later
	Taken   uint64 // held by a worker
	Failed  uint64 // out of attempts
}

// Jobs returns the named queue, which is created on first use. options may be nil.
func (g *Grid) Jobs(name string, options *JobOptions) *Queue {
	if options == nil {
		options = new(JobOptions)
	}
	q := &Queue{g.newStructure(jobsPrefix, name), options.Lease, options.Pause, options.MaxPause, options.Backoff, options.Failed}
	q.size, q.jobs = options.Size, &pbJobOptions{Attempts: options.Attempts}
	if q.lease == 0 {
		q.lease = jobLease
	}
	if q.pause == 0 {
		q.pause = jobPause
	}
	if q.maxPause == 0 {
		q.maxPause = jobMaxPause
	}
	if q.backoff == 0 {
		q.backoff = 1
	}
	if q.failed == nil {
		q.failed = func(job *Job, err error) { log.Printf("mcomp: %v, attempt %d: %v", job, job.Attempts, err) }
	}
	return q
}

func (q *Queue) String() string { return fmt.Sprintf("queue %s", q.name) }

// Put adds a job, and returns its number.
func (q *Queue) Put(ctx context.Context, value any) (number uint64, err error) {
	return q.PutAfter(ctx, 0, value)
}

// PutAfter adds a job that becomes available after delay, and returns its number.
func (q *Queue) PutAfter(ctx context.Context, delay time.Duration, value any) (number uint64, err error) {
	encoded, fail := q.grid.encodeValue(value)
	if fail = firstError(fail, checkDelay(delay)); fail != nil {
		return 0, fail.of("job_put", nil, nil)
	}
	result, err := q.step(ctx, "job_put", partSelector{}, &pbStep{Step: &pbStep_JobPut{JobPut: &pbJobPut{Value: encoded, DelayMs: delayMs(delay)}}}, nil)
	return result.GetNumber(), err
}

// Counts returns the number of jobs in each state.
func (q *Queue) Counts(ctx context.Context) (JobCounts, error) {
	found, err := q.inspect(ctx)
	state := found.GetJobs()
	return JobCounts{state.GetWaiting(), state.GetDelayed(), state.GetTaken(), state.GetFailed()}, err
}

// Take returns the next job, waiting up to `wait` for one, or fails with NotFound. The job's lease is renewed until Done or Retry is called. If the node is
// down, Take keeps trying for the whole wait, even beyond Config.Timeout. Most workers should use Work instead.
func (q *Queue) Take(ctx context.Context, wait time.Duration) (*Job, error) {
	q.grid.warnOfUnit("the wait of Take", wait)
	return q.grid.takeUnlessClosed(ctx, func(ctx context.Context) (*Job, error) { return q.take(ctx, wait, &q.grid.taking) })
}

func takeCancelled(ctx context.Context) error {
	return failf(ended(ctx), "%s", cancelled(ctx)).within(ctx).of("job_take", nil, nil)
}

// checkTakeOptions validates the options that only a worker needs, and returns the lease in milliseconds.
func (q *Queue) checkTakeOptions() (uint32, error) {
	leaseMs, fail := q.leaseMs()
	fail = firstError(fail, checkUnit("JobOptions.Pause", q.pause), checkUnit("JobOptions.MaxPause", q.maxPause), q.checkBackoff())
	if fail != nil {
		return 0, fail.of("job_take", nil, nil)
	}
	return leaseMs, nil
}

// take implements Take. unsettled counts a cancelled request until the job that it may still receive has been requeued.
func (q *Queue) take(ctx context.Context, wait time.Duration, unsettled *sync.WaitGroup) (*Job, error) {
	leaseMs, err := q.checkTakeOptions()
	if err != nil {
		return nil, err
	}
	take := &pbStep{Step: &pbStep_JobTake{JobTake: &pbJobTake{LeaseMs: leaseMs, ToleratesDrop: wait > 0}}}
	for begin := time.Now(); ; {
		if ctx.Err() != nil {
			return nil, takeCancelled(ctx)
		}
		left := wait - time.Since(begin)
		part := min(left, jobWait)
		result, err := q.step(ctx, "job_take", partSelector{}, take, &stepWait{time.Now().Add(part), q.requeueTaken, unsettled})
		var reason refusalError
		switch {
		case errors.As(err, &reason) && left > part:
			continue
		case isMissing(err) && time.Since(begin) < wait:
			q.awaitSpace(ctx, wait-time.Since(begin), err)
			continue
		case errors.As(err, &reason) || isMissing(err):
			none := failf(NotFound, "no job can be taken from %s now", q.name).of("job_take", nil, nil)
			none.missing = isMissing(err)
			return nil, none
		case err != nil && time.Since(begin) < wait && awaitRetry(ctx, err):
			continue
		case err != nil:
			return nil, err
		}
		job := q.newJob(result.Jobs[0])
		if !job.hold.start(job) {
			q.requeueTaken(result)
			return nil, failf(Cancelled, "the grid was closed").of("job_take", nil, nil)
		}
		return job, nil
	}
}

// requeueTaken returns a job to the queue that arrived after the caller had stopped waiting.
func (q *Queue) requeueTaken(taken *pbStepResult) {
	for _, one := range taken.Jobs {
		q.requeue(one.Number, one.Token)
	}
}

// requeue returns a job to the queue without counting the attempt. On failure, the job is released when its lease expires.
func (q *Queue) requeue(number, token uint64) {
	ctx, cancel := context.WithTimeout(q.grid.life, jobGracePeriod)
	defer cancel()
	q.sendUnused(ctx, number, token)
}

// Work takes jobs one at a time and calls `do` for each. It returns an error when ctx is done or the queue becomes unusable, but waits for a node that is down.
// To process jobs in parallel, call it from several goroutines. A Worker also serves several queues, and lets the running job finish when ctx is done.
//
// If `do` returns nil, the job is done. After an error or a panic, it is retried after JobOptions.Pause, or fails if it is out of attempts. The context
// passed to `do` is cancelled with ctx and when the job is lost, but not when `do` finishes the job itself. If `do` returns an error after ctx is done, the job
// is requeued immediately and the attempt does not count.
func (q *Queue) Work(ctx context.Context, do func(ctx context.Context, job *Job) error) error {
	if do == nil {
		return missingHandler()
	}
	for {
		job, err := q.Take(ctx, jobForever)
		if err == nil {
			err = q.processJob(ctx, job, do)
		}
		if err != nil {
			return err
		}
	}
}

func missingHandler() error {
	return failf(InvalidArgument, "a worker needs a function for its jobs, not nil").of("job_take", nil, nil)
}

func (q *Queue) processJob(ctx context.Context, job *Job, do func(context.Context, *Job) error) error {
	defer job.hold.release()
	reason := ctx.Err()
	if reason == nil {
		reason = job.runHandler(ctx, do)
	}
	return q.finishJob(ctx, job, reason)
}

// finishJob completes or retries a job whose handler has returned `reason`. It waits for a node that is down.
func (q *Queue) finishJob(ctx context.Context, job *Job, reason error) error {
	defer job.hold.release()
	if job.hold.finished.Load() { // the function called Done or Retry itself
		if reason != nil {
			q.failed(job, reason)
		}
		return nil
	}
	stopped := reason != nil && ctx.Err() != nil && !errors.Is(reason, errPanic)
	if !stopped && reason != nil && job.hold.life.Err() != nil && q.grid.life.Err() == nil {
		q.failed(job, fmt.Errorf("its lease had ended, so another worker may do it again: %w", reason))
		return nil
	}
	ctx, cancel := withGracePeriod(ctx, jobGracePeriod)
	defer cancel()
	if reason == nil {
		found, err := job.Done(ctx)
		for awaitRetry(ctx, err) {
			found, err = job.Done(ctx)
		}
		if err == nil && !found {
			q.failed(job, failf(Aborted, "it was done, but its lease had ended, so another worker may do it again"))
		}
		return err
	}
	retry := newUnusedStep(job.Number, job.hold.token)
	if !stopped {
		q.failed(job, reason)
		retry = job.newRetryStep(q.pauseAfter(job.Attempts), reason)
	}
	_, err := q.updateJob(ctx, "job_retry", retry)
	for awaitRetry(ctx, err) {
		_, err = q.updateJob(ctx, "job_retry", retry)
	}
	return err
}

// ---- worker steps ----

// updateJob executes a step on a job, and reports whether the worker still held the job.
func (q *Queue) updateJob(ctx context.Context, op string, step *pbStep) (found bool, err error) {
	_, err = q.step(ctx, op, partSelector{}, step, nil)
	var reason refusalError
	if errors.As(err, &reason) || isMissing(err) {
		return false, nil
	}
	return err == nil, err
}

func (q *Queue) sendDone(ctx context.Context, number, token uint64) (found bool, err error) {
	return q.updateJob(ctx, "job_done", &pbStep{Step: &pbStep_JobDone{JobDone: &pbJobDone{Number: number, Token: token}}})
}

// sendUnused returns a job to the queue without counting the attempt.
func (q *Queue) sendUnused(ctx context.Context, number, token uint64) (found bool, err error) {
	return q.updateJob(ctx, "job_retry", newUnusedStep(number, token))
}

func newUnusedStep(number, token uint64) *pbStep {
	return &pbStep{Step: &pbStep_JobRetry{JobRetry: &pbJobRetry{Number: number, Token: token, Unused: true}}}
}

func (q *Queue) leaseMs() (uint32, *Error) {
	ms, fail := ttlMilliseconds("JobOptions.Lease", q.lease)
	if ms > math.MaxUint32 {
		ms = math.MaxUint32 // the node will reject this value
	}
	return uint32(ms), fail
}

// fromMs converts milliseconds, saturating at the longest Duration.
func fromMs(ms uint64) time.Duration {
	if ms > uint64(jobForever/time.Millisecond) {
		return jobForever
	}
	return time.Duration(ms) * time.Millisecond
}

func delayMs(delay time.Duration) uint64 {
	if delay <= 0 {
		return 0
	}
	return uint64((delay-1)/time.Millisecond) + 1
}
