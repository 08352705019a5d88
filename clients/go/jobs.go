// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"sort"
	"time"
)

const (
	jobLease   = 30 * time.Second // default for JobOptions.Lease
	jobPause   = 10 * time.Second // default for JobOptions.Pause
	jobWait    = 20 * time.Second // maximum wait for a job in a single request
	jobForever = time.Duration(math.MaxInt64)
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
// it. A job's value has the same types as in a Dict, and is limited to 1 MiB.
type Queue struct {
	structure
	lease, pause time.Duration
	failed       func(*Job, error)
}

// JobOptions configures a queue. Zero values select the defaults.
type JobOptions struct {
	Attempts uint32        // attempts before a job is marked as failed; applies only to a new queue. Default 5
	Lease    time.Duration // time until a dead worker's job is released, 1 s to 24 h. Default 30 s
	Pause    time.Duration // delay before a job is retried after an error. Default 10 s; negative for no delay
	Size     uint64        // size of a new queue in bytes. Default as for a Dict

	// Failed is called by Work for each error from the worker's function, and when another worker may repeat a completed job. If it is nil, the errors are
	// logged with package log.
	Failed func(job *Job, err error)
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
	q := &Queue{structure{grid: g, name: name, region: jobsPrefix + name, size: options.Size, jobs: &pbJobOptions{Attempts: options.Attempts},
		cache: new(partCache)}, options.Lease, options.Pause, options.Failed}
	if q.lease == 0 {
		q.lease = jobLease
	}
	if q.pause == 0 {
		q.pause = jobPause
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
	encoded, fail := encodeValue(value)
	if fail != nil {
		return 0, fail.of("job_put", nil, nil)
	}
	result, err := q.step(ctx, "job_put", partSelector{}, &pbStep{Step: &pbStep_JobPut{JobPut: &pbJobPut{Value: encoded, DelayMs: delayMs(delay)}}}, nil)
	return result.GetNumber(), err
}

// Counts returns the number of jobs in each state.
func (q *Queue) Counts(ctx context.Context) (JobCounts, error) {
	found, err := q.open(ctx, true)
	state := found.GetJobs()
	return JobCounts{state.GetWaiting(), state.GetDelayed(), state.GetTaken(), state.GetFailed()}, err
}

// Failed returns the failed jobs, oldest first. Call Retry to restart one, or Done to remove it.
func (q *Queue) Failed(ctx context.Context) (failed []*Job, err error) {
	for from, more := uint64(0), true; more; more = from > 0 {
		response, err := q.query(ctx, "job_scan", partSelector{}, func(region *partRegion) *pbRequest {
			return &pbRequest{Op: &pbRequest_JobScan{JobScan: &pbJobScan{Part: region.part, From: from}}}
		}, func(r *pbResponse) bool { return r.GetJobScan() != nil })
		if err != nil {
			return nil, err
		}
		for _, one := range response.GetJobScan().Jobs {
			if one.Phase == pbJobPhase_JOB_PHASE_FAILED {
				job := q.newJob(one)
				job.hold.release()
				failed = append(failed, job)
			}
		}
		from = response.GetJobScan().Next
	}
	sort.Slice(failed, func(i, j int) bool { return failed[i].Number < failed[j].Number })
	return failed, nil
}

// Take returns the next job, waiting up to `wait` for one, or fails with NotFound. The job's lease is renewed until Done or Retry is called. If the node is
// down, Take keeps trying for the whole wait, even beyond Config.Timeout. Most workers should use Work instead.
func (q *Queue) Take(ctx context.Context, wait time.Duration) (*Job, error) {
	if taking, end, ok := q.grid.beginTake(ctx); ok {
		defer end()
		job, err := q.take(taking, wait)
		if !errors.Is(err, Cancelled) || ctx.Err() != nil {
			return job, err
		}
	}
	return nil, failf(Cancelled, "the grid was closed").of("job_take", nil, nil)
}

func (q *Queue) take(ctx context.Context, wait time.Duration) (*Job, error) {
	leaseMs, fail := q.leaseMs()
	if fail != nil {
		return nil, fail.of("job_take", nil, nil)
	}
	take := &pbStep{Step: &pbStep_JobTake{JobTake: &pbJobTake{LeaseMs: leaseMs}}}
	for begin := time.Now(); ; {
		if ctx.Err() != nil {
			return nil, failf(ended(ctx), "%s", cancelled(ctx)).within(ctx).of("job_take", nil, nil)
		}
		left := wait - time.Since(begin)
		part := left
		if part > jobWait {
			part = jobWait
		}
		result, err := q.step(ctx, "job_take", partSelector{}, take, &stepWait{time.Now().Add(part), q.requeue})
		var reason refusalError
		switch {
		case errors.As(err, &reason) && left > part:
			continue
		case errors.As(err, &reason):
			return nil, failf(NotFound, "no job can be taken from %s now", q.name).of("job_take", nil, nil)
		case err != nil && time.Since(begin) < wait && awaitRetry(ctx, err):
			continue
		case err != nil:
			return nil, err
		}
		job := q.newJob(result.Jobs[0])
		if !job.hold.start(job) {
			q.requeue(result)
			return nil, failf(Cancelled, "the grid was closed").of("job_take", nil, nil)
		}
		return job, nil
	}
}

// requeue returns a job to the queue that arrived after the caller had stopped waiting.
func (q *Queue) requeue(taken *pbStepResult) {
	ctx, cancel := context.WithTimeout(q.grid.life, jobGracePeriod)
	defer cancel()
	for _, one := range taken.Jobs {
		q.sendRetry(ctx, one.Number, one.Token, 0, true) // on failure, the job is released when its lease expires
	}
}

// Work takes jobs one at a time and calls `do` for each. It returns an error when ctx is done or the queue becomes unusable, but waits for a node that is down.
// To process jobs in parallel, call it from several goroutines.
//
// If `do` returns nil, the job is done. If it returns an error, the job is retried after JobOptions.Pause, or fails if it is out of attempts. The context
// passed to `do` is cancelled with ctx and when the job is lost, but not when `do` finishes the job itself. If `do` returns an error after ctx is done, the job
// is requeued immediately and the attempt does not count.
func (q *Queue) Work(ctx context.Context, do func(ctx context.Context, job *Job) error) error {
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

func (q *Queue) processJob(ctx context.Context, job *Job, do func(context.Context, *Job) error) error {
	defer job.hold.release()
	reason := ctx.Err()
	if reason == nil {
		reason = job.runHandler(ctx, do)
	}
	if job.hold.finished.Load() { // the function called Done or Retry itself
		if reason != nil {
			q.failed(job, reason)
		}
		return nil
	}
	stopped := reason != nil && ctx.Err() != nil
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
	pause := q.pause
	if stopped {
		pause = 0
	} else {
		q.failed(job, reason)
	}
	_, err := q.sendRetry(ctx, job.Number, job.hold.token, pause, stopped)
	for awaitRetry(ctx, err) {
		_, err = q.sendRetry(ctx, job.Number, job.hold.token, pause, stopped)
	}
	return err
}

// ---- worker steps ----

// updateJob executes a step on a job, and reports whether the worker still held the job.
func (q *Queue) updateJob(ctx context.Context, op string, step *pbStep) (found bool, err error) {
	_, err = q.step(ctx, op, partSelector{}, step, nil)
	var reason refusalError
	if errors.As(err, &reason) {
		return false, nil
	}
	return err == nil, err
}

func (q *Queue) sendDone(ctx context.Context, number, token uint64) (found bool, err error) {
	return q.updateJob(ctx, "job_done", &pbStep{Step: &pbStep_JobDone{JobDone: &pbJobDone{Number: number, Token: token}}})
}

func (q *Queue) sendRetry(ctx context.Context, number, token uint64, delay time.Duration, unused bool) (found bool, err error) {
	retry := &pbJobRetry{Number: number, Token: token, DelayMs: delayMs(delay), Unused: unused}
	return q.updateJob(ctx, "job_retry", &pbStep{Step: &pbStep_JobRetry{JobRetry: retry}})
}

func (q *Queue) leaseMs() (uint32, *Error) {
	ms, fail := ttlMilliseconds(q.lease)
	if ms > math.MaxUint32 {
		ms = math.MaxUint32 // the node will reject this value
	}
	return uint32(ms), fail
}

func delayMs(delay time.Duration) uint64 {
	if delay <= 0 {
		return 0
	}
	return uint64((delay-1)/time.Millisecond) + 1
}
