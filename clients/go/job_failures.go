// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// Pauses between attempts, and jobs that are out of attempts.

const (
	jobErrorMax     = 1000 // bytes of an error text that a node keeps
	jobPageDefault  = 100
	jobBulkRequests = 16 // requests that RetryFailed and RemoveFailed keep in flight
)

// betweenHalfAndAll returns a random duration from longest/2 to longest, which must not be negative.
func betweenHalfAndAll(longest time.Duration) time.Duration {
	return longest - rand.N(longest/2+1)
}

// pauseAfter returns the delay before retrying a job that has been taken `attempts` times.
func (q *Queue) pauseAfter(attempts int) time.Duration {
	if q.backoff <= 1 || q.pause <= 0 {
		return q.pause
	}
	longest := q.maxPause
	if grown := float64(q.pause) * math.Pow(q.backoff, float64(attempts-1)); grown < float64(longest) {
		longest = time.Duration(grown)
	}
	return betweenHalfAndAll(longest)
}

func (q *Queue) checkBackoff() *Error {
	if !(q.backoff >= 1) || q.maxPause < 0 { // also rejects NaN
		return failf(InvalidArgument, "Backoff is %v and MaxPause is %v: Backoff must be at least 1, and MaxPause must be positive", q.backoff, q.maxPause)
	}
	return nil
}

// failureText returns the text of reason, which may be nil, as valid UTF-8 of at most jobErrorMax bytes.
func failureText(reason error) []byte {
	if reason == nil {
		return nil
	}
	text := strings.ToValidUTF8(reason.Error(), "\uFFFD")
	if len(text) > jobErrorMax {
		end := jobErrorMax
		for !utf8.RuneStart(text[end]) {
			end--
		}
		text = text[:end]
	}
	return []byte(text)
}

// Failed returns all failed jobs, oldest first. Call Retry to restart one, or Done to remove it.
func (q *Queue) Failed(ctx context.Context) (failed []*Job, err error) {
	failed, _, err = q.FailedPage(ctx, math.MaxInt, 0)
	return failed, err
}

// FailedPage returns up to limit failed jobs, or 100 if limit is 0. Start with a cursor of 0, and pass `next` to get the following page, until it is 0. Each
// page is sorted by job number, but the pages are in no order.
func (q *Queue) FailedPage(ctx context.Context, limit int, cursor uint64) (failed []*Job, next uint64, err error) {
	if limit < 0 {
		return nil, 0, failf(InvalidArgument, "a page cannot have %d jobs", limit).of("job_scan", nil, nil)
	}
	if limit == 0 {
		limit = jobPageDefault
	}
	for more := true; more; more = cursor > 0 && len(failed) < limit {
		scan := &pbJobScan{From: cursor, OnlyFailed: true}
		if missing := limit - len(failed); missing < math.MaxInt32 {
			scan.Limit = uint32(missing)
		}
		response, err := q.query(ctx, "job_scan", partSelector{}, func(region *partRegion) *pbRequest {
			scan.Part = region.part
			return &pbRequest{Op: &pbRequest_JobScan{JobScan: scan}}
		}, func(r *pbResponse) bool { return r.GetJobScan() != nil })
		if isMissing(err) {
			return nil, 0, nil
		}
		if err != nil {
			return nil, 0, err
		}
		for _, one := range response.GetJobScan().Jobs {
			failed = append(failed, q.newListedJob(one))
		}
		cursor = response.GetJobScan().Next
	}
	slices.SortFunc(failed, func(a, b *Job) int { return cmp.Compare(a.Number, b.Number) })
	return failed, cursor, nil
}

// RetryFailed restarts all failed jobs, each at most once even if it fails again meanwhile. It returns how many, also after an error.
func (q *Queue) RetryFailed(ctx context.Context) (count int, err error) {
	return q.forEachFailed(ctx, func(job *Job) (bool, error) { return job.Retry(ctx, 0) })
}

// RemoveFailed removes all failed jobs. It returns how many, also after an error.
func (q *Queue) RemoveFailed(ctx context.Context) (count int, err error) {
	return q.forEachFailed(ctx, func(job *Job) (bool, error) { return job.Done(ctx) })
}

// forEachFailed calls change concurrently for the failed jobs, and counts the calls that found their job.
func (q *Queue) forEachFailed(ctx context.Context, change func(*Job) (bool, error)) (count int, err error) {
	for cursor, more := uint64(0), true; more && err == nil; more = cursor > 0 {
		var page []*Job
		page, cursor, err = q.FailedPage(ctx, jobPageDefault, cursor)
		var mu sync.Mutex
		concurrently(jobBulkRequests, func(first int) {
			for i, problem := first, error(nil); i < len(page) && problem == nil; i += jobBulkRequests {
				var found bool
				found, problem = change(page[i])
				mu.Lock()
				if found {
					count++
				} else if err == nil {
					err = problem
				}
				mu.Unlock()
			}
		})
	}
	return count, err
}
