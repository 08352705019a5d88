// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"sync"
	"testing"
	"time"
)

type number uint64

func (n *number) UnmarshalJSON(text []byte) error {
	_, err := fmt.Sscan(strings.Trim(string(text), `"`), (*uint64)(n))
	return err
}

type regionCase struct {
	Name        string
	SegmentSize number `json:"segment_size"`
	Nodes       int
	Tail        hexBytes
	Error       string
	Regions     []struct {
		Name, Type                     string
		Address, Length, ID, Alignment number
		Created                        number `json:"created_ns"`
		Shape                          []number
		InPlace                        bool `json:"in_place"`
		OneNode                        bool `json:"one_node"`
	}
	Split *struct {
		Region string
		Seed   number
		Keys   []struct {
			Key    hexBytes
			Region string
			ID     number
		}
	}
	Names []struct {
		Name  string
		Valid bool
	}
	Types []struct {
		Type  string
		Bytes number
	}
	Spellings []struct{ Given, Shown, Stored string }
	TypeNames []struct{ Name, Type string } `json:"type_names"`
}

func TestRegionVectors(t *testing.T) {
	for _, c := range load[regionCase](t, "regions.json") {
		if c.Tail != nil {
			checkDirectory(t, &c)
		}
		for _, one := range c.Names {
			if isPlainName(one.Name) != one.Valid {
				t.Errorf("name %q: want %v", one.Name, one.Valid)
			}
		}
		for _, one := range c.Spellings {
			if shown, stored := shownName(one.Given), storedName(one.Given); shown != one.Shown || stored != one.Stored {
				t.Errorf("name %q is shown as %q and stored as %q", one.Given, shown, stored)
			}
		}
		for _, one := range c.Types {
			if got := typeBytes(one.Type); got != uint64(one.Bytes) {
				t.Errorf("type %q has %d bytes, want %d", one.Type, got, one.Bytes)
			}
		}
		for _, one := range c.TypeNames {
			if got := canonicalType(one.Name); got != one.Type {
				t.Errorf("type %q is %q, want %q", one.Name, got, one.Type)
			}
		}
	}
}

func checkDirectory(t *testing.T, c *regionCase) {
	headerAt := len(c.Tail) - dirPage
	d, fail := decodeDirectory(uint64(c.SegmentSize)*uint64(c.Nodes), uint64(c.SegmentSize), c.Tail[headerAt:headerAt+dirHeader])
	if fail == nil {
		fail = d.decode(c.Tail[:headerAt])
	}
	if (fail == nil) != (c.Error == "") || (fail != nil && fail.Status.Error() != c.Error) {
		t.Errorf("%s: %v, want %q", c.Name, fail, c.Error)
	}
	if fail != nil {
		return
	}
	again := make([]byte, headerAt)
	for _, e := range d.entries {
		copy(again[headerAt-(int(e.slot)+1)*dirEntry:], e.encode())
	}
	if !bytes.Equal(append(again, d.encodeHeader()...), c.Tail[:headerAt+dirHeader]) {
		t.Errorf("%s: encoding gives other bytes", c.Name)
	}
	var got []string
	for _, e := range d.entries {
		if e.state == regionInUse {
			got = append(got, fmt.Sprint(e.Name, e.Type, e.Address, e.Length, e.ID, e.Alignment, e.Created.UnixNano(), e.Shape, e.InPlace, e.OneNode))
		}
	}
	var want []string
	for _, r := range c.Regions {
		want = append(want, fmt.Sprint(r.Name, r.Type, r.Address, r.Length, r.ID, r.Alignment, r.Created, r.Shape, r.InPlace, r.OneNode))
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", c.Name, got, want)
	}
	if c.Split != nil {
		checkSplit(t, c, d)
	}
}

func checkSplit(t *testing.T, c *regionCase, d *directory) {
	entries, fail := d.splitParts(c.Split.Region)
	if (fail == nil) != (c.Split.Keys != nil) {
		t.Fatalf("%s: %v", c.Name, fail)
	}
	var parts []*partRegion
	for _, e := range entries {
		parts = append(parts, newPartRegion(e, e.hashes.toggleID(uint64(c.Split.Seed)), e.hashes))
	}
	for _, want := range c.Split.Keys {
		if got := (partSelector{key: string(want.Key)}).find(parts); got.entry.Name != want.Region || got.part.Id != uint64(want.ID) {
			t.Errorf("%s: key %x is in %s with id %d, want %+v", c.Name, want.Key, got.entry.Name, got.part.Id, want)
		}
	}
}

func TestRegions(t *testing.T) {
	_, g := serve(t, 2, "1MiB")
	ctx := patient(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	refused := func(err error, status Status, words string) {
		t.Helper()
		if !errors.Is(err, status) || !strings.Contains(err.Error(), words) {
			t.Errorf("got %v, want %v with %q", err, status, words)
		}
	}
	check(g.Write(ctx, 5000, []byte("mine")))
	jobs, err := g.CreateRegion(ctx, NewRegion{Name: "jobs", Length: 100000})
	check(err)
	check(jobs.Write(ctx, 99995, []byte("hello")))
	refused(jobs.Write(ctx, 99996, []byte("hello")), OutOfRange, "region jobs, which has 100000 bytes")
	_, err = g.CreateRegion(ctx, NewRegion{Name: "jobs", Length: 1})
	refused(err, AlreadyExists, "exists already")
	_, err = g.Region(ctx, "job")
	refused(err, NotFound, "did you mean jobs?")
	_, err = g.CreateRegion(ctx, NewRegion{Name: "a\tb", Length: 1})
	refused(err, InvalidArgument, "control characters")
	_, err = g.CreateRegion(ctx, NewRegion{Name: "prices", Type: "<f8", Shape: []uint64{100, 3}, OnNode: true, Node: 1})
	check(err)
	prices, err := g.GrowRegion(ctx, "prices", 200*24)
	check(err)
	if prices.Shape[0] != 200 || prices.Address != 1<<20 {
		t.Errorf("%+v", prices.RegionInfo)
	}
	_, err = g.GrowRegion(ctx, "prices", 1<<20)
	refused(err, InvalidArgument, "whole rows")
	prices, err = g.CreateRegion(ctx, NewRegion{Name: "prices", Type: "<f8", Shape: []uint64{100, 3}, OrOpen: true})
	check(err)
	if prices.Shape[0] != 200 {
		t.Errorf("OrOpen returned %+v for a grown array", prices.RegionInfo)
	}
	_, err = g.CreateRegion(ctx, NewRegion{Name: "prices", Type: "<f8", Shape: []uint64{201, 3}, OrOpen: true})
	refused(err, AlreadyExists, "shape [200 3], not type <f8 and shape [201 3]: grow it")
	_, err = g.CreateRegion(ctx, NewRegion{Name: "prices", Type: "<f8", Shape: []uint64{100, 2}, OrOpen: true})
	refused(err, AlreadyExists, "drop it")
	_, err = g.CreateRegion(ctx, NewRegion{Name: "weights", Type: "<f1", Shape: []uint64{4}})
	refused(err, InvalidArgument, `"<f1" is not the type`)
	check(g.DropRegion(ctx, "jobs"))
	left := make([]byte, 100000)
	check(g.Read(ctx, jobs.Address, left))
	if !bytes.Equal(left, make([]byte, 100000)) {
		t.Error("the bytes of a dropped region are not zero")
	}
	original := make([]byte, 4)
	check(g.Read(ctx, 5000, original))
	all, err := g.Regions(ctx)
	check(err)
	if string(original) != "mine" || len(all) != 1 || all[0].Name != "prices" {
		t.Errorf("%q, %+v", original, all)
	}

	var small []Item // unnamed data, which is skipped in one pass
	for at := uint64(8192); at < 1<<20; at += 8192 {
		small = append(small, Write(at, []byte("x")))
	}
	check(g.Multi(ctx, small...))
	reads := func() (sum uint64) {
		for node := range g.nodes {
			status, err := g.Status(ctx, node)
			check(err)
			sum += status.Read.GetCount()
		}
		return sum
	}
	before := reads()
	large, err := g.CreateRegion(ctx, NewRegion{Name: "large", Length: 100000})
	check(err)
	if more := reads() - before; large.Address < 1<<20 || more > 30 {
		t.Errorf("%d reads to find %#x", more, large.Address)
	}
}

// Every operation on a dropped region fails, and does not touch the new owner of its bytes.
func TestDroppedRegions(t *testing.T) {
	s, g := serveWith(t, `{"nodes": 2, "segment_size": "1MiB", "snapd": true}`)
	other, ctx, length := open(t, s.Config), patient(t), uint64(1<<20+8192) // the region spans both nodes
	create := func(g *Grid, name string) *Region {
		t.Helper()
		r, err := g.CreateRegion(ctx, NewRegion{Name: name, Length: length})
		if err == nil {
			err = r.Write(ctx, 0, []byte(name))
		}
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	isDropped := func(r *Region, heir string) {
		t.Helper()
		w := r.Writer(ctx)
		w.Write([]byte("lost"))
		_, atErr := r.Section(ctx).WriteAt([]byte("lost"), 0)
		_, readErr := io.ReadAll(r.Reader(ctx))
		_, addErr := r.FetchAdd(ctx, 1<<20+64, 1)
		_, _, swapErr := r.CompareAndSwap(ctx, 64, 0, 1)
		var watchErr error
		r.Watch(ctx, 0, 8)(func(_ Change, err error) bool {
			watchErr = err
			return err == nil
		})
		for use, err := range map[string]error{"write": r.Write(ctx, length-9, []byte("lost")), "read": r.Read(ctx, 0, make([]byte, 8)), "writer": w.Close(),
			"section": atErr, "reader": readErr, "watch": watchErr, "transaction": r.Transact(ctx, Write(8, []byte("lost")), Add(1<<20+64, 1, nil)),
			"add": addErr, "swap": swapErr, "wait": r.Wait(ctx, 8, []byte("never"))} {
			if !errors.Is(err, NotFound) || !strings.Contains(err.Error(), "was dropped") {
				t.Errorf("%s: %v", use, err)
			}
		}
		var differs *CompareError
		if err := g.Transact(ctx, append(r.Fence(), Write(r.Address, []byte("lost")))...); !errors.As(err, &differs) {
			t.Errorf("transaction: %v", err)
		}
		found, want := make([]byte, length), make([]byte, length)
		copy(want, heir)
		if err := g.Read(ctx, r.Address, found); err != nil || !bytes.Equal(found, want) {
			t.Errorf("%.20q is where region %s was, want %q (%v)", found, r.Name, heir, err)
		}
	}
	prices := create(other, "prices")
	takeSnapshot(t, g)
	if err := other.DropRegion(ctx, "prices"); err != nil {
		t.Fatal(err)
	}
	jobs := create(g, "jobs")
	if err := other.DropRegion(ctx, "jobs"); err != nil {
		t.Fatal(err)
	}
	users := create(other, "users")
	isDropped(jobs, "users")
	for node := range g.nodes { // the region still exists
		s.do(t, "kill", node)
		s.do(t, "start", node)
	}
	if err := g.Transact(ctx, append(users.Fence(), Add(users.Address+64, 0, nil))...); err != nil {
		t.Error(err)
	}
	if err := users.Write(ctx, 0, []byte("users")); err != nil {
		t.Error(err)
	}
	s.do(t, "mcomp", "snapshot", "restore", "newest", "--yes")
	isDropped(users, "prices")
	back := make([]byte, 6)
	if err := prices.Read(ctx, 0, back); err != nil || string(back) != "prices" {
		t.Errorf("%q (%v) in a region that is back", back, err)
	}
	prices.Watch(ctx, 0, 6)(func(change Change, err error) bool {
		switch {
		case err != nil:
			t.Error(err)
		case change.Kind == ChangeBegin:
			err = prices.Write(ctx, 0, []byte("PRICES"))
		case string(change.After) == "PRICES":
			s.do(t, "mcomp", "snapshot", "restore", "newest", "--yes")
		}
		return err == nil && (change.Kind == ChangeBegin || string(change.After) != "prices") // the restore is reported like any other change
	})
}

func TestOffsets(t *testing.T) {
	_, g := serve(t, 2, "1MiB")
	ctx := patient(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	first, err := g.CreateRegion(ctx, NewRegion{Name: "first", Length: 4096})
	check(err)
	jobs, err := g.CreateRegion(ctx, NewRegion{Name: "jobs", Length: 1<<20 + 8192}) // the region spans both nodes
	check(err)
	before, err := jobs.FetchAdd(ctx, 8, 5)
	check(err)
	found, swapped, err := jobs.CompareAndSwap(ctx, 8, 5, 7)
	check(err)
	other, again, err := jobs.CompareAndSwap(ctx, 8, 5, 9)
	check(err)
	if before != 0 || found != 5 || !swapped || other != 7 || again {
		t.Error(before, found, swapped, other, again)
	}
	lock, err := g.Lock(ctx, "jobs.lock", nil)
	check(err)
	text := make([]byte, 5)
	check(jobs.Transact(ctx, append(first.Fence(), lock.Fence(), Compare(8, []byte{7}), Add(8, 1, &before), Write(1<<20, []byte("hello")))...))
	check(jobs.Read(ctx, 1<<20, text))
	if before != 7 || string(text) != "hello" {
		t.Errorf("%d, %q", before, text)
	}
	lock.Release()
	check(g.DropRegion(ctx, "first"))
	var differs *CompareError
	if err = jobs.Transact(ctx, append(first.Fence(), Write(0, text))...); !errors.As(err, &differs) {
		t.Errorf("with the fence of a region that is gone: %v", err)
	}
	end := jobs.Length
	_, addErr := jobs.FetchAdd(ctx, end-7, 1)
	_, _, swapErr := jobs.CompareAndSwap(ctx, end+1, 0, 1)
	for use, err := range map[string]error{"add": addErr, "swap": swapErr, "wait": jobs.Wait(ctx, end-4, text),
		"compare": jobs.Transact(ctx, Compare(end-4, text)), "write": jobs.Transact(ctx, Add(8, 1, nil), Write(math.MaxUint64, text))} {
		if !errors.Is(err, OutOfRange) {
			t.Errorf("%s: %v", use, err)
		}
	}
	if before, err = jobs.FetchAdd(ctx, 8, 0); before != 8 || err != nil {
		t.Errorf("%d, %v", before, err)
	}
	if _, _, err = jobs.CompareAndSwap(ctx, 1<<20-jobs.Address-4, 0, 1); !errors.Is(err, InvalidArgument) {
		t.Errorf("a word on two nodes: %v", err)
	}
}

func TestWaitForBytes(t *testing.T) {
	_, g := serve(t, 2, "1MiB")
	ctx := patient(t)
	jobs, err := g.CreateRegion(ctx, NewRegion{Name: "jobs", Length: 100})
	if err == nil {
		err = jobs.Wait(ctx, 8, make([]byte, 4))
	}
	if err != nil {
		t.Fatal(err)
	}
	short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	if err = jobs.Wait(short, 8, []byte("done")); !errors.Is(err, DeadlineExceeded) || !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
	waiting := make(chan error)
	go func() { waiting <- jobs.Wait(context.Background(), 8, []byte("done")) }()
	if _, err = jobs.FetchAdd(ctx, 8, 1); err == nil {
		err = jobs.Write(ctx, 8, []byte("done"))
	}
	if err != nil {
		t.Fatal(err)
	}
	if err = <-waiting; err != nil {
		t.Error(err)
	}
	go func() { waiting <- jobs.Wait(context.Background(), 8, []byte("never")) }()
	if err = g.DropRegion(ctx, "jobs"); err != nil {
		t.Fatal(err)
	}
	if err = <-waiting; !errors.Is(err, NotFound) {
		t.Error(err)
	}
}

func TestRegionThatIsShorterInTheSnapshot(t *testing.T) {
	s, g := serveWith(t, `{"nodes": 2, "segment_size": "1MiB", "snapd": true}`)
	ctx := patient(t)
	_, err := g.CreateRegion(ctx, NewRegion{Name: "jobs", Length: 4096})
	if err != nil {
		t.Fatal(err)
	}
	takeSnapshot(t, g)
	jobs, err := g.GrowRegion(ctx, "jobs", 8192)
	if err == nil {
		err = jobs.Write(ctx, 4096, []byte("lost"))
	}
	if err != nil {
		t.Fatal(err)
	}
	s.do(t, "mcomp", "snapshot", "restore", "newest", "--yes")
	if _, err = g.CreateRegion(ctx, NewRegion{Name: "users", Length: 4096}); err != nil {
		t.Fatal(err)
	}
	_, addErr := jobs.FetchAdd(ctx, 4096, 1)
	for use, err := range map[string]error{"write": jobs.Write(ctx, 4096, []byte("lost")), "read": jobs.Read(ctx, 8191, make([]byte, 1)), "add": addErr} {
		if !errors.Is(err, OutOfRange) || !strings.Contains(err.Error(), "which has 4096 bytes") {
			t.Errorf("%s: %v", use, err)
		}
	}
	if _, err = jobs.FetchAdd(ctx, 4088, 1); err != nil {
		t.Error(err)
	}
}

func TestRacingCreators(t *testing.T) {
	_, g := serve(t, 1, "1MiB")
	var all sync.WaitGroup
	var mu sync.Mutex
	created := map[uint64]string{}
	for i := range 16 {
		all.Add(1)
		go func(name string) {
			defer all.Done()
			r, err := g.CreateRegion(patient(t), NewRegion{Name: name, Length: 5000, OrOpen: true})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				t.Error(err)
			} else if created[r.Address] != "" && created[r.Address] != name {
				t.Errorf("%s and %s have the same bytes", name, created[r.Address])
			} else {
				created[r.Address] = name
			}
		}(fmt.Sprint("r", i/2))
	}
	all.Wait()
	if len(created) != 8 {
		t.Errorf("%d regions", len(created))
	}
}

// An application's own region may be named like a dictionary. It can still grow onto the next node.
func TestRegionNamedLikeDict(t *testing.T) {
	_, g := serveWith(t, `{"nodes": 2, "segment_size": "16MiB"}`)
	ctx := patient(t)
	own, err := g.createWithAnyName(ctx, NewRegion{Name: "dict/own", Length: 10 << 20})
	if err == nil {
		err = own.Write(ctx, 0, []byte("own"))
	}
	if err == nil {
		_, err = g.GrowRegion(ctx, "dict/own", 20<<20)
	}
	if err == nil {
		err = g.DropRegion(ctx, "dict/own")
	}
	if err == nil {
		_, err = g.createWithAnyName(ctx, NewRegion{Name: "dict/words", Length: 10 << 20})
	}
	if err == nil {
		err = g.Dict("words").Put(ctx, "a", 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err = g.GrowRegion(ctx, "dict/words", 20<<20); !errors.Is(err, ResourceExhausted) {
		t.Error(err)
	}
}

// A transaction is rejected for a stale epoch, and another call on the same Region confirms the new epoch first. The transaction is still retried.
func TestRegionIsConfirmedByAnotherCall(t *testing.T) {
	s, g := serve(t, 1, "1MiB")
	ctx, other := patient(t), open(t, s.Config)
	counter, err := g.CreateRegion(ctx, NewRegion{Name: "counter", Length: 8})
	check(t, err)
	first := true
	g.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		if call.Op != "fetch_add" || !first {
			return next(ctx)
		}
		first = false
		_, err := other.CreateRegion(ctx, NewRegion{Name: "other", Length: 8})
		check(t, err)
		err = next(ctx)
		check(t, counter.Read(ctx, 0, make([]byte, 8)))
		return err
	}})
	for want := range uint64(2) {
		if before, err := counter.FetchAdd(ctx, 0, 1); before != want || err != nil {
			t.Error(before, err)
		}
	}
}
