// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"time"
)

const (
	retriesWithoutPause = 3
	retryPauseLast      = 50 * time.Millisecond

	structureKeptMoving = "the dictionary, queue or log was growing or moving"
	regionsKeptChanging = "other regions were being created, resized or dropped"
)

// A retrier paces a call whose requests were refused as out of date, and gives them one deadline. Config.Timeout alone would start again with each.
type retrier struct {
	op       string
	deadline time.Time // from Config.Timeout, or zero
	count    int
	cancel   context.CancelFunc
}

// newRetrier is called before the first request. The caller must call close.
func (g *Grid) newRetrier(op string) retrier {
	if g.config.Timeout <= 0 || withoutLimit[op] {
		return retrier{op: op}
	}
	return retrier{op: op, deadline: time.Now().Add(g.config.Timeout)}
}

// next returns the context for another attempt, or an error with the reason if the call's time is over. wait is how long the first request could wait
// at the node, which does not count.
func (r *retrier) next(ctx context.Context, wait time.Duration, reason string) (context.Context, error) {
	if _, limited := ctx.Deadline(); !limited && !r.deadline.IsZero() {
		ctx, r.cancel = context.WithDeadline(ctx, r.deadline.Add(wait))
	}
	if r.count++; r.count > retriesWithoutPause {
		pause(ctx, r.count-retriesWithoutPause, time.Millisecond, retryPauseLast)
	}
	if ctx.Err() != nil {
		return ctx, failf(DeadlineExceeded, "the call ended while %s: try again, or allow more time", reason).within(ctx).of(r.op, nil, nil)
	}
	return ctx, nil
}

func (r *retrier) close() {
	if r.cancel != nil {
		r.cancel()
	}
}

// waitOfItems returns how long a transaction may wait for its compares.
func waitOfItems(items []Item) time.Duration {
	for i := range items {
		if items[i].kind == wait {
			return time.Duration(items[i].delta)
		}
	}
	return 0
}
