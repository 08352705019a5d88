// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Goroutines of two clients increment a counter under the lock, while the server is killed.
func TestLock(t *testing.T) {
	const goroutines, rounds, counter = 10, 10, 3*pageBytes + 64
	ctx, clients := patient(t), []*Grid{open(t, ""), open(t, "")}
	if err := clients[0].Write(ctx, counter, make([]byte, 8)); err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	var restart sync.Once
	for _, g := range clients {
		lock, err := g.Lock(ctx, "counter.lock", &LockOptions{Lease: leaseMax})
		if err != nil {
			t.Fatal(err)
		}
		lock.Release()
	}
	for i := range goroutines {
		all.Add(1)
		go func(g *Grid) {
			defer all.Done()
			word := make([]byte, 8)
			for j := range rounds {
				lock, err := g.Lock(ctx, "counter.lock", nil)
				if err != nil {
					t.Error(err)
					return
				}
				if j == rounds/2 {
					restart.Do(func() {
						node := lock.Address() / g.config.SegmentSize
						shared.do(t, "kill", node)
						shared.do(t, "start", node)
						other, err := g.LockAt(ctx, lock.Address()+8, nil)
						if err != nil {
							t.Error(err)
							return
						}
						other.Release()
						if lease := lock.owner.told(); lease != leaseMax {
							t.Errorf("the next server knows a lease of %v, want %v", lease, leaseMax)
						}
					})
				}
				if err = g.Read(ctx, counter, word); err == nil {
					next := binary.LittleEndian.AppendUint64(nil, binary.LittleEndian.Uint64(word)+1)
					err = g.Transact(ctx, lock.Fence(), Write(counter, next))
				}
				if err != nil || !lock.Held() {
					t.Error(err, "held:", lock.Held())
				}
				lock.Release()
			}
		}(clients[i%2])
	}
	all.Wait()
	if sum, err := clients[0].FetchAdd(ctx, counter, 0); err != nil || sum != goroutines*rounds {
		t.Errorf("%d was counted (%v), want %d", sum, err, goroutines*rounds)
	}
}

// Shared holders are reported as members, and a waiter can cancel.
func TestMembers(t *testing.T) {
	ctx, one, two := patient(t), open(t, ""), open(t, "")
	const place = "members+0"
	region, err := one.CreateRegion(ctx, NewRegion{Name: "members", Length: 8})
	check(t, err)
	defer one.DropRegion(ctx, "members")
	member, err := one.Membership(ctx, place, &LockOptions{Name: "first"})
	if err != nil {
		t.Fatal(err)
	}
	step := 0
	var second *Lock
	two.WatchLock(ctx, place)(func(state *LockState, err error) bool {
		if err != nil {
			t.Error(err)
			return false
		}
		switch {
		case step == 0 && state.Total == 1 && state.Holders[0].Name == "first" && state.Holders[0].ID == member.HolderID() && state.Shared:
			if second, err = two.Membership(ctx, place, &LockOptions{Name: "second"}); err != nil {
				t.Error(err)
			}
			step = 1
		case step == 1 && state.Total == 2 && state.Holders[1].Name == "second" && state.Number == member.Number():
			if _, err = one.Election(ctx, place, &LockOptions{NoWait: true}); !errors.Is(err, DeadlineExceeded) {
				t.Error(err)
			}
			waiting, cancel := context.WithCancel(ctx)
			go func() {
				until(func() bool { return one.nodeAt(member.Address()).lockOwner().waiting() > 0 })
				cancel()
			}()
			if _, err = one.Lock(waiting, place, nil); !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
			if err = one.Transact(ctx, member.Fence()); err != nil {
				t.Error(err)
			}
			member.Release()
			step = 2
		case step == 2 && state.Total == 1 && state.Waiting == 0:
			return false
		}
		return true
	})
	two.Close() // releases its shared lock
	if second.Held() {
		t.Error("held by a client that was closed")
	}
	lock, err := one.LockAt(ctx, region.Address, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err = one.Write(ctx, region.Address, make([]byte, 8)); err != nil { // makes the holder lose the lock
		t.Fatal(err)
	}
	if err = one.Transact(ctx, lock.Fence()); !errors.Is(err, Aborted) {
		t.Error(err)
	}
	lock.Release()
	if _, err = one.LockAt(ctx, 0x2000, &LockOptions{Lease: time.Millisecond}); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	data, err := one.CreateRegion(ctx, NewRegion{Name: "data", Length: 8})
	if err != nil {
		t.Fatal(err)
	}
	defer one.DropRegion(ctx, "data")
	if at, err := one.FindLock(ctx, "data+0"); err != nil || at != data.Address {
		t.Errorf("%#x, %v", at, err)
	}
	for place, want := range map[string]Status{"data": InvalidArgument, "a\tlock": InvalidArgument, "some+08": InvalidArgument, "some+64": NotFound} {
		if _, err = one.Lock(ctx, place, nil); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", place, err, want)
		}
	}
	for address, want := range map[uint64]Status{0x2001: InvalidArgument, 0x7fffffff0: OutOfRange} {
		if _, err = one.LockAt(ctx, address, nil); !errors.Is(err, want) {
			t.Errorf("%#x: %v, want %v", address, err, want)
		}
	}
	held, err := one.Lock(ctx, "data+0", &LockOptions{Lease: leaseMax})
	check(t, err)
	defer held.Release()
	one.WatchLockAt(ctx, data.Address)(func(state *LockState, err error) bool {
		if err != nil || state.Total != 1 || state.Holders[0].ID != held.HolderID() {
			t.Error(state, err)
		}
		return false
	})
}

// A named lock needs no directory entry, but can be opened and dropped as a region.
func TestLockInTable(t *testing.T) {
	ctx, g := patient(t), open(t, "")
	lock, err := g.Lock(ctx, "order:1", &LockOptions{Lease: leaseMax})
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Release()
	if table, err := g.Region(ctx, "mcomp/locks"); err != nil || lock.Address()-table.Address >= table.Length {
		t.Fatalf("the lock at %#x is not in the table %v: %v", lock.Address(), table, err)
	}
	if region, err := g.Region(ctx, "order:1"); err != nil || region.Address != lock.Address() {
		t.Fatal(region, err)
	}
	if err = g.DropRegion(ctx, "order:1"); err != nil {
		t.Fatal(err)
	}
}

// A lock's region is dropped and replaced while a client waits for the lock. The new region must not be modified.
func TestLockRegionReplaced(t *testing.T) {
	ctx, one, two := patient(t), open(t, ""), open(t, "")
	if _, err := one.FindLock(ctx, "moved"); err != nil {
		t.Fatal(err)
	}
	holder, err := one.Lock(ctx, "moved", &LockOptions{Lease: leaseMax})
	if err != nil {
		t.Fatal(err)
	}
	found := make(chan *Lock)
	go func() {
		lock, err := two.Lock(ctx, "moved", nil)
		if err != nil {
			t.Error(err)
		}
		found <- lock
	}()
	for waiting := 0; waiting == 0; {
		one.WatchLock(ctx, "moved")(func(state *LockState, err error) bool {
			if err != nil {
				t.Fatal(err)
			}
			waiting = state.Waiting
			return false
		})
	}
	if err = one.DropRegion(ctx, "moved"); err != nil {
		t.Fatal(err)
	}
	instead, err := one.CreateRegion(ctx, NewRegion{Name: "instead", Length: 64, InPlace: true, At: holder.Address()})
	if err != nil {
		t.Fatal(err)
	}
	holder.Release()
	lock := <-found
	if lock == nil {
		t.FailNow()
	}
	defer lock.Release()
	data := []byte("not read")
	if err := one.Read(ctx, instead.Address, data); err != nil || binary.LittleEndian.Uint64(data) != 0 {
		t.Errorf("%x, %v", data, err)
	}
	if err = one.DropRegion(ctx, "instead"); err != nil {
		t.Error(err)
	}
}

func (k *lockOwner) told() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.lease
}

func (k *lockOwner) waiting() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.waiters
}

// A stopped holder loses the lock and changes nothing when it resumes. A killed holder also loses the lock.
func TestLockHolderStoppedOrKilled(t *testing.T) {
	const address, word = 0x2040, 0x2040 + 8
	if config := os.Getenv("MCOMP_TEST_HOLDER"); config != "" {
		g := open(t, config)
		lock, err := g.LockAt(patient(t), address, &LockOptions{Lease: time.Second})
		fmt.Println("has it:", err == nil)
		<-lock.Lost()
		err = g.Transact(patient(t), lock.Fence(), Add(word, 1, nil))
		fmt.Println("refused:", errors.Is(err, Aborted), lock.Held())
		lock.Release()
		_, err = g.LockAt(patient(t), address, nil)
		fmt.Println("has it:", err == nil)
		select {}
	}
	g := open(t, "")
	if err := g.Write(patient(t), word-8, make([]byte, 16)); err != nil {
		t.Fatal(err)
	}
	holder := exec.Command(os.Args[0], "-test.run=TestLockHolderStoppedOrKilled$")
	holder.Env = append(os.Environ(), "MCOMP_TEST_HOLDER="+shared.Config)
	output, _ := holder.StdoutPipe()
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	defer holder.Wait()
	defer holder.Process.Kill()
	lines := bufio.NewScanner(output)
	expect := func(want string) {
		if lines.Scan(); lines.Text() != want {
			t.Fatalf("the holder says %q, want %q", lines.Text(), want)
		}
	}
	expect("has it: true")
	holder.Process.Signal(syscall.SIGSTOP)
	first, err := g.LockAt(patient(t), address, nil)
	if err != nil {
		t.Fatal(err)
	}
	holder.Process.Signal(syscall.SIGCONT)
	expect("refused: true false")
	first.Release()
	expect("has it: true")
	holder.Process.Kill()
	second, err := g.LockAt(patient(t), address, nil)
	if err != nil || second.Number() <= first.Number() {
		t.Fatal(err)
	}
	if sum, err := g.FetchAdd(patient(t), word, 0); err != nil || sum != 0 {
		t.Errorf("%d was counted without the lock (%v)", sum, err)
	}
}
