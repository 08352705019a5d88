// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"testing"
	"time"
)

const hotWords = 20

func hotWord(g *Grid, i int) uint64 {
	return uint64(i%len(g.nodes))*g.config.SegmentSize + uint64(i*lineBytes)
}

// runContendedTransfers runs 200 goroutines that each make `times` transfers between a few words spread over all nodes.
func runContendedTransfers(g *Grid, times int) error {
	ended := make(chan error)
	for i := range 200 {
		go func(random *rand.Rand) {
			var failed error
			for range times {
				from := random.Intn(hotWords)
				to := (from + 1 + random.Intn(hotWords-1)) % hotWords
				ctx, cancel := context.WithTimeout(context.Background(), patience)
				if err := g.Transact(ctx, Add(hotWord(g, from), ^uint64(0), nil), Add(hotWord(g, to), 1, nil)); err != nil {
					failed = err
				}
				cancel()
			}
			ended <- failed
		}(rand.New(rand.NewSource(int64(os.Getpid()*1000 + i))))
	}
	failures := 0
	var last error
	for range 200 {
		if err := <-ended; err != nil {
			failures++
			last = err
		}
	}
	if failures > 0 {
		return fmt.Errorf("%d of 200 goroutines failed, one with: %w", failures, last)
	}
	return nil
}

// Heavily contended multi-node transactions all commit, even from several processes at once.
func TestContendedTransactions(t *testing.T) {
	if config := os.Getenv("MCOMP_TEST_HOT"); config != "" {
		if err := runContendedTransfers(open(t, config), 3); err != nil {
			t.Error(err)
		}
		return
	}
	s, g := serve(t, 3, "1MiB")
	if err := runContendedTransfers(g, 10); err != nil {
		t.Error(err)
	}
	busy := uint64(0)
	for i := range g.nodes {
		status, err := g.Status(patient(t), i)
		if err != nil {
			t.Fatal(err)
		}
		busy += status.TransactionsAbortedBusy
	}
	if busy > 200 {
		t.Errorf("2000 transactions of one client were in each other's way %d times", busy)
	}
	var others []*exec.Cmd
	for range 2 {
		other := exec.Command(os.Args[0], "-test.run=TestContendedTransactions$")
		other.Env = append(os.Environ(), "MCOMP_TEST_HOT="+s.Config)
		other.Stdout = os.Stderr
		if err := other.Start(); err != nil {
			t.Fatal(err)
		}
		others = append(others, other)
	}
	if err := runContendedTransfers(g, 3); err != nil {
		t.Error(err)
	}
	for _, other := range others {
		if err := other.Wait(); err != nil {
			t.Error(err)
		}
	}
	sum, word := uint64(0), make([]byte, wordBytes)
	for i := range hotWords {
		if err := g.Read(patient(t), hotWord(g, i), word); err != nil {
			t.Fatal(err)
		}
		sum += binary.LittleEndian.Uint64(word)
	}
	if sum != 0 {
		t.Errorf("the words have lost or won %d", int64(sum))
	}
}

// A transaction waiting for line locks can be cancelled without blocking those queued after it.
func TestLineLockWaiterCancels(t *testing.T) {
	g, _, _ := dialFake(t)
	queue := func(address uint64, shared bool) []share {
		item := Write(address, make([]byte, lineBytes))
		if shared {
			item = Read(address, make([]byte, lineBytes))
		}
		return g.split(nil, []Item{item})
	}
	first, _ := g.lineLocks.acquire(patient(t), queue(32, false)) // two lines
	if other, fail := g.lineLocks.acquire(patient(t), queue(128, false)); fail != nil || first.late == nil {
		t.Error("who wants other lines has to wait", other, fail)
	}
	first.late.Stop()
	ctx, cancel := context.WithCancel(patient(t))
	left := make(chan *Error)
	go func() { _, fail := g.lineLocks.acquire(ctx, queue(0, false)); left <- fail }()
	until(func() bool { return g.lineLocks.waiting(0) == 2 })
	entered := make(chan *lineTicket)
	for range 2 {
		go func() { p, _ := g.lineLocks.acquire(patient(t), queue(64, true)); entered <- p }()
	}
	until(func() bool { return g.lineLocks.waiting(1) == 3 })
	cancel()
	if fail := <-left; fail == nil || !errors.Is(fail, Aborted) {
		t.Error(fail)
	}
	g.lineLocks.release(first)
	g.lineLocks.release(first)                     // a second release is harmless
	readers := []*lineTicket{<-entered, <-entered} // both hold the lock concurrently
	g.lineLocks.release(readers[0])
	g.lineLocks.release(readers[1])
	if g.lineLocks.waiting(0)+g.lineLocks.waiting(1) != 0 {
		t.Error("queues are left behind")
	}
}

func (t *lineLocks) waiting(line uint64) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.lines[line])
}

// A transaction stuck on an unresponsive node only briefly delays those that do not need that node.
func TestLineLockTimesOut(t *testing.T) {
	s, g := serve(t, 3, "1MiB")
	k := g.config.SegmentSize
	if err := g.Transact(patient(t), Add(0, 1, nil), Add(k, 1, nil), Add(2*k, 1, nil)); err != nil {
		t.Fatal(err)
	}
	s.do(t, "kill", 2)
	ctx, cancel := context.WithCancel(patient(t))
	stuck := make(chan error)
	for range 100 {
		go func() { stuck <- g.Transact(ctx, Add(0, 1, nil), Add(2*k, 1, nil)) }()
	}
	if err := g.Transact(patient(t), Add(0, 1, nil), Add(k, 1, nil)); err != nil {
		t.Error(err)
	}
	cancel()
	for range 100 {
		if err := <-stuck; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}
	s.do(t, "start", 2)
}

// A transaction whose compares fail waits at the node until they succeed.
func TestWait(t *testing.T) {
	g := open(t, "")
	const at = 5 * pageBytes
	word := func(value byte) []byte { return []byte{value, 0, 0, 0, 0, 0, 0, 0} }
	if err := g.Write(patient(t), at, word(0)); err != nil {
		t.Fatal(err)
	}
	take := func(ctx context.Context, most time.Duration) error {
		return g.Transact(ctx, Compare(at, word(1)), Write(at, word(2)), Wait(most))
	}
	taken := make(chan error)
	go func() { taken <- take(patient(t), time.Minute) }()
	if _, err := g.FetchAdd(patient(t), at, 1); err != nil {
		t.Fatal(err)
	}
	if err := <-taken; err != nil {
		t.Error(err)
	}
	var differs *CompareError
	if err := take(patient(t), time.Millisecond); !errors.As(err, &differs) {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(patient(t))
	go func() { taken <- take(ctx, time.Hour) }()
	until(func() bool { return g.nodes[0].attempt.conn.pending() > 0 })
	cancel()
	if err := <-taken; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	short, cancel := context.WithTimeout(patient(t), 50*time.Millisecond)
	defer cancel()
	if err := take(short, time.Minute); !errors.Is(err, DeadlineExceeded) {
		t.Error(err)
	}
	other := open(t, "")
	if err := other.Read(patient(t), at, word(0)); err != nil { // establish a connection
		t.Fatal(err)
	}
	go func() { taken <- other.Transact(patient(t), Compare(at, word(1)), Wait(time.Minute)) }()
	until(func() bool { return other.nodes[0].attempt.conn.pending() > 0 })
	other.Close()
	if err := <-taken; !errors.Is(err, Cancelled) {
		t.Errorf("a transaction that waits during Close: %v", err)
	}
	if err := g.Transact(patient(t), Compare(0, word(1)), Add(g.config.SegmentSize, 1, nil), Wait(1)); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
}
