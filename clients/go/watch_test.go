// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"runtime"
	"testing"
	"time"
)

// Watches a range on two nodes, one of which is temporarily down.
func TestWatch(t *testing.T) {
	defer func(usual time.Duration) { watchTimeout = usual }(watchTimeout)
	watchTimeout = 300 * time.Millisecond
	g := open(t, "")
	k := g.config.SegmentSize
	address, text := k-pageBytes-4, []byte("on node 0 and 1")
	known := make([]byte, 2*pageBytes+8) // four pages, two on each node
	full := g.nodes[1].watch(watchConnPages)
	defer g.nodes[1].unwatch(full, watchConnPages)
	if err := g.Write(patient(t), address, make([]byte, len(known))); err != nil {
		t.Fatal(err)
	}
	before := runtime.NumGoroutine()
	ctx, cancel := context.WithCancel(patient(t))
	begun, step := 0, 0
	var end error
	g.Watch(ctx, address, uint64(len(known)))(func(change Change, err error) bool {
		if err != nil {
			end = err
			return true
		}
		copy(known[change.Address-address:], change.After)
		write := func(at uint64, data []byte) {
			if err := g.Write(patient(t), at, data); err != nil {
				t.Error(err)
			}
		}
		switch {
		case change.Kind == ChangeBegin:
			if begun++; begun == 2 {
				write(k-4, text)
			}
		case change.Kind == ChangeLost && step == 1 && change.Node == 1:
			if !errors.Is(change.Err, Unavailable) {
				t.Error(change.Err)
			}
			shared.do(t, "start", 1)
			step = 2
		case change.Kind == ChangeBack && step == 2 && change.Node == 1:
			write(k+1, []byte("c"))
			step = 3
		case step == 0 && bytes.Equal(known[pageBytes:][:len(text)], text):
			shared.do(t, "kill", 1)
			step = 1
		case step == 3 && change.Kind == ChangeBytes && change.Node == 1:
			if change.Address != k+1 || string(change.Before) != "d" || string(change.After) != "c" || change.Length != 1 || change.Writes != 1 {
				t.Errorf("%+v", change)
			}
			cancel()
		}
		return true
	})
	if !errors.Is(end, context.Canceled) || !errors.Is(end, Cancelled) || step != 3 {
		t.Errorf("it has ended in step %d with %v", step, end)
	}
	if len(g.nodes[1].watchers) != 2 {
		t.Error("more pages are watched on a connection than the node allows")
	}
	g.Close()
	until(func() bool { return runtime.NumGoroutine() <= before })
}

func TestWatchRefused(t *testing.T) {
	g := open(t, "")
	region := &Region{Name: "r", Length: 8, grid: g}
	for _, c := range []struct {
		watch iter.Seq2[Change, error]
		want  Status
	}{
		{g.Watch(patient(t), g.Size(), 1), OutOfRange}, {g.Watch(patient(t), 0, 0), InvalidArgument}, {region.Watch(patient(t), 8, 1), OutOfRange},
	} {
		calls := 0
		c.watch(func(_ Change, err error) bool {
			if calls++; !errors.Is(err, c.want) {
				t.Errorf("%v, want %v", err, c.want)
			}
			return true
		})
		if calls != 1 {
			t.Errorf("%v is told %d times", c.want, calls)
		}
	}
	g.Watch(patient(t), 0, 8)(func(change Change, err error) bool { return false })
	over := make(chan error, 1)
	go g.Watch(context.Background(), 0, 8)(func(_ Change, err error) bool {
		if err != nil {
			over <- err
		} else {
			go g.Close()
		}
		return true
	})
	if err := <-over; !errors.Is(err, Cancelled) {
		t.Errorf("the grid was closed: %v", err)
	}
}

// Tests how incoming pages are turned into changes, without a node.
func TestWatchedPages(t *testing.T) {
	p := &watchedPart{node: &node{}, bytes: make([]byte, pageBytes), begun: true}
	p.request = pbWatch{Length: pageBytes, Seen: []uint64{7}, SegmentId: 1}
	for _, c := range []struct {
		segment, version, writes uint64
		set                      []int // offsets of the bytes that are set to 1
		want                     [][2]uint64
	}{
		{1, 9, 2, []int{0, 9, 19, 30}, [][2]uint64{{0, 10}, {19, 1}, {30, 1}}}, // a gap of 8 equal bytes is merged, one of 9 is not
		{1, 10, 1, nil, [][2]uint64{{0, 10}, {19, 1}, {30, 1}}},
		{2, 3, 0, []int{0, 100, 200, 300, 400, 4095}, [][2]uint64{{0, 1}, {100, 1}, {200, 1}, {300, 3796}}}, // the segment was replaced
	} {
		data := make([]byte, pageBytes)
		for _, at := range c.set {
			data[at] = 1
		}
		var told [][2]uint64
		p.applyResult(&pbWatchResult{SegmentId: c.segment, Pages: []*pbWatchedPage{{Version: c.version, Data: data}}}, func(n watchEvent) bool {
			told = append(told, [2]uint64{n.Address, n.Length})
			if n.Writes != c.writes || bytes.Equal(n.Before, n.After) || uint64(len(n.Before)) != n.Length || uint64(len(n.After)) != n.Length {
				t.Errorf("%+v", n)
			}
			return true
		})
		if len(told) != len(c.want) {
			t.Errorf("%v, want %v", told, c.want)
			continue
		}
		for i := range told {
			if told[i] != c.want[i] {
				t.Errorf("%v, want %v", told, c.want)
			}
		}
	}
}
