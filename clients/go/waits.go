// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"time"
)

// outagePause is the time before a worker or a log reader repeats a request during an outage.
const outagePause = 200 * time.Millisecond

// awaitRetry reports whether a request that failed with err should be retried, and pauses first if so. It retries if a node was down and ctx is not done.
// DeadlineExceeded then comes from Config.Timeout, and Aborted from a transaction that locks the data while it waits for another node.
func awaitRetry(ctx context.Context, err error) bool {
	if ctx.Err() != nil || errors.Is(err, Cancelled) || !(errors.Is(err, Unavailable) || errors.Is(err, DeadlineExceeded) || errors.Is(err, Aborted)) {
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
	returned := make(chan struct{})
	go func() {
		g.taking.Wait()
		close(returned)
	}()
	timer := time.NewTimer(jobReleaseTimeout)
	defer timer.Stop()
	select {
	case <-returned:
	case <-timer.C:
	}
}
