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
	jobLease   = 30 * time.Second // unless the program says otherwise
	jobPause   = 10 * time.Second // the same
	jobWait    = 20 * time.Second // that a node waits for a job before it is asked again
	jobForever = time.Duration(math.MaxInt64)
)

// jobFarewell is how long a worker may take to finish or give back its job after its context has ended.
var jobFarewell = 10 * time.Second

// A Queue has jobs that are to be done once, such as mails to send. Some programs put them in, and others, the workers, take them out, in any language and on
// any machines. Any number of goroutines may use it.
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
// No job is lost, whatever is killed. A job may run twice if its worker dies or loses its connection for longer than the lease, but only one worker can end it.
// Jobs have the values of a Dict, up to 1 MiB.
type Queue struct {
	structure
	lease, pause time.Duration
	failed       func(*Job, error)
}

// JobOptions are settings of a queue. Zeros are the usual.
type JobOptions struct {
	Attempts uint32        // after so many, a job has failed; only for a new queue. 0: 5
	Lease    time.Duration // after which a job is free when its worker has died, 1 s to 24 h. 0: 30 s
	Pause    time.Duration // before a job is tried again after an error. 0: 10 s; negative: none
	Size     uint64        // bytes of a new queue. 0: as for a Dict

	// Failed is called by Work with each error of a worker's function, and when another worker may do a job again that was done. nil: it is logged with package
	// log.
	Failed func(job *Job, err error)
}

// JobCounts says how many jobs a queue has.
type JobCounts struct {
	Waiting uint64 // can be taken now
	Delayed uint64 // later
	Taken   uint64 // a worker has them
	Failed  uint64 // were taken as often as allowed
}

// Jobs is the queue of this name, which is made when it is first used. options may be nil.
func (g *Grid) Jobs(name string, options *JobOptions) *Queue {
	if options == nil {
		options = new(JobOptions)
	}
	q := &Queue{structure{grid: g, name: name, region: jobsPrefix + name, size: options.Size, jobs: &pbJobOptions{Attempts: options.Attempts},
		known: new(homes)}, options.Lease, options.Pause, options.Failed}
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

// PutAfter adds a job that can be taken after this time.
func (q *Queue) PutAfter(ctx context.Context, delay time.Duration, value any) (number uint64, err error) {
	encoded, fail := encodeValue(value)
	if fail != nil {
		return 0, fail.of("job_put", nil, nil)
	}
	result, err := q.step(ctx, "job_put", spot{}, &pbStep{Step: &pbStep_JobPut{JobPut: &pbJobPut{Value: encoded, DelayMs: delayMs(delay)}}}, nil)
	return result.GetNumber(), err
}

// Counts says how many jobs there are.
func (q *Queue) Counts(ctx context.Context) (JobCounts, error) {
	found, err := q.open(ctx, true)
	state := found.GetJobs()
	return JobCounts{state.GetWaiting(), state.GetDelayed(), state.GetTaken(), state.GetFailed()}, err
}

// Failed returns the jobs that have failed, in the order in which they were put. Retry lets one begin anew, and Done removes it.
func (q *Queue) Failed(ctx context.Context) (failed []*Job, err error) {
	for from, more := uint64(0), true; more; more = from > 0 {
		response, err := q.ask(ctx, "job_scan", spot{}, func(part *pbPart) *pbRequest {
			return &pbRequest{Op: &pbRequest_JobScan{JobScan: &pbJobScan{Part: part, From: from}}}
		}, func(r *pbResponse) bool { return r.GetJobScan() != nil })
		if err != nil {
			return nil, err
		}
		for _, one := range response.GetJobScan().Jobs {
			if one.Phase == pbJobPhase_JOB_PHASE_FAILED {
				job := q.job(one)
				job.hold.release()
				failed = append(failed, job)
			}
		}
		from = response.GetJobScan().Next
	}
	sort.Slice(failed, func(i, j int) bool { return failed[i].Number < failed[j].Number })
	return failed, nil
}

// Take returns the next job, and waits for one for so long. NotFound: there was none. End it with Done or Retry; until then, its lease is extended. Most
// workers need only Work. A node that is down is waited for during that time, also beyond Config.Timeout.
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
		result, err := q.step(ctx, "job_take", spot{}, take, &waiting{time.Now().Add(part), q.giveBack})
		var why refused
		switch {
		case errors.As(err, &why) && left > part:
			continue
		case errors.As(err, &why):
			return nil, failf(NotFound, "no job can be taken from %s now", q.name).of("job_take", nil, nil)
		case err != nil && time.Since(begin) < wait && awaitRetry(ctx, err):
			continue
		case err != nil:
			return nil, err
		}
		job := q.job(result.Jobs[0])
		if !job.hold.begin(job) {
			q.giveBack(result)
			return nil, failf(Cancelled, "the grid was closed").of("job_take", nil, nil)
		}
		return job, nil
	}
}

// giveBack is for a job that was taken when the program did not wait for it any more.
func (q *Queue) giveBack(taken *pbStepResult) {
	ctx, cancel := context.WithTimeout(q.grid.life, jobFarewell)
	defer cancel()
	for _, one := range taken.Jobs {
		q.retry(ctx, one.Number, one.Token, 0, true) // if that fails, it is free when its lease ends
	}
}

// Work takes one job after the other, and calls `do` with it, until ctx ends or the queue cannot be used; the error says why. It waits for a node that is
// down. To do several jobs at a time, call it in several goroutines.
//
// When `do` returns nil, the job is done. After an error, it is tried again after JobOptions.Pause, or has failed. The context of `do` ends with ctx, and when
// the job is lost, but not when `do` ends the job itself. If `do` returns an error after ctx has ended, the job is given back at once, and this attempt does
// not count.
func (q *Queue) Work(ctx context.Context, do func(ctx context.Context, job *Job) error) error {
	for {
		job, err := q.Take(ctx, jobForever)
		if err == nil {
			err = q.work(ctx, job, do)
		}
		if err != nil {
			return err
		}
	}
}

func (q *Queue) work(ctx context.Context, job *Job, do func(context.Context, *Job) error) error {
	defer job.hold.release()
	why := ctx.Err()
	if why == nil {
		why = job.do(ctx, do)
	}
	if job.hold.ended.Load() { // by the function
		if why != nil {
			q.failed(job, why)
		}
		return nil
	}
	stopped := why != nil && ctx.Err() != nil
	if !stopped && why != nil && job.hold.life.Err() != nil && q.grid.life.Err() == nil {
		q.failed(job, fmt.Errorf("its lease had ended, so another worker may do it again: %w", why))
		return nil
	}
	ctx, cancel := outlast(ctx, jobFarewell)
	defer cancel()
	if why == nil {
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
		q.failed(job, why)
	}
	_, err := q.retry(ctx, job.Number, job.hold.token, pause, stopped)
	for awaitRetry(ctx, err) {
		_, err = q.retry(ctx, job.Number, job.hold.token, pause, stopped)
	}
	return err
}

// ---- steps of workers ----

// change reports whether the job is still the worker's.
func (q *Queue) change(ctx context.Context, op string, step *pbStep) (found bool, err error) {
	_, err = q.step(ctx, op, spot{}, step, nil)
	var why refused
	if errors.As(err, &why) {
		return false, nil
	}
	return err == nil, err
}

func (q *Queue) done(ctx context.Context, number, token uint64) (found bool, err error) {
	return q.change(ctx, "job_done", &pbStep{Step: &pbStep_JobDone{JobDone: &pbJobDone{Number: number, Token: token}}})
}

func (q *Queue) retry(ctx context.Context, number, token uint64, delay time.Duration, unused bool) (found bool, err error) {
	retry := &pbJobRetry{Number: number, Token: token, DelayMs: delayMs(delay), Unused: unused}
	return q.change(ctx, "job_retry", &pbStep{Step: &pbStep_JobRetry{JobRetry: retry}})
}

func (q *Queue) leaseMs() (uint32, *Error) {
	ms, fail := milliseconds(q.lease)
	if ms > math.MaxUint32 {
		ms = math.MaxUint32 // the node refuses it
	}
	return uint32(ms), fail
}

func delayMs(delay time.Duration) uint64 {
	if delay <= 0 {
		return 0
	}
	return uint64((delay-1)/time.Millisecond) + 1
}
