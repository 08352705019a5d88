// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
)

func TestPartOfKey(t *testing.T) {
	for _, c := range load[struct {
		Name, Dictionary, Region string
		Parts                    int
		Key                      hexBytes
	}](t, "dictionaries.json") {
		var parts []*partRegion
		for number := 0; number < c.Parts; number++ {
			parts = append(parts, newPartRegion(new(regionEntry), uint64(number), equalRange(number, c.Parts)))
		}
		number := int(partSelector{key: string(c.Key)}.find(parts).part.Id)
		if region := partName(dictPrefix+c.Dictionary, number); region != c.Region {
			t.Errorf("%s: %s instead of %s", c.Name, region, c.Region)
		}
		if whole := firstPartName(c.Region); (whole == "") != (number == 0) || (number > 0 && whole != dictPrefix+c.Dictionary) {
			t.Errorf("%s: %s is a part of %q", c.Name, c.Region, whole)
		}
	}
	for _, name := range []string{"dict-0/x", "dict-01/x", "dict-256/x", "dict-1/", "dict-1", "dict-/x", "dict-1x/x", "a/dict-1/x"} {
		if whole := firstPartName(name); whole != "" {
			t.Errorf("%s is a part of %s", name, whole)
		}
	}
}

// regionNodes returns the node of each region whose name has this suffix.
func regionNodes(t *testing.T, g *Grid, end string) map[string]uint64 {
	all, err := g.Regions(patient(t))
	check(t, err)
	nodes := map[string]uint64{}
	for _, one := range all {
		if strings.HasSuffix(one.Name, end) {
			nodes[one.Name] = one.Address / g.config.SegmentSize
		}
	}
	return nodes
}

func TestShardedDict(t *testing.T) {
	s, g := serve(t, 3, "8MiB")
	ctx, one, other := patient(t), g.Dict("one", DictNodes(AllNodes)), open(t, s.Config).Dict("one") // the second client needs no DictNodes option
	const keys = 1000
	for i := range keys {
		check(t, []*Dict{one, other}[i%2].Put(ctx, fmt.Sprint(i), i))
	}
	nodes := regionNodes(t, g, "/one")
	if len(nodes) != 3 || nodes["dict/one"] == nodes["dict-1/one"] || nodes["dict-1/one"] == nodes["dict-2/one"] || nodes["dict-2/one"] == nodes["dict/one"] {
		t.Error(nodes)
	}
	seen := map[string]int{}
	for e, err := range other.All(ctx) {
		check(t, err)
		seen[e.Key]++
	}
	if length, err := one.Len(ctx); len(seen) != keys || length != keys || err != nil {
		t.Error(len(seen), length, err)
	}
	few := 0
	one.All(ctx)(func(DictEntry, error) bool { few++; return few < 5 })
	if few != 5 {
		t.Error(few)
	}
	for i := range keys {
		var value int
		if found, err := one.Pop(ctx, fmt.Sprint(i), &value); !found || value != i || err != nil {
			t.Fatal(i, found, value, err)
		}
	}
	check(t, one.Put(ctx, "x", 1), other.Clear(ctx))
	if length, err := one.Len(ctx); length != 0 || err != nil {
		t.Error(length, err)
	}
}

// A full part grows. A dropped dictionary loses all its parts and can be recreated, possibly on fewer nodes.
func TestShardedDictIsReopened(t *testing.T) {
	s, g := serve(t, 2, "8MiB")
	ctx, one, other := patient(t), g.Dict("one", DictNodes(2), DictSize(2<<20)), open(t, s.Config).Dict("one")
	for i := range 3000 {
		check(t, one.Put(ctx, fmt.Sprint(i), make([]byte, 1000)))
	}
	if found, err := other.Get(ctx, "0", nil); !found || err != nil {
		t.Error(found, err)
	}
	if err := g.DropRegion(ctx, "dict-1/one"); !errors.Is(err, FailedPrecondition) || !strings.Contains(err.Error(), "drop that") {
		t.Error(err)
	}
	for _, parts := range []int{2, 1} {
		check(t, g.DropRegion(ctx, "dict/one"))
		if left := regionNodes(t, g, "/one"); len(left) > 0 {
			t.Error(left)
		}
		check(t, g.Dict("one", DictNodes(parts)).Put(ctx, "ana", 5))
		for _, d := range []*Dict{one, other} {
			if found, err := d.Get(ctx, "ana", nil); !found || err != nil {
				t.Error(parts, found, err)
			}
			if length, err := d.Len(ctx); length != 1 || err != nil {
				t.Error(parts, length, err)
			}
		}
		if nodes := regionNodes(t, g, "/one"); len(nodes) != parts {
			t.Error(nodes)
		}
	}
	for d, text := range map[*Dict]string{g.Dict("two", DictNodes(3)): "the grid has 2", g.Dict(strings.Repeat("x", 56), DictNodes(2)): "55 characters"} {
		if err := d.Put(ctx, "x", 1); !errors.Is(err, InvalidArgument) || !strings.Contains(err.Error(), text) {
			t.Error(err)
		}
	}
}

// A region left over from an earlier dictionary is not mistaken for a part of this one.
func TestPartOfAnotherDict(t *testing.T) {
	s, g := serve(t, 2, "8MiB")
	ctx := patient(t)
	check(t, g.Dict("one", DictNodes(2)).Put(ctx, "x", 1))
	for {
		d, err := g.directory(ctx)
		check(t, err)
		first, fail := d.find("dict/one")
		if fail != nil {
			t.Fatal(fail)
		}
		first.state = regionDropped // drop only the first part, which no real client does
		unchanged := Compare(d.headerAddress(), d.encodeHeader())
		d.generation++
		err = g.Transact(ctx, unchanged, Write(d.headerAddress(), d.encodeHeader()), Write(d.entryAddress(first.slot), first.encode()))
		if failedCompares(err) == nil {
			check(t, err)
			break
		}
	}
	g = open(t, s.Config) // without the cached parts
	err := g.Dict("one", DictNodes(2)).Put(ctx, "x", 1)
	if !errors.Is(err, FailedPrecondition) || !strings.Contains(err.Error(), "dict-1/one is left from an earlier dictionary") {
		t.Error(err)
	}
	check(t, g.DropRegion(ctx, "dict/one"), g.Dict("one", DictNodes(2)).Put(ctx, "x", 1))
}

// A part is recreated after its node loses its memory, including part 0, which stores the part count. The other parts keep their data.
func TestShardedDictLosesPart(t *testing.T) {
	s, g := serve(t, 3, "8MiB")
	ctx := patient(t)
	for _, lost := range []string{"dict/one", "dict-2/one"} {
		one := g.Dict("one", DictNodes(3), DictSize(3<<20))
		for i := range 300 {
			check(t, one.Put(ctx, fmt.Sprint(i), i))
		}
		region, err := g.Region(ctx, lost)
		check(t, err)
		check(t, region.Write(ctx, 0, make([]byte, region.Length)))
		other := open(t, s.Config).Dict("one")
		if length, err := other.Len(ctx); length < 150 || length > 250 || err != nil {
			t.Error(lost, length, err)
		}
		check(t, other.Put(ctx, "0", 0), one.Put(ctx, "0", 0))
		if nodes := regionNodes(t, g, "/one"); len(nodes) != 3 {
			t.Error(nodes)
		}
	}
}

// An application's own regions may be named like dictionary parts.
func TestRegionsNamedLikeParts(t *testing.T) {
	_, g := serve(t, 2, "8MiB")
	ctx := patient(t)
	for _, names := range [][2]string{{"dict/words", "dict-1/words"}, {"dict-1/words", "dict/words"}} {
		for node, name := range names {
			if _, err := g.createWithAnyName(ctx, NewRegion{Name: name, Length: 1000, OnNode: true, Node: node}); err != nil {
				t.Fatal(err)
			}
		}
		check(t, g.DropRegion(ctx, names[0]))
		if left := regionNodes(t, g, "/words"); len(left) != 1 {
			t.Error(names, left)
		}
		check(t, g.DropRegion(ctx, names[1]))
	}
}

// Many clients create a dictionary concurrently, and increment counters while servers are killed. Each call is applied once.
func TestShardedDictAddIsExactlyOnce(t *testing.T) {
	s, g := serve(t, 3, "8MiB")
	const programs, adds, keys = 6, 300, 20
	visits, ctx := g.Dict("visits"), patient(t)
	var counting sync.WaitGroup
	for range programs {
		own := open(t, s.Config).Dict("visits", DictNodes(3))
		counting.Go(func() {
			for i := range adds {
				if _, err := own.Add(ctx, fmt.Sprint(i%keys), 1); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	counted := func(ctx context.Context) (all int) {
		for i := range keys {
			n := 0
			_, err := visits.Get(ctx, fmt.Sprint(i), &n)
			check(t, err)
			all += n
		}
		return all
	}
	until(func() bool { return len(regionNodes(t, g, "/visits")) == 3 || t.Failed() })
	for i := range 6 {
		until(func() bool { return counted(ctx) >= i*programs*adds/12 || t.Failed() })
		s.do(t, "kill", i%3)
		s.do(t, "start", i%3)
	}
	counting.Wait()
	if n := counted(ctx); n != programs*adds {
		t.Errorf("%d were counted, and %d made", n, programs*adds)
	}
}

// A part may grow between the directory lookup and the open request. It must not be mistaken for a part of another dictionary.
func TestDictIsOpenedWhileItGrows(t *testing.T) {
	s, g := serve(t, 2, "32MiB")
	ctx, length := patient(t), uint64(2<<20)
	check(t, g.Dict("one", DictNodes(2), DictSize(2<<20)).Put(ctx, "x", 1))
	for _, name := range []string{"dict/one", "dict-1/one"} {
		other, requested := open(t, s.Config), 0
		region, err := g.Region(ctx, name)
		check(t, err)
		other.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
			if call.Op != "open_part" || call.Node != int(region.Address/g.config.SegmentSize) || requested == 4 {
				return next(ctx)
			}
			if requested++; requested%2 == 1 { // every second request creates the part
				length += 64 << 10
				_, err := g.GrowRegion(ctx, name, length)
				check(t, err)
			}
			return failf(NotFound, "the region is longer").of(call.Op, nil, nil)
		}})
		if entries, err := other.Dict("one").Len(ctx); entries != 1 || requested != 4 || err != nil {
			t.Error(name, entries, requested, err)
		}
	}
}

// A dictionary is not created inside another region that has replaced its own.
func TestDictIsNotCreatedInAnotherRegion(t *testing.T) {
	s, g := serve(t, 1, "8MiB")
	ctx, created := patient(t), NewRegion{Name: "dict/one", Length: 1 << 20, OnNode: true}
	first, err := g.createWithAnyName(ctx, created)
	check(t, err)
	var instead *Region
	other, requested := open(t, s.Config), 0
	other.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		if call.Op == "open_part" {
			requested++
		}
		if call.Op == "open_part" && requested == 2 { // the first request only checked for existence
			created.Name = "data"
			check(t, g.DropRegion(ctx, "dict/one"))
			instead, err = g.createWithAnyName(ctx, created)
			check(t, err)
		}
		return next(ctx)
	}})
	check(t, other.Dict("one").Put(ctx, "x", 1))
	if instead == nil || instead.Address != first.Address {
		t.Fatal(first, instead)
	}
	data := make([]byte, instead.Length)
	check(t, instead.Read(ctx, 0, data))
	if strings.Trim(string(data), "\x00") != "" {
		t.Error("another region was written to")
	}
}

// A dictionary is not confused with another one whose region has replaced its own.
func TestDictIsNotMistakenForAnother(t *testing.T) {
	s, g := serve(t, 1, "8MiB")
	ctx, created := patient(t), NewRegion{Name: "dict/one", Length: 1 << 20, OnNode: true}
	first, err := g.createWithAnyName(ctx, created)
	check(t, err)
	var instead *Region
	other := open(t, s.Config)
	other.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		if call.Op == "open_part" && instead == nil {
			created.Name = "dict/two"
			check(t, g.DropRegion(ctx, "dict/one"))
			instead, err = g.createWithAnyName(ctx, created)
			check(t, err)
			check(t, g.Dict("two").Put(ctx, "y", 2))
		}
		return next(ctx)
	}})
	check(t, other.Dict("one").Put(ctx, "x", 1))
	if instead == nil || instead.Address != first.Address {
		t.Fatal(first, instead)
	}
	if count, err := g.Dict("two").Len(ctx); count != 1 || err != nil {
		t.Errorf("the other dictionary has %d entries (%v)", count, err)
	}
}
