// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"time"
)

// Jobs with keys, periodic jobs, lookups and cancellation.

const jobKeyMax = 256

func checkJobKey(key string) *Error {
	if len(key) == 0 || len(key) > jobKeyMax {
		return failf(InvalidArgument, "a job key of %d bytes: job keys have 1 to %d bytes", len(key), jobKeyMax)
	}
	return nil
}

func (q *Queue) newPutUniqueStep(key string, delay time.Duration, periodMs uint64, value any) (*pbStep, *Error) {
	encoded, fail := q.grid.encodeValue(value)
	fail = firstError(fail, checkJobKey(key), checkDelay(delay))
	put := &pbJobPutUnique{Value: encoded, DelayMs: delayMs(delay), Key: []byte(key), PeriodMs: periodMs}
	return &pbStep{Step: &pbStep_JobPutUnique{JobPutUnique: put}}, fail
}

func (q *Queue) putUnique(ctx context.Context, key string, delay time.Duration, periodMs uint64, value any) (*pbStepResult, error) {
	put, fail := q.newPutUniqueStep(key, delay, periodMs, value)
	if fail != nil {
		return nil, fail.of("job_put", nil, nil)
	}
	return q.step(ctx, "job_put", partSelector{}, put, nil)
}

// PutUnique is like PutAfter, but adds nothing if the key is in use, and then returns the number of the earlier job. A key has 1 to 256 bytes, and is in use
// until its job is done, is cancelled or has failed.
func (q *Queue) PutUnique(ctx context.Context, key string, delay time.Duration, value any) (number uint64, added bool, err error) {
	result, err := q.putUnique(ctx, key, delay, 0, value)
	return result.GetNumber(), err == nil && !result.Found, err
}

// PutPeriodic adds a job unless one with this key was added in the current period. It also returns the time until the next period starts.
func (q *Queue) PutPeriodic(ctx context.Context, key string, every time.Duration, value any) (added bool, next time.Duration, err error) {
	if fail := checkUnit("the period of a job", every); fail != nil {
		return false, 0, fail.of("job_put", nil, nil)
	}
	if every <= 0 {
		return false, 0, failf(InvalidArgument, "%v is not a valid period: it must be positive", every).of("job_put", nil, nil)
	}
	result, err := q.putUnique(ctx, key, 0, delayMs(every), value)
	return err == nil && !result.Found, fromMs(result.GetNextPeriodMs()), err
}

// Schedule adds a job now and then once in each period, however many processes schedule the same key. It blocks until ctx is done, and then returns nil. It
// waits for a node that is down, and does not make up for missed periods.
func (q *Queue) Schedule(ctx context.Context, key string, every time.Duration, value any) error {
	for {
		_, next, err := q.PutPeriodic(ctx, key, every, value)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !awaitRetry(ctx, err) {
			return err
		}
		timer := time.NewTimer(next)
		select {
		case <-timer.C:
		case <-ctx.Done():
		case <-q.grid.life.Done(): // the next call reports that the grid was closed
		}
		timer.Stop()
	}
}

// Get looks up a job without taking it. found is false if there is no such job, for example because it is done. To remove a job that may be
// running, use Cancel: Done and Retry would take it away from its worker.
func (q *Queue) Get(ctx context.Context, number uint64) (job *Job, found bool, err error) {
	return q.get(ctx, &pbJobGet_Number{Number: number})
}

// GetByKey is like Get, for the newest job that was put with this key.
func (q *Queue) GetByKey(ctx context.Context, key string) (job *Job, found bool, err error) {
	if fail := checkJobKey(key); fail != nil {
		return nil, false, fail.of("job_get", nil, nil)
	}
	return q.get(ctx, &pbJobGet_Key{Key: []byte(key)})
}

func (q *Queue) get(ctx context.Context, which ispbJobGet_Job) (*Job, bool, error) {
	response, err := q.query(ctx, "job_get", partSelector{}, func(region *partRegion) *pbRequest {
		return &pbRequest{Op: &pbRequest_JobGet{JobGet: &pbJobGet{Part: region.part, Job: which}}}
	}, func(r *pbResponse) bool { return r.GetJobGet() != nil })
	if isMissing(err) {
		return nil, false, nil
	}
	if found := response.GetJobGet().GetJob(); found != nil {
		return q.newListedJob(found), true, nil
	}
	return nil, false, err
}

// Cancel removes a waiting, delayed or failed job. cancelled is false if there is no such job, or if a worker has it.
func (q *Queue) Cancel(ctx context.Context, number uint64) (cancelled bool, err error) {
	return q.cancel(ctx, &pbJobCancel_Number{Number: number})
}

// CancelByKey is like Cancel, for the newest job that was put with this key.
func (q *Queue) CancelByKey(ctx context.Context, key string) (cancelled bool, err error) {
	if fail := checkJobKey(key); fail != nil {
		return false, fail.of("job_cancel", nil, nil)
	}
	return q.cancel(ctx, &pbJobCancel_Key{Key: []byte(key)})
}

func (q *Queue) cancel(ctx context.Context, which ispbJobCancel_Job) (bool, error) {
	return q.updateJob(ctx, "job_cancel", &pbStep{Step: &pbStep_JobCancel{JobCancel: &pbJobCancel{Job: which}}})
}
