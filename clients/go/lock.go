// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math"
	"os"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

const (
	lockBytes     = 64  // size of a lock's region: a full line, to avoid false conflicts with transactions
	lockAlignment = 128 // marks a lock's region that is not bound to a node
	lockNameBytes = 256 // maximum length of a holder's name
	lockExclusive = 0xffff
	leaseMin      = time.Second
	leaseMax      = 30 * time.Second
	lockPollWait  = 10 * time.Second // maximum wait for a change in a single WatchLock request
)

// A Lock is a distributed lock, held until Release. If the holder disappears, the node frees the lock: after one second if the process was killed, or after the
// lease if its machine is unreachable. A program that stalled for that long may wrongly believe that it still holds the lock, so include Fence in every
// transaction that changes the protected data.
type Lock struct {
	owner         *lockOwner
	address       uint64
	shared        bool
	take          *pbTake
	value, memory uint64
	id            uint64
	lost          chan struct{}

	held, released bool   // guarded by owner.mu
	leaseMs        uint32 // the lease that the caller relies on
}

// LockOptions configures how a lock is acquired. Zero values select the defaults.
type LockOptions struct {
	Shared bool          // acquire in shared mode. An exclusive request waits for all shared holders, and later requests queue after it
	NoWait bool          // fail with DeadlineExceeded instead of waiting if the lock is held
	Name   string        // holder name shown to other clients, at most 256 bytes. Default: host name and process id
	Lease  time.Duration // time until a silent holder loses it, 1 s to 30 s. Default: unchanged, at first 10 s. Overlapping locks share the longest
}

// Lock acquires a named lock, such as "billing", waiting in FIFO order. A name that nobody holds or awaits costs nothing. "jobs+64" denotes a lock
// within a region; zero bytes are a free lock. A number is refused: write "order:4096", or pass an address to LockAt.
// options may be nil. The caller must call Release.
func (g *Grid) Lock(ctx context.Context, place string, options *LockOptions) (*Lock, error) {
	if fail := g.checkLockName(place); fail != nil {
		return nil, fail.of("lock", nil, nil)
	}
	stored := encodeLockName(place)
	for {
		if isLockName(stored) {
			lock, err := g.takeLock(ctx, stored, g.lockByNameAddress(), options)
			if errors.Is(err, NotFound) {
				continue
			}
			if lock != nil || err != nil {
				return lock, err
			}
		}
		address, err := g.FindLock(ctx, place)
		if err != nil {
			return nil, err
		}
		lock, err := g.LockAt(ctx, address, options)
		if !errors.Is(err, NotFound) || isAddress(place) { // on NotFound, the name may now resolve to another address
			return lock, err
		}
	}
}

func isLockName(place string) bool {
	name, _, _ := strings.Cut(place, "+")
	return isPlainName(name) && !strings.ContainsRune(place, 0) && utf8.ValidString(place)
}

// lockByNameAddress returns the address that makes the directory's node resolve the name in a lock request.
func (g *Grid) lockByNameAddress() uint64 { return uint64(len(g.nodes))*g.config.SegmentSize - 1 }

// LockAt is like Lock, but takes an address, such as one from FindLock.
func (g *Grid) LockAt(ctx context.Context, address uint64, options *LockOptions) (*Lock, error) {
	if fail := g.checkLock(address); fail != nil {
		return nil, fail.of("lock", nil, nil)
	}
	return g.takeLock(ctx, "", address, options)
}

// takeLock returns neither a lock nor an error if the node declines to resolve place, so that FindLock must.
func (g *Grid) takeLock(ctx context.Context, place string, address uint64, options *LockOptions) (*Lock, error) {
	if options == nil {
		options = new(LockOptions)
	}
	if len(options.Name) > lockNameBytes {
		return nil, failf(InvalidArgument, "the name of the lock's holder has %d bytes; the maximum is %d", len(options.Name), lockNameBytes).of("lock", nil, nil)
	}
	if lease := options.Lease; lease != 0 && (lease < leaseMin || lease > leaseMax) {
		return nil, failf(InvalidArgument, "a lease of %v: it can have %v to %v", lease, leaseMin, leaseMax).of("lock", nil, nil)
	}
	take := &pbTake{Address: address, Lock: place, Shared: options.Shared, Name: options.Name, LeaseMs: uint32(options.Lease.Milliseconds()),
		WaitMs: math.MaxUint32}
	if options.NoWait {
		take.WaitMs = 0
	}
	if take.Name == "" {
		take.Name = defaultHolderName()
	}
	number := int(address / g.config.SegmentSize)
	var lock *Lock
	err := g.observed(ctx, "lock", number, func(ctx context.Context) error {
		var fail *Error
		if lock, fail = g.node(number).lockOwner().acquire(ctx, take); fail != nil && (place == "" || fail.Status != InvalidArgument) {
			return fail.within(ctx).of("lock", nil, nil)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return lock, nil
}

var holderName struct {
	once sync.Once
	text string
}

func defaultHolderName() string {
	holderName.once.Do(func() {
		host, _ := os.Hostname()
		holderName.text = fmt.Sprintf("%s %d", host, os.Getpid())
	})
	return holderName.text
}

// Election blocks until this program is the leader, that is, holds the lock. It leads until it calls Release or the lock is lost. WatchLock reports the leader.
func (g *Grid) Election(ctx context.Context, place string, options *LockOptions) (*Lock, error) {
	return g.Lock(ctx, place, options)
}

// Membership joins a group by acquiring its lock in shared mode. Membership lasts until Release or until the lock is lost. WatchLock reports the members.
func (g *Grid) Membership(ctx context.Context, place string, options *LockOptions) (*Lock, error) {
	shared := LockOptions{}
	if options != nil {
		shared = *options
	}
	shared.Shared = true
	return g.Lock(ctx, place, &shared)
}

// FindLock resolves a lock name, in the syntax of Lock, to the address of the lock's 8 bytes. The name then has a region until that is dropped.
func (g *Grid) FindLock(ctx context.Context, place string) (uint64, error) {
	if fail := firstError(checkRegionName(place), g.checkLockName(place)); fail != nil {
		return 0, fail.of("lock", nil, nil)
	}
	name, offset, inRegion := strings.Cut(encodeLockName(place), "+")
	if !isPlainName(name) {
		name, offset, inRegion = "", place, true
	}
	address := uint64(0)
	if inRegion {
		var err error
		if address, err = parseSize(offset); err != nil {
			return 0, failf(InvalidArgument, "%q is no place for a lock: %q %v", place, offset, err).of("lock", nil, nil)
		}
	}
	if name != "" {
		region, err := g.lockRegion(ctx, name, address, inRegion)
		if err == nil && !inRegion && !isNamedLock(&region.RegionInfo) {
			return 0, failf(InvalidArgument, "region %s does not hold a lock: name the lock %s.lock, or write %s+0 if it may take the first %d bytes",
				region.Name, place, name, wordBytes).of("lock", nil, nil)
		}
		if err == nil {
			address, err = region.At(address, wordBytes)
		}
		if err != nil {
			return 0, err
		}
	}
	if fail := g.checkLock(address); fail != nil {
		return 0, fail.of("lock", nil, nil)
	}
	return address, nil
}

// lockRegion returns the region of the lock at this offset, and creates it if necessary.
func (g *Grid) lockRegion(ctx context.Context, name string, offset uint64, hasOffset bool) (*Region, error) {
	if offset > lockBytes-wordBytes { // a larger offset requires an existing region
		return g.openRegion(ctx, name)
	}
	there, err := g.lookUpRegion(ctx, name)
	if err != nil {
		return nil, err
	}
	if hasOffset && offset == 0 {
		if fail := g.checkZeroOffset(name, there); fail != nil {
			return nil, fail.of("lock", nil, nil)
		}
	}
	if there != nil {
		return g.regionOf(there), nil
	}
	// Prefer the node that stores the directory: a lock that outlived its name would still be held when another client recreates the name.
	region, err := g.createWithAnyName(ctx, NewRegion{Name: name, Length: lockBytes, OnNode: true, Node: len(g.nodes) - 1})
	if errors.Is(err, ResourceExhausted) || errors.Is(err, PermissionDenied) {
		region, err = g.createWithAnyName(ctx, NewRegion{Name: name, Length: lockBytes, Alignment: lockAlignment})
	}
	if errors.Is(err, AlreadyExists) { // another client created it concurrently
		return g.openRegion(ctx, name)
	}
	return region, err
}

func (g *Grid) checkLock(address uint64) *Error {
	if address%wordBytes != 0 {
		return failf(InvalidArgument, "a lock cannot be at %#x: its address must be a multiple of %d", address, wordBytes)
	}
	if !g.holds(address, wordBytes) {
		return failf(OutOfRange, "the lock at %#x does not fit in the grid of %d bytes", address, g.addressLimit())
	}
	return nil
}

// Release releases the lock, which passes to the next waiter. It does not wait for the node's response.
func (l *Lock) Release() { l.owner.release(l) }

// Fence returns an item that makes a transaction fail with a CompareError if the lock has been lost or released.
func (l *Lock) Fence() Item {
	word, skip := binary.LittleEndian.AppendUint64(nil, l.value), 0
	if l.shared { // skip the holder count, which may change
		skip = 2
	}
	return Item{kind: compare, address: l.address + uint64(skip), data: word[skip:], fixed: true, lock: l}
}

// isOver reports whether the lock was released, or is known to be lost. Its bytes may not show that: the release may be in flight, or others may share it.
func (l *Lock) isOver() bool {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	return !l.held
}

// Lost returns a channel that is closed when the client learns that the lock is lost. The node may free the lock earlier, so only Fence is safe.
func (l *Lock) Lost() <-chan struct{} { return l.lost }

// Held reports whether, as far as the client knows, the lock is still held and its lease has not expired.
func (l *Lock) Held() bool {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	return l.held && sinceBoot() < l.owner.expiry
}

// Address returns the address of the lock's 8 bytes.
func (l *Lock) Address() uint64 { return l.address }

// Number returns a fencing token that increases each time the free lock is acquired. External systems can use it to reject a stale holder.
func (l *Lock) Number() uint64 { return l.value >> 16 }

// HolderID returns this holder's LockHolder.ID.
func (l *Lock) HolderID() uint64 { return l.id }

// ---- observing holders ----

// A LockState is the state of a lock as reported by its node.
type LockState struct {
	Number    uint64       // Lock.Number of the latest acquisition of the free lock
	Shared    bool         // the lock is held in shared mode
	Holders   []LockHolder // oldest first; at most 1000
	Total     int          // total number of holders
	Waiting   int          // number of waiters
	Unclaimed int          // holders that have not reconnected since the server started; it waits up to 5 s for them
}

// A LockHolder describes an exclusive or shared holder of a lock.
type LockHolder struct {
	Name string        // name given by the holder
	ID   uint64        // unique identifier, stable while the lock is held
	Held time.Duration // time held, at most the server's uptime
	User string        // such as "user ana" in a secured grid; "" if you may not see other users' activity
}

// WatchLock returns an iterator, like that of Watch, that yields the state of a lock immediately and after each acquisition or release. place is as for Lock.
// Changes in quick succession are coalesced.
func (g *Grid) WatchLock(ctx context.Context, place string) iter.Seq2[*LockState, error] {
	return watchHolders(func(last *pbHoldersResult) (*pbHoldersResult, error) { return g.pollLock(ctx, place, last) })
}

// WatchLockAt is like WatchLock, but takes an address.
func (g *Grid) WatchLockAt(ctx context.Context, address uint64) iter.Seq2[*LockState, error] {
	return watchHolders(func(last *pbHoldersResult) (*pbHoldersResult, error) {
		if fail := g.checkLock(address); fail != nil {
			return nil, fail.of("watch_lock", nil, nil)
		}
		return g.pollHolders(ctx, "", address, last.GetVersion())
	})
}

// watchHolders returns an iterator over the states that poll finds. poll gets its previous result, at first nil.
func watchHolders(poll func(last *pbHoldersResult) (*pbHoldersResult, error)) iter.Seq2[*LockState, error] {
	return func(yield func(*LockState, error) bool) {
		for last := (*pbHoldersResult)(nil); ; {
			found, err := poll(last)
			if err != nil {
				yield(nil, err)
				return
			}
			if found.Version != last.GetVersion() && !yield(lockState(found), nil) {
				return
			}
			last = found
		}
	}
}

// pollLock waits until a named lock's version differs from that of the previous result, which may be nil.
func (g *Grid) pollLock(ctx context.Context, place string, last *pbHoldersResult) (*pbHoldersResult, error) {
	if fail := g.checkLockName(place); fail != nil {
		return nil, fail.of("watch_lock", nil, nil)
	}
	stored, seen := encodeLockName(place), last.GetVersion()
	if last.GetTotal() > 0 && last.Address != g.lockByNameAddress() { // a free lock's name may resolve to another address by now, as after a restore
		return g.pollHolders(ctx, stored, last.Address, seen)
	}
	if isLockName(stored) {
		if found, err := g.pollHolders(ctx, stored, g.lockByNameAddress(), seen); !errors.Is(err, InvalidArgument) {
			return found, err
		}
	}
	address, err := g.FindLock(ctx, place)
	if err != nil {
		return nil, err
	}
	return g.pollHolders(ctx, stored, address, seen)
}

// pollHolders waits until a lock's version differs from seen. The result's Address is the one that was requested.
func (g *Grid) pollHolders(ctx context.Context, name string, address, seen uint64) (*pbHoldersResult, error) {
	query := &pbHolders{Address: address, Lock: name, Seen: seen, WaitMs: uint32(lockPollWait.Milliseconds())}
	response, fail := g.nodeAt(address).ask(ctx, &pbRequest{Op: &pbRequest_Holders{Holders: query}},
		func(r *pbResponse) bool { return r.GetHolders() != nil })
	if fail != nil {
		return nil, fail.within(ctx).of("watch_lock", nil, nil)
	}
	response.GetHolders().Address = address
	return response.GetHolders(), nil
}

func lockState(from *pbHoldersResult) *LockState {
	share := from.Value & lockExclusive
	state := &LockState{Number: from.Value >> 16, Shared: share > 0 && share < lockExclusive, Total: int(from.Total), Waiting: int(from.Waiting),
		Unclaimed: int(from.Unclaimed)}
	for _, one := range from.Holders {
		state.Holders = append(state.Holders, LockHolder{one.Name, one.Id, time.Duration(one.HeldMs) * time.Millisecond, one.User})
	}
	return state
}
