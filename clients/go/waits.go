// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"sync"
	"time"
)

// outagePause is the time before a worker or a log reader repeats a request during an outage.
const outagePause = 200 * time.Millisecond

// fullPause is the time between attempts to create a queue or log for which there is no space.
const fullPause = time.Second

// isOutage reports whether err may mean that a node is down. DeadlineExceeded then comes from Config.Timeout, and Aborted from a transaction that locks the
// data while it waits for another node.
func isOutage(err error) bool {
	return !errors.Is(err, Cancelled) && (errors.Is(err, Unavailable) || errors.Is(err, DeadlineExceeded) || errors.Is(err, Aborted))
}

// awaitRetry reports whether a request that failed with err should be retried, and pauses first if so. It retries if a node was down and ctx is not done.
func awaitRetry(ctx context.Context, err error) bool {
	if ctx.Err() != nil || !isOutage(err) {
		return false
	}
	timer := time.NewTimer(outagePause)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done(): // the next request reports the cancellation
	}
	return true
}

// awaitSpace pauses before the next attempt to create the structure, for at most `left`. The next request reports a cancellation.
func (s *structure) awaitSpace(ctx context.Context, left time.Duration, refusal error) {
	s.grid.warnOnce(s.region, "is awaited until there is space for it: %v", refusal)
	left = min(left, fullPause)
	pause(ctx, 1, left, left)
}

// takeUnlessClosed calls take with a context that Close cancels.
func (g *Grid) takeUnlessClosed(ctx context.Context, take func(context.Context) (*Job, error)) (*Job, error) {
	if taking, end, ok := g.beginTake(ctx); ok {
		defer end()
		job, err := take(taking)
		if !errors.Is(err, Cancelled) || ctx.Err() != nil {
			return job, err
		}
	}
	return nil, failf(Cancelled, "the grid was closed").of("job_take", nil, nil)
}

// beginTake registers a call of Take, and returns a context that Close cancels. The caller must call end. ok is false if the grid is being closed.
func (g *Grid) beginTake(ctx context.Context) (_ context.Context, end func(), ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.refusesJobs {
		return nil, nil, false
	}
	ctx, cancel := context.WithCancel(ctx)
	if g.takes == nil {
		g.takes = map[context.Context]context.CancelFunc{}
	}
	g.takes[ctx] = cancel
	g.taking.Add(1)
	return ctx, func() {
		cancel()
		g.mu.Lock()
		delete(g.takes, ctx)
		g.mu.Unlock()
		g.taking.Done()
	}, true
}

// cancelTakes cancels all calls of Take while the connections are still open, so that a job already in flight can be requeued.
func (g *Grid) cancelTakes() {
	g.mu.Lock()
	g.refusesJobs = true
	for _, cancel := range g.takes {
		cancel()
	}
	g.mu.Unlock()
	waitAtMost(&g.taking, jobReleaseTimeout)
}

func waitAtMost(group *sync.WaitGroup, timeout time.Duration) {
	returned := make(chan struct{})
	go func() {
		group.Wait()
		close(returned)
	}()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-returned:
	case <-timer.C:
	}
}

// concurrently calls do with each number below count, and waits for all calls. The first call runs in the caller's goroutine.
func concurrently(count int, do func(i int)) {
	var others sync.WaitGroup
	for i := 1; i < count; i++ {
		others.Go(func() { do(i) })
	}
	if count > 0 {
		do(0)
	}
	others.Wait()
}
