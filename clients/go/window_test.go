// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

// startBurst runs each call in its own goroutine, and returns the channel of their results.
func startBurst(count int, call func(i int) error) <-chan error {
	results := make(chan error, count)
	for i := range count {
		go func(i int) { results <- call(i) }(i)
	}
	return results
}

func countRequests(t *testing.T, g *Grid) map[string]int {
	counts := map[string]int{}
	for node := range g.nodes {
		all, err := g.Stats(patient(t), node)
		check(t, err)
		for _, stats := range all {
			counts[stats.Operation] += int(stats.Count)
		}
	}
	return counts
}

// A burst needs a few requests for each call, and a fixed number for lookups, growth and sessions. Each call has its own handle, unless it needs a region.
// MCOMP_TEST_BURST sets the number of calls.
func TestBursts(t *testing.T) {
	const overheadMax, refusedMax = 400, 16 * windowCalls // each growth refuses the calls in progress
	count := 4 * windowCalls
	if size, err := strconv.Atoi(os.Getenv("MCOMP_TEST_BURST")); err == nil {
		count = size
	}
	_, g := serve(t, 2, "64MiB")
	ctx, long := patient(t), strings.Repeat("x", 3<<20/count) // the values outgrow a new structure
	region, err := g.CreateRegion(ctx, NewRegion{Name: "words", Length: uint64(8 * count), OnNode: true})
	check(t, err)
	other, err := g.CreateRegion(ctx, NewRegion{Name: "other", Length: 8, OnNode: true, Node: 1})
	check(t, err)
	finishJob := func(wait time.Duration) error {
		job, err := g.Jobs("jobs", nil).Take(ctx, wait)
		if err != nil {
			return err
		}
		return errorOf(job.Done(ctx))
	}
	lock := func(name string) error {
		lock, err := g.Lock(ctx, name, nil)
		if err == nil {
			lock.Release()
		}
		return err
	}
	cases := []struct {
		name     string
		requests string // the requests whose number may grow with the calls
		call     func(key string, offset uint64) error
	}{
		{"put", "steps", func(key string, _ uint64) error { return g.Dict("puts").Put(ctx, key, long) }},
		{"get", "dict-get", func(key string, _ uint64) error { return errorOf(g.Dict("gets").Get(ctx, key, new(any))) }},
		{"update", "steps dict-get", func(_ string, _ uint64) error {
			return g.Dict("updates").Update(ctx, "same", new(int), func(bool) error { return nil })
		}},
		{"batch", "steps dict-put-many", func(key string, _ uint64) error {
			return g.Dict("batches").PutMany(ctx, map[string]string{key: long, key + "b": ""})
		}},
		{"job put", "steps", func(string, uint64) error { return errorOf(g.Jobs("jobs", nil).Put(ctx, long)) }},
		{"job take", "steps", func(string, uint64) error { return finishJob(0) }},
		{"more jobs", "steps", func(key string, _ uint64) error { return errorOf(g.Jobs("jobs", nil).PutMany(ctx, []string{key})) }},
		{"waiting take", "steps open-session", func(string, uint64) error { return finishJob(time.Minute) }},
		{"log", "steps", func(key string, _ uint64) error { return errorOf(g.Log("log").Append(ctx, key)) }},
		{"limiter", "steps", func(key string, _ uint64) error { return errorOf(g.Limiter("limits", 1, time.Hour).Allow(ctx, key)) }},
		{"lock", "take release", func(string, uint64) error { return lock("same") }},
		{"many locks", "take release", func(key string, _ uint64) error { return lock(key) }},
		{"region read", "read", func(_ string, offset uint64) error { return region.Read(ctx, offset, make([]byte, 8)) }},
		{"region add", "execute", func(string, uint64) error { return errorOf(other.FetchAdd(ctx, 0, 1)) }},
		{"write", "write", func(_ string, offset uint64) error { return g.Write(ctx, region.Address+offset, make([]byte, 8)) }},
		{"transfer", "prepare decide resolve", func(string, uint64) error {
			return g.Transact(ctx, Add(region.Address, 1, nil), Add(other.Address, 1, nil))
		}},
		{"steps", "steps", func(key string, _ uint64) error {
			dict := g.Dict("steps")
			return g.Transact(ctx, PutEntry(dict, key, long), AddToEntry[int](dict, "count", 1, nil))
		}},
		{"steps on two nodes", "steps prepare-steps prepare decide resolve", func(key string, offset uint64) error { // distinct keys share a block
			const words = 32 << 20
			return g.Transact(ctx, PutEntry(g.Dict("small"), key, 1), Add(words+8*offset, 1, nil), Add(64<<20+words+8*offset, 1, nil))
		}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			before := countRequests(t, g)
			results := startBurst(count, func(i int) error { return c.call("key"+strconv.Itoa(i), uint64(8*i)) })
			for i := 0; i < count; i++ {
				check(t, <-results)
			}
			for name, after := range countRequests(t, g) {
				most := overheadMax
				if strings.Contains(" "+c.requests+" ", " "+name+" ") {
					most = 3*count + refusedMax
				}
				if sent := after - before[name]; sent > most {
					t.Errorf("%d calls have sent %d requests %s", count, sent, name)
				}
			}
		})
	}
	if calls := g.windows.calls.Load(); calls != 0 || len(g.windows.windows) != 0 {
		t.Errorf("%d calls and %d windows are left", calls, len(g.windows.windows))
	}
}

// A small node has 511 lock names. The first holders keep theirs until it has received all requests.
func TestBurstOfMoreLocksThanNames(t *testing.T) {
	const count = 1000
	repeatIfStalled(t, int(releaseWaitMax.Milliseconds()), func(int) (late error) {
		_, g := serve(t, 1, "1MiB")
		ctx, proceed := patient(t), make(chan struct{})
		results := startBurst(count, func(i int) error {
			lock, err := g.Lock(ctx, "lock"+strconv.Itoa(i), nil)
			if err == nil {
				<-proceed
				lock.Release()
			}
			return err
		})
		until(func() bool { return countRequests(t, g)["take"] >= count })
		close(proceed)
		for range count {
			if err := <-results; errors.Is(err, FailedPrecondition) {
				late = err
			} else {
				check(t, err)
			}
		}
		return late
	})
}

func countWaiters(g *Grid) (count int) {
	g.windows.mu.Lock()
	defer g.windows.mu.Unlock()
	for _, w := range g.windows.windows {
		count += w.waiters.Len()
	}
	return count
}

func TestBurstToASilentNode(t *testing.T) {
	const segment, waiting = 8 << 20, 100
	s, g := serve(t, 2, "8MiB")
	s.stop(t, g, 1)
	defer s.do(t, "signal", 1, "SIGCONT")
	ctx, cancel := context.WithCancel(patient(t))
	defer cancel()
	write := func(ctx context.Context, address uint64) error { return g.Write(ctx, address, []byte{1}) }
	sent := startBurst(2*windowCalls, func(int) error { return write(ctx, segment) })
	until(func() bool { return g.nodes[1].attempt.conn.pending() == 2*windowCalls })
	unsent := startBurst(waiting, func(int) error { return write(ctx, segment) })
	until(func() bool { return countWaiters(g) == waiting })

	check(t, write(ctx, 0))
	short, stop := context.WithTimeout(ctx, time.Millisecond)
	defer stop()
	var fail *Error
	if err := write(short, segment); !errors.Is(err, context.DeadlineExceeded) || !errors.As(err, &fail) || !fail.Unchanged() {
		t.Error(err)
	}
	cancel()
	for range waiting {
		if err := <-unsent; !errors.As(err, &fail) || fail.Status != Cancelled || !fail.Unchanged() {
			t.Fatal(err)
		}
	}
	for range 2 * windowCalls {
		if err := <-sent; !errors.Is(err, Cancelled) {
			t.Fatal(err)
		}
	}
}

func TestReleasesPassAFullWindow(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, mails := patient(t), g.Jobs("mails", nil)
	check(t, errorOf(mails.Put(ctx, 1)))
	job, err := mails.Take(ctx, 0)
	check(t, err)
	proceed := make(chan struct{})
	g.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		if call.Op == "job_put" {
			<-proceed
		}
		return next(ctx)
	}})
	results := startBurst(3*windowCalls, func(i int) error { return errorOf(mails.Put(ctx, i)) })
	until(func() bool { return countWaiters(g) >= windowCalls })
	check(t, errorOf(job.Done(ctx)))
	close(proceed)
	for range 3 * windowCalls {
		check(t, <-results)
	}
}

func TestDefaultTimeoutRestartsWithProgress(t *testing.T) {
	g, ctx := new(Grid), patient(t)
	table := &g.windows
	enter := func() *callWindow {
		return table.enter(ctx, windowKey{}, 2, &waitLimit{time.Now().Add(-2 * time.Hour), time.Hour}, nil)
	}
	first, second := enter(), enter()
	table.leave(first, false)
	if first = enter(); enter() != nil {
		t.Fatal("a failure has restarted the timeout")
	}
	table.leave(first, true)
	enter()
	admitted := make(chan *callWindow, 1)
	go func() { admitted <- enter() }()
	until(func() bool { return countWaiters(g) == 1 || len(admitted) == 1 })
	if table.leave(second, false); <-admitted == nil {
		t.Error("a success has not restarted the timeout")
	}
}

func TestMostReadersOfALogWaitInTheLibrary(t *testing.T) {
	const waiting = 100
	_, g := serve(t, 1, "8MiB")
	ctx, news := patient(t), g.Log("news")
	check(t, errorOf(news.Read(ctx, 0, 0)))
	results := startBurst(windowCalls+waiting, func(int) error {
		entries, err := news.Read(ctx, 0, time.Hour)
		if err == nil && len(entries) != 1 {
			return errors.New("a reader has missed the entry")
		}
		return err
	})
	until(func() bool { return countWaiters(g) == waiting })
	check(t, errorOf(news.Read(ctx, 0, time.Millisecond)))
	check(t, errorOf(news.Append(ctx, 1)))
	for range windowCalls + waiting {
		check(t, <-results)
	}
}
