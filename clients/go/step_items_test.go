// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestStepsInTransactions(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, mails, sent, counts := patient(t), g.Jobs("mails", nil), g.Dict("sent"), g.Dict("counts")
	const word = 4 << 20
	_, err := mails.Put(ctx, "ana")
	check(t, err)
	job, before, sum, real := take(t, mails), uint64(1), int64(0), 0.0
	items := []Item{EndJob(job), PutEntry(sent, "ana", map[string]int{"n": 1}, IfAbsent), Compare(word, make([]byte, 8)), AddToEntry(counts, "all", 3, &sum),
		Add(word, 7, &before), AddToEntry(counts, "real", 0.5, &real), PutJob(mails, 0, "next"), DeleteEntry(sent, "bo")}
	check(t, g.Transact(ctx, items...))
	if sum != 3 || before != 0 || real != 0.5 {
		t.Error(sum, before, real)
	}
	expectCounts(t, mails, JobCounts{Waiting: 1})
	select {
	case <-job.Lost():
	default:
		t.Error("the lease of an ended job is extended")
	}
	var refusal *StepError
	if err := g.Transact(ctx, AddToEntry(counts, "all", 3, &sum), EndJob(job)); !errors.As(err, &refusal) || refusal.Item != 1 || !errors.Is(err, NotFound) ||
		!errors.Is(err, Aborted) || !strings.Contains(err.Error(), "job 1 of mails") {
		t.Error(err)
	}
	if err := g.Transact(ctx, Add(word, 7, nil), PutEntry(sent, "ana", 1, IfAbsent)); !errors.As(err, &refusal) || refusal.Item != 1 ||
		!errors.Is(err, AlreadyExists) {
		t.Error(err)
	}
	var differs *CompareError
	if err := g.Transact(ctx, AddToEntry(counts, "all", 3, nil), Compare(word, make([]byte, 8))); !errors.As(err, &differs) || differs.Failed[0].Item != 1 {
		t.Error(err)
	}
	if err := g.Transact(ctx, AddToEntry(counts, "all", 3, nil), Wait(time.Second)); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	if err := g.Transact(ctx, PutEntry(sent, "x", func() {})); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	if sum, err := counts.Add(ctx, "all", 0); sum != 3 || err != nil {
		t.Error(sum, err)
	}
}

func TestStepsFindTheirRegions(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, one, other := patient(t), g.Dict("one", DictSize(1<<20)), g.Dict("other", DictSize(1<<20))
	for turn := range 60 {
		items := []Item{AddToEntry(other, "turns", 1, nil)}
		for i := range 20 {
			items = append(items, PutEntry(one, fmt.Sprint(turn, i), strings.Repeat("x", 1500)))
		}
		check(t, g.Transact(ctx, items...))
	}
	if count, err := one.Len(ctx); count != 1200 || err != nil {
		t.Error(count, err)
	}
	check(t, g.DropRegion(ctx, "dict/other"))
	var sum int64
	if err := g.Transact(ctx, AddToEntry(one, "n", 1, nil), AddToEntry(other, "turns", 1, &sum)); sum != 1 || err != nil {
		t.Error(sum, err)
	}
}

func TestJobsCountOnceDespiteKills(t *testing.T) {
	s, g := serve(t, 1, "8MiB")
	ctx, work, counts := patient(t), g.Jobs("work", nil), g.Dict("counts")
	const all = 300
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var ended atomic.Int32
	done := make(chan error)
	for range 3 {
		go func() {
			done <- work.Work(ctx, func(ctx context.Context, job *Job) error {
				var number string
				check(t, job.Decode(&number))
				err := g.Transact(ctx, EndJob(job), AddToEntry(counts, number, 1, nil))
				if err == nil && ended.Add(1) == all {
					stop()
				}
				return err
			})
		}()
	}
	for i := range all {
		_, err := work.Put(patient(t), fmt.Sprint(i))
		check(t, err)
		if i%50 == 25 {
			s.do(t, "kill", 0)
			s.do(t, "start", 0)
		}
	}
	for range 3 {
		<-done
	}
	for i := range all {
		if sum, err := counts.Add(patient(t), fmt.Sprint(i), 0); sum != 1 || err != nil {
			t.Error(i, sum, err)
		}
	}
}

// twoDicts returns two dictionaries on different nodes.
func twoDicts(t *testing.T, g *Grid) (north, south *Dict) {
	for node, name := range []string{"dict/north", "dict/south"} {
		_, err := g.createWithAnyName(patient(t), NewRegion{Name: name, Length: 1 << 20, OnNode: true, Node: node})
		check(t, err)
	}
	return g.Dict("north"), g.Dict("south")
}

func TestStepsOnSeveralNodes(t *testing.T) {
	_, g := serve(t, 2, "8MiB")
	north, south := twoDicts(t, g)
	_, err := g.createWithAnyName(patient(t), NewRegion{Name: "jobs/mails", Length: 1 << 20, OnNode: true, Node: 1})
	check(t, err)
	ctx, mails, history := patient(t), g.Jobs("mails", nil), g.Log("history")
	const word = 4 << 20
	_, err = mails.Put(ctx, "ana")
	check(t, err)
	job, sum, before, read := take(t, mails), int64(0), uint64(1), make([]byte, 8)
	items := []Item{PutEntry(north, "ana", "sent"), EndJob(job), AddToEntry(south, "mails", 2, &sum), AppendToLog(history, 5), Add(word, 7, &before),
		Read(8<<20+word, read)}
	check(t, g.Transact(ctx, items...))
	if entries, err := history.Read(ctx, 0, 0); sum != 2 || before != 0 || len(entries) != 1 || err != nil {
		t.Error(sum, before, entries, err)
	}
	var refusal *StepError
	if err := g.Transact(ctx, items...); !errors.As(err, &refusal) || refusal.Item != 1 || !errors.Is(err, NotFound) {
		t.Error(err)
	}
	var differs *CompareError
	err = g.Transact(ctx, AddToEntry(north, "n", 1, nil), Compare(8<<20+word, []byte{1}), AddToEntry(south, "n", 1, nil))
	if !errors.As(err, &differs) || len(differs.Failed) != 1 || differs.Failed[0].Item != 1 {
		t.Error(err)
	}
	for _, d := range []*Dict{north, south} {
		if length, err := d.Len(ctx); length != 1 || err != nil {
			t.Error(d, length, err)
		}
	}
}

// A full region grows and a dropped one is recreated, even in a multi-node transaction.
func TestStepsOnSeveralNodesFindTheirRegions(t *testing.T) {
	_, g := serve(t, 2, "8MiB")
	north, south := twoDicts(t, g)
	ctx := patient(t)
	for turn := range 60 {
		items := []Item{AddToEntry(north, "turns", 1, nil)}
		for i := range 20 {
			items = append(items, PutEntry(south, fmt.Sprint(turn, " ", i), strings.Repeat("x", 1500)))
		}
		check(t, g.Transact(ctx, items...))
	}
	if count, err := south.Len(ctx); count != 1200 || err != nil {
		t.Error(count, err)
	}
	check(t, g.DropRegion(ctx, "dict/south"))
	var turns, n int64
	if err := g.Transact(ctx, AddToEntry(north, "turns", 1, &turns), AddToEntry(south, "n", 1, &n)); turns != 61 || n != 1 || err != nil {
		t.Error(turns, n, err)
	}
}

// Many goroutines transfer amounts between keys on two nodes, and in a sharded dictionary, while servers are killed. The total is conserved, and each
// transaction is atomic.
func TestMultiNodeTransfersSurviveKills(t *testing.T) {
	s, g := serve(t, 2, "8MiB")
	north, south := twoDicts(t, g)
	ctx, both := patient(t), g.Dict("both", DictNodes(2))
	const goroutines, each = 8, 40
	var moved atomic.Int32
	var moving sync.WaitGroup
	for i := range goroutines {
		moving.Go(func() {
			from, to := north, south
			if i%2 == 0 {
				from, to = south, north
			}
			for n := 0; n < each && !t.Failed(); n++ {
				err := g.Transact(ctx, AddToEntry(from, "n", -1, nil), AddToEntry(to, "n", 1, nil), AddToEntry(both, fmt.Sprint(n%5), 1, nil),
					AddToEntry(both, fmt.Sprint("less ", n%7), -1, nil))
				if err != nil {
					t.Error(err)
				}
				moved.Add(1)
			}
		})
	}
	sum := func() (amounts, moves int64) {
		var found [14]int64
		items := []Item{AddToEntry(north, "n", 0, &found[0]), AddToEntry(south, "n", 0, &found[1])}
		for n := range 7 {
			items = append(items, AddToEntry(both, fmt.Sprint("less ", n), 0, &found[2+n]))
		}
		for n := range 5 {
			items = append(items, AddToEntry(both, fmt.Sprint(n), 0, &found[9+n]))
		}
		check(t, g.Transact(ctx, items...))
		for i, one := range found {
			if amounts += one; i >= 9 {
				moves += one
			}
		}
		return amounts, moves
	}
	for i := range 4 {
		until(func() bool { return int(moved.Load()) >= i*goroutines*each/8 || t.Failed() })
		s.do(t, "kill", i%2)
		s.do(t, "start", i%2)
		if amounts, moves := sum(); amounts != 0 || moves < int64(i*goroutines*each/8) {
			t.Error(amounts, moves)
		}
	}
	moving.Wait()
	if amounts, moves := sum(); amounts != 0 || moves != goroutines*each {
		t.Error(amounts, moves)
	}
}

// A step too large for the node is rejected immediately, and the connection stays open. Existing values can be read regardless of Config.MaxMessage.
func TestStepsThatAreTooLong(t *testing.T) {
	_, g := serve(t, 2, "8MiB")
	north, south := twoDicts(t, g)
	ctx, value, key := patient(t), make([]byte, 1<<20), strings.Repeat("k", 2*int(g.config.MaxMessage))
	check(t, north.Put(ctx, "long", value))
	var items []Item
	for i := uint64(0); i <= g.config.MaxMessage>>20; i++ {
		items = append(items, PutEntry(north, fmt.Sprint(i), value))
	}
	_, getErr := north.Get(ctx, key, nil)
	for i, err := range []error{getErr, north.Put(ctx, key, 1), g.Transact(ctx, items...), g.Transact(ctx, append(items, PutEntry(south, "x", 1))...)} {
		var failure *Error
		if !errors.As(err, &failure) || failure.Status != InvalidArgument || !failure.Unchanged() || !strings.Contains(err.Error(), "max_message") {
			t.Error(i, err)
		}
	}
	if length, err := south.Len(ctx); length != 0 || err != nil {
		t.Error(length, err)
	}
	config := g.Config()
	config.MaxMessage = 256 << 10
	modest, err := config.Open(ctx)
	check(t, err)
	defer modest.Close()
	if found, err := modest.Dict("north").Get(ctx, "long", &value); !found || err != nil {
		t.Error(found, err)
	}
}

func TestStepsOfAnotherGrid(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	_, other := serve(t, 1, "8MiB")
	if err := g.Transact(patient(t), PutEntry(other.Dict("one"), "x", 1)); !errors.Is(err, InvalidArgument) || !strings.Contains(err.Error(), "another Grid") {
		t.Error(err)
	}
}
