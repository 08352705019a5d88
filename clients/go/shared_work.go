// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"sync"
)

// A workTable lets concurrent calls share a lookup or a growth.
type workTable struct {
	mu      sync.Mutex
	running map[any]*sharedWork
}

type sharedWork struct {
	done chan struct{} // closed when err is final
	err  error
}

// join returns the work that is running under a key. If there is none, it creates it, and the caller must run it.
func (t *workTable) join(key any) (work *sharedWork, isNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if work = t.running[key]; work != nil {
		return work, false
	}
	if t.running == nil {
		t.running = map[any]*sharedWork{}
	}
	work = &sharedWork{done: make(chan struct{}), err: failf(Cancelled, "a hook has panicked")}
	t.running[key] = work
	return work, true
}

func (t *workTable) finish(key any, work *sharedWork) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.running, key)
	close(work.done)
}

// shareWork calls do, unless a concurrent call with the same key succeeds. It takes over another call's error only if that is no outage, and if that call
// started its work later than this one, since the cause may have been removed.
func (g *Grid) shareWork(ctx context.Context, key any, do func(context.Context) error) error {
	for hasWaited := false; ; hasWaited = true {
		work, isNew := g.sharedWork.join(key)
		if isNew {
			defer g.sharedWork.finish(key, work)
			work.err = do(exemptFromWindows(ctx))
			return copyError(work.err)
		}
		if !hasWaited { // Config.Timeout limits the whole wait, however many attempts of other calls fail
			var cancel context.CancelFunc
			ctx, cancel = g.withTimeout(ctx)
			defer cancel()
		}
		select {
		case <-work.done:
		case <-ctx.Done():
			return do(exemptFromWindows(ctx)) // fails at once, with the state of the node as the reason
		}
		if work.err == nil || (hasWaited && !mayBeTimeout(work.err)) {
			return copyError(work.err)
		}
	}
}

// copyError returns an error that the caller may change.
func copyError(err error) error {
	if fail, is := err.(*Error); is {
		own := *fail
		return &own
	}
	return err
}
