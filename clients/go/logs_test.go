// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
)

func TestLogs(t *testing.T) {
	s, g := serve(t, 2, "8MiB")
	ctx, orders := patient(t), g.Log("orders")
	state, err := orders.State(ctx)
	check(t, err)
	if state.First != 1 || state.Last != 0 || !state.FirstTime.IsZero() || state.Room == 0 {
		t.Errorf("%+v", state)
	}
	if entries, err := orders.Read(ctx, 0, 0); err != nil || len(entries) > 0 {
		t.Error(entries, err)
	}
	begin, values := time.Now(), []any{"grün", []byte{255}, int64(7), 0.5, nil, map[string]any{"who": "ana"}, strings.Repeat("x", 59000)}
	for i, value := range values {
		if number, err := orders.Append(ctx, value); err != nil || number != uint64(i+1) {
			t.Error(number, err)
		}
	}
	for after := range []int{0, 3} {
		var seen []any
		orders.Follow(ctx, uint64(after))(func(entry *LogEntry, err error) bool {
			check(t, err)
			var value any
			check(t, entry.Decode(&value))
			if seen = append(seen, value); entry.Number != uint64(after+len(seen)) || entry.Time.Before(begin.Add(-time.Hour)) {
				t.Errorf("%+v", entry)
			}
			return int(entry.Number) < len(values)
		})
		if !reflect.DeepEqual(seen, values[after:]) {
			t.Errorf("after %d: %.100v", after, seen)
		}
	}
	state, err = orders.State(ctx)
	check(t, err)
	if state.First != 1 || state.Last != 7 || state.Used < 59000 || state.FirstTime.IsZero() {
		t.Errorf("%+v", state)
	}
	number := 0
	last, err := orders.Read(ctx, 5, 0)
	check(t, err)
	if err = last[0].Decode(&number); !errors.Is(err, InvalidArgument) || !strings.Contains(err.Error(), "entry 6 of orders") {
		t.Error(err)
	}
	if _, err = orders.Read(ctx, 8, 0); !errors.Is(err, OutOfRange) {
		t.Error(err)
	}
	if _, err = orders.Append(ctx, strings.Repeat("x", 60001)); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	if _, err = orders.Append(ctx, func() {}); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	if _, err = g.Log("small", LogSize(1000)).Append(ctx, 1); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	for node := range g.nodes {
		s.do(t, "kill", node)
		s.do(t, "start", node)
	}
	if number, err := orders.Append(ctx, "after a restart"); number != 8 || err != nil {
		t.Error(number, err)
	}
}

func TestFollowingALog(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, orders := patient(t), g.Log("orders", LogSize(1<<20))
	seen, ended := make(chan uint64), make(chan error)
	following, stop := context.WithCancel(ctx)
	go func() {
		orders.Follow(following, 0)(func(entry *LogEntry, err error) bool {
			if err != nil {
				ended <- err
				return false
			}
			seen <- entry.Number
			return true
		})
	}()
	for want := uint64(1); want <= 3; want++ {
		_, err := orders.Append(ctx, want)
		check(t, err)
		if number := <-seen; number != want {
			t.Errorf("entry %d, want %d", number, want)
		}
	}
	stop()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	for range 40 { // more than the log can hold
		_, err := orders.Append(ctx, make([]byte, 50000))
		check(t, err)
	}
	state, err := orders.State(ctx)
	check(t, err)
	if state.Last != 43 || state.First < 5 {
		t.Errorf("%+v", state)
	}
	t.Run("gap at the start", func(t *testing.T) { testGapAtStart(t, orders, state.First) })
	t.Run("gap in the middle", func(t *testing.T) { testGapWhileFollowing(t, orders) })
}

func testGapAtStart(t *testing.T, orders *Log, first uint64) {
	ctx := patient(t)
	for _, after := range []uint64{3, 3, first - 2} {
		_, err := orders.Read(ctx, after, patience)
		if !errors.Is(err, OutOfRange) || !strings.Contains(err.Error(), fmt.Sprintf("that is left is %d:", first)) {
			t.Error(after, err)
		}
	}
	for after, reader := range map[uint64]*Log{0: orders, first - 1: orders, 3: orders.grid.Log("orders", SkipGaps)} {
		if entries, err := reader.Read(ctx, after, 0); err != nil || entries[0].Number != first {
			t.Error(after, entries, err)
		}
	}
}

func testGapWhileFollowing(t *testing.T, orders *Log) {
	ctx := patient(t)
	for _, reader := range []*Log{orders, orders.grid.Log("orders", SkipGaps)} {
		last := uint64(0)
		reader.Follow(ctx, 0)(func(entry *LogEntry, err error) bool {
			for i := 0; last == 0 && i < 40; i++ {
				check(t, errorOf(orders.Append(ctx, make([]byte, 50000))))
			}
			if err == nil && (last == 0 || entry.Number == last+1) {
				last = entry.Number
				return true
			}
			if errors.Is(err, OutOfRange) != (reader == orders) {
				t.Error(last, entry, err)
			}
			return false
		})
	}
}

func TestReadersOfAReplacedLog(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, polled := patient(t), g.Log("orders")
	_, err := polled.Append(ctx, "old")
	check(t, err)
	_, err = polled.Read(ctx, 1, 0)
	check(t, err)
	g.Log("orders").Follow(ctx, 0)(func(entry *LogEntry, reason error) bool {
		if err = reason; err != nil || entry.Number > 1 {
			return false
		}
		until(func() bool { return time.Since(entry.Time) > 2*time.Millisecond })
		check(t, g.DropRegion(ctx, "log/orders"))
		for range 5 {
			_, err = g.Log("orders").Append(ctx, "new")
			check(t, err)
		}
		return true
	})
	if !errors.Is(err, OutOfRange) {
		t.Error("a follower gets", err)
	}
	ahead := g.Log("orders", SkipGaps)
	for range 3 { // the new log passes number 6 meanwhile
		if _, err = polled.Read(ctx, 1, 0); !errors.Is(err, OutOfRange) {
			t.Error("a reader that polls gets", err)
		}
		if _, err = ahead.Read(ctx, 6, 0); !errors.Is(err, OutOfRange) {
			t.Error("a reader with a stored number gets", err)
		}
		check(t, errorOf(polled.Append(ctx, "new")))
	}
	if entries, err := polled.Read(ctx, 0, 0); len(entries) != 8 {
		t.Error(entries, err)
	}
	if entries, err := polled.Read(ctx, 1, 0); len(entries) != 7 {
		t.Error(entries, err)
	}
}

// Config.Timeout does not interrupt a reader that is waiting for entries.
func TestWaitingForALogWithTimeout(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	orders := g.Log("orders")
	_, err := orders.Append(patient(t), 1)
	check(t, err)
	var deadline time.Time
	g.AddHook(timeoutHook(patience))
	g.AddHook(Hook{Call: func(ctx context.Context, _ Call, next func(context.Context) error) error {
		deadline, _ = ctx.Deadline()
		return next(ctx)
	}})
	begin := time.Now()
	if _, err = orders.Read(context.Background(), 0, jobForever); err != nil || deadline.Sub(begin) < patience+logWait {
		t.Error(err, deadline.Sub(begin))
	}
}

// A retried request waits only for the remaining time.
func TestLogReadRetryKeepsDeadline(t *testing.T) {
	g, node, receive := dialFake(t)
	orders := g.Log("orders")
	orders.cache.parts = []*partRegion{{part: &pbPart{Length: 1 << 20, Id: 1}}}
	go orders.Read(patient(t), 0, jobForever)
	first := receive()
	protodelim.MarshalTo(node, &pbResponse{Id: first.Id, Status: pbStatus_STATUS_UNAVAILABLE})
	if second := receive(); second.GetLogRead().WaitMs >= first.GetLogRead().WaitMs {
		t.Error(first, second)
	}
}
