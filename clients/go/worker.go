// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

const (
	workerGrace     = 8 * time.Second // default for Worker.Grace; Docker kills a process 10 s after SIGTERM
	workerUnwind    = time.Second     // time for a cancelled handler to return, before its job is requeued anyway
	workerLongSleep = time.Second     // see workerRun.wasIdle
)

// workerNodeTimeout is how long a worker waits for a node before it turns to its other queues or, when it stops, returns.
var workerNodeTimeout = 5 * time.Second

// A Worker processes the jobs of one or more queues, and shuts down gracefully.
//
//	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
//	defer stop()
//	err := grid.Worker(urgent, mails).Run(ctx, func(ctx context.Context, job *mcomp.Job) error { ... })
type Worker struct {
	// Grace is how long a running job may continue after the context of Run is done. Default 8 s; negative for no grace period.
	Grace time.Duration

	grid   *Grid
	queues []*Queue
}

// Worker returns a worker for the queues, given in order of priority: each job comes from the first queue that has one. A queue whose node is down holds up the
// others for 5 s, and is then skipped until it is back.
func (g *Grid) Worker(queues ...*Queue) *Worker {
	return &Worker{grid: g, queues: append([]*Queue(nil), queues...)}
}

// Run takes jobs one at a time and calls `do` for each. Its result completes or retries the job, as in Queue.Work. To process jobs in parallel, call Run from
// several goroutines.
//
// When ctx is done, Run takes no more jobs, and returns nil once the running job has finished. The context passed to `do` is cancelled only after the grace
// period. If `do` then returns an error, or has not returned a second later, the job is requeued and the attempt does not count.
//
// Run waits for nodes that are down, and skips a queue while there is no space to create it.
// It returns an error if a queue becomes unusable, or if the grid is closed.
func (w *Worker) Run(ctx context.Context, do func(ctx context.Context, job *Job) error) error {
	if len(w.queues) == 0 {
		return failf(InvalidArgument, "a worker needs at least one queue").of("job_take", nil, nil)
	}
	for _, q := range w.queues {
		if _, err := q.checkTakeOptions(); err != nil {
			return err
		}
	}
	if fail := checkUnit("Worker.Grace", w.Grace); fail != nil {
		return fail.of("job_take", nil, nil)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	grace := w.Grace
	if grace == 0 {
		grace = workerGrace
	}
	working, stopWorking := withGracePeriod(ctx, grace)
	defer stopWorking()
	r := &workerRun{Worker: w, ctx: ctx, working: working, do: do, states: make([]queueState, len(w.queues)), wakeups: make(chan queueWakeup, len(w.queues))}
	defer r.settle()
	go r.requeueOverdueJob(working)
	for {
		job, err := w.grid.takeUnlessClosed(ctx, r.nextJobOrSettle)
		switch {
		case err != nil && ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case do == nil:
			job.hold.release()
			job.hold.queue.requeue(job.Number, job.hold.token)
			return missingHandler()
		case ctx.Err() != nil: // the job arrived just as the worker stopped, and is requeued
			return job.hold.queue.processJob(ctx, job, do)
		}
		if err = r.finishJob(working, job, r.runJob(working, job)); err != nil {
			return err
		}
	}
}

// A workerRun is the state of one call of Worker.Run.
type workerRun struct {
	*Worker
	ctx       context.Context // done when the worker stops
	working   context.Context // done when the grace period is over
	do        func(context.Context, *Job) error
	states    []queueState
	groups    []*queueGroup
	wakeups   chan queueWakeup
	current   int            // index of the queue of the last job
	wasIdle   bool           // the last job ended a long sleep, so the queues are probably empty: sleep without trying them
	unsettled sync.WaitGroup // background requests: cancelled takes, whose job must be requeued, and completions
	settled   sync.Once
	running   atomic.Pointer[Job] // the job that `do` is processing
}

// A watchState belongs to a queue, or to a group of queues.
type watchState struct {
	watched    bool               // a goroutine is waiting for a job in the queue, and will send a wakeup
	down       bool               // the queue's node did not respond, so the queue is skipped until the wakeup
	lacksSpace bool               // the take failed for lack of space, so the watch starts with a pause
	cancel     context.CancelFunc // ends the goroutine without a wakeup
}

type queueState struct {
	watchState
	group     *queueGroup // nil if the queue is tried by itself
	needsTake bool        // the node has refused the group, and only a take can show the cause
}

// A queueWakeup reports that a queue or group has a job, or that it cannot be watched.
type queueWakeup struct {
	index int
	group *queueGroup
	found selection
	err   error
}

// nextJob waits for a job from the first queue that has one.
func (r *workerRun) nextJob(ctx context.Context) (*Job, error) {
	if len(r.queues) == 1 {
		return r.queues[0].take(ctx, jobForever, &r.unsettled)
	}
	for isFirst := true; ; isFirst = false {
		validFrom := time.Now()
		if err := r.recordWakeups(); err != nil {
			return nil, err
		}
		if r.regroup(); !isFirst || !r.expectsJob() {
			if err := r.sleep(ctx); err != nil {
				return nil, err
			}
		}
		if job, err := r.tryQueues(ctx, validFrom); job != nil || err != nil {
			return job, err
		}
	}
}

// expectsJob reports whether trying the queues is probably cheaper than waiting for them.
func (r *workerRun) expectsJob() bool {
	for _, state := range r.states {
		if group := state.group; (group == nil && !state.down && !r.wasIdle) || (group != nil && !group.down && (group.ready || group.more)) {
			return true
		}
	}
	return false
}

// tryQueues takes a job from the first queue that has one, or returns nil. What a node has found before validFrom is out of date.
func (r *workerRun) tryQueues(ctx context.Context, validFrom time.Time) (*Job, error) {
	if oldest := time.Now().Add(-reportAgeMax); oldest.After(validFrom) {
		validFrom = oldest
	}
	for i := range r.queues {
		group := r.states[i].group
		if group != nil && i == group.indexes[0] && group.checkedAt.Before(validFrom) {
			if err := r.examineGroup(ctx, group); err != nil {
				return nil, err
			}
		}
		if group == nil || r.states[i].needsTake {
			if job, err := r.tryQueue(ctx, i); job != nil || err != nil {
				return job, err
			}
		} else if group.ready && group.first == i && !group.down {
			job, err := r.tryQueue(ctx, i)
			group.ready, group.checkedAt = false, time.Now()
			return job, err // even without a job, since nothing is known of the group's later queues
		}
	}
	return nil, nil
}

// sleep blocks until a queue may have a job.
func (r *workerRun) sleep(ctx context.Context) error {
	started := time.Now()
	for i := range r.queues {
		r.watch(i)
	}
	select {
	case wakeup := <-r.wakeups:
		r.wasIdle = time.Since(started) >= workerLongSleep
		if err := r.recordWakeup(wakeup); err != nil {
			return err
		}
		return r.recordWakeups()
	case <-ctx.Done():
		return takeCancelled(ctx)
	}
}

// settle waits for the worker's background requests, once. If the process exited earlier, a job could lose an attempt.
func (r *workerRun) settle() {
	r.settled.Do(func() { waitAtMost(&r.unsettled, workerNodeTimeout) })
}

// nextJobOrSettle is nextJob, but settles before it returns an error, because Grid.Close waits only for this call.
func (r *workerRun) nextJobOrSettle(ctx context.Context) (*Job, error) {
	job, err := r.nextJob(ctx)
	if err != nil {
		r.settle()
	}
	return job, err
}

// tryQueue takes a job without waiting for one. It returns nil if the queue is empty or its node is down.
func (r *workerRun) tryQueue(ctx context.Context, index int) (*Job, error) {
	if r.states[index].down {
		return nil, nil
	}
	limited, cancel := context.WithTimeout(ctx, workerNodeTimeout)
	defer cancel()
	job, err := r.queues[index].take(limited, 0, &r.unsettled)
	r.current, r.states[index].needsTake = index, false
	switch {
	case isMissing(err) || errors.Is(err, ResourceExhausted):
		r.states[index].lacksSpace = true
		r.markDown(index)
		return nil, nil
	case errors.Is(err, NotFound):
		return nil, nil
	case isOutage(err) && ctx.Err() == nil:
		r.markDown(index)
		r.spreadOutage(r.queues[index].cachedNode())
		return nil, nil
	}
	return job, err
}

func (r *workerRun) markDown(index int) {
	r.states[index].down, r.states[index].group = true, nil
	r.watch(index)
}

// spreadOutage skips all that may be on a node that has not responded, since each would hold up the worker again. n is nil if the node is unknown.
func (r *workerRun) spreadOutage(n *node) {
	for i, q := range r.queues {
		if group := r.states[i].group; group != nil {
			group.down = group.down || group.node == n
		} else if own := q.cachedNode(); own == n || own == nil {
			r.markDown(i)
		}
	}
}

// watch starts waiting for a job in a queue or its group, unless an earlier wait is still pending.
func (r *workerRun) watch(index int) {
	state, group := &r.states[index].watchState, r.states[index].group
	if group != nil {
		state = &group.watchState
	}
	if state.watched {
		return
	}
	ctx, cancel := context.WithCancel(r.ctx)
	state.watched, state.cancel = true, cancel
	go func(wasDown, lacksSpace bool) {
		defer cancel()
		wakeup := queueWakeup{index: index, group: group}
		if group == nil {
			wakeup.err = r.queues[index].awaitJob(ctx, wasDown, lacksSpace)
		} else {
			wakeup.found, wakeup.err = group.awaitJob(ctx, wasDown)
		}
		if ctx.Err() != nil {
			return
		}
		select {
		case r.wakeups <- wakeup:
		case <-ctx.Done():
		}
	}(state.down, state.lacksSpace)
}

func (r *workerRun) recordWakeup(wakeup queueWakeup) error {
	if wakeup.group == nil {
		r.states[wakeup.index].watchState = watchState{}
		return wakeup.err
	}
	wakeup.group.watchState = watchState{}
	return r.recordSelection(wakeup.group, wakeup.found, wakeup.err)
}

// recordWakeups records the wakeups that have arrived.
func (r *workerRun) recordWakeups() (err error) {
	for err == nil && len(r.wakeups) > 0 {
		r.wasIdle = false
		err = r.recordWakeup(<-r.wakeups)
	}
	return err
}

func (r *workerRun) runJob(ctx context.Context, job *Job) error {
	exited := true
	job.hold.worker.Store(r)
	r.running.Store(job)
	defer func() {
		if r.running.Store(nil); exited { // by runtime.Goexit: let the lease expire, so that the attempt counts
			job.hold.release()
		}
	}()
	reason := job.runHandler(ctx, r.do)
	exited = false
	return reason
}

// finishJob completes or retries a job. If its node does not respond and there are other queues to serve, this continues in the background.
func (r *workerRun) finishJob(ctx context.Context, job *Job, reason error) error {
	q := job.hold.queue
	if len(r.queues) == 1 {
		return q.finishJob(ctx, job, reason)
	}
	finished, detached := make(chan error), make(chan struct{})
	r.unsettled.Go(func() {
		err := q.finishJob(ctx, job, reason)
		select {
		case finished <- err:
		case <-detached:
			if err != nil {
				q.failed(job, err)
			}
		}
	})
	timer := time.NewTimer(workerNodeTimeout)
	defer timer.Stop()
	select {
	case err := <-finished:
		return err
	case <-timer.C:
		close(detached)
		r.markDown(r.current)
		return nil
	}
}

// requeueOverdueJob returns the running job to its queue if its handler ignores the end of the grace period, since the process is about to be killed.
func (r *workerRun) requeueOverdueJob(working context.Context) {
	<-working.Done()
	if r.running.Load() == nil {
		return
	}
	time.Sleep(workerUnwind)
	if job := r.running.Load(); job != nil {
		job.hold.queue.requeue(job.Number, job.hold.token)
		job.hold.release()
	}
}

// awaitStoppedWorkers waits until the jobs of stopped workers have finished or are overdue. Requeueing them earlier would run them twice.
func (g *Grid) awaitStoppedWorkers() {
	held := g.heldJobs()
	concurrently(len(held), func(i int) {
		if r := held[i].worker.Load(); r != nil && r.ctx.Err() != nil {
			overdue, cancel := withGracePeriod(r.working, workerUnwind)
			defer cancel()
			select {
			case <-held[i].life.Done():
			case <-overdue.Done():
			}
		}
	})
}

// awaitJob blocks until the queue has a job that can be taken or, if it was down, until it responds. It waits for a node that is down, and for space to
// create the queue. If lacksSpace is set, it starts with a pause.
func (q *Queue) awaitJob(ctx context.Context, wasDown, lacksSpace bool) error {
	wait := jobWait
	if wasDown {
		wait = 0
	}
	if lacksSpace {
		pause(ctx, 1, fullPause, fullPause)
	}
	for {
		response, err := q.queryNow(ctx, "job_wait", partSelector{}, func(region *partRegion) *pbRequest {
			return &pbRequest{Op: &pbRequest_JobWait{JobWait: &pbJobWait{Part: region.part, WaitMs: uint32(wait.Milliseconds()), ToleratesDrop: true}}}
		}, func(r *pbResponse) bool { return r.GetJobWait() != nil })
		if errors.Is(err, ResourceExhausted) && ctx.Err() == nil {
			q.awaitSpace(ctx, fullPause, err)
		} else if response.GetJobWait().GetReady() || (err == nil && wasDown) || (err != nil && !awaitRetry(ctx, err)) {
			return err
		}
	}
}
