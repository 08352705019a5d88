// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

var usersWithNames = map[string]string{
	"shop":   `names = "shop:*"  quota = "12MiB"  max_names = 20`,
	"small":  `names = "small:*"  quota = "3MiB"`,
	"viewer": `read_names = "shop:*"`,
}

// serveUsers starts a secured grid with these user sections, and returns it with an administrator's client.
func serveUsers(t *testing.T, nodes int, users map[string]string) (*servers, *Grid) {
	options, _ := json.Marshal(map[string]any{"nodes": nodes, "segment_size": "32MiB", "users": users})
	return serveWith(t, string(options))
}

// openAs returns a client with a user's certificate.
func (s *servers) openAs(t *testing.T, user string) *Grid {
	var answer struct{ Ok map[string]string }
	if err := s.ask(fmt.Sprintf(`["credentials", %q]`, user), &answer); err != nil || answer.Ok == nil {
		t.Fatal(user, err)
	}
	for name, value := range answer.Ok {
		t.Setenv(name, value)
	}
	return open(t, s.Config)
}

// expectError fails the test unless err has this status and contains the text.
func expectError(t *testing.T, err error, status Status, text string) {
	t.Helper()
	if !errors.Is(err, status) || !strings.Contains(err.Error(), text) {
		t.Fatalf("%v; want %v with %q", err, status, text)
	}
}

func expectOK(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// errorOf discards the result of a call.
func errorOf[Result any](_ Result, err error) error { return err }

func TestRightsByName(t *testing.T) {
	s, admin := serveUsers(t, 2, usersWithNames)
	shop, small, viewer := s.openAs(t, "shop"), s.openAs(t, "small"), s.openAs(t, "viewer")
	ctx := patient(t)

	t.Run("a hidden name is not reported as missing", func(t *testing.T) {
		for range [2]struct{}{} { // first the grid has no directory
			expectError(t, errorOf(shop.Region(ctx, "shop:none")), NotFound, "no region")
			expectError(t, errorOf(shop.Region(ctx, "payroll")), PermissionDenied, "names")
			expectError(t, errorOf(shop.GrowRegion(ctx, "payroll", 8192)), PermissionDenied, "names")
			expectError(t, shop.DropRegion(ctx, "payroll"), PermissionDenied, "names")
			expectError(t, errorOf(shop.Lock(ctx, "payroll", nil)), PermissionDenied, "names")
			if all, err := shop.Regions(ctx); err != nil || len(all) > 0 {
				t.Fatal(all, err)
			}
			expectOK(t, errorOf(admin.CreateRegion(ctx, NewRegion{Name: "payroll", Length: 64, OrOpen: true})))
		}
	})
	t.Run("refused dictionaries", func(t *testing.T) { checkRefusedDictionaries(t, admin, shop, viewer) })
	t.Run("regions", func(t *testing.T) { checkRegionByName(t, shop, viewer) })
	t.Run("structures", func(t *testing.T) { checkStructuresByName(t, shop, viewer) })
	t.Run("a quota error is not retried", func(t *testing.T) {
		expectError(t, errorOf(small.CreateRegion(ctx, NewRegion{Name: "small:big", Length: 4 << 20})), ResourceExhausted, "quota")
		var err error
		for i := 0; err == nil && i < 40; i++ {
			err = small.Dict("small:d").Put(ctx, fmt.Sprint(i), make([]byte, 200000))
		}
		expectError(t, err, ResourceExhausted, "quota")
		expectError(t, errorOf(small.GrowRegion(ctx, "dict/small:d", 4<<20)), ResourceExhausted, "quota")
	})
	t.Run("requests can be repeated", func(t *testing.T) {
		g := s.openAs(t, "shop")
		g.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
			if strings.HasSuffix(call.Op, "_region") {
				expectOK(t, next(ctx))
			}
			return next(ctx)
		}})
		expectOK(t, errorOf(g.CreateRegion(ctx, NewRegion{Name: "shop:twice", Length: 64})))
		expectOK(t, errorOf(g.GrowRegion(ctx, "shop:twice", 128)))
		expectOK(t, g.DropRegion(ctx, "shop:twice"))
	})
	t.Run("a server that lacks a request must be upgraded", func(t *testing.T) {
		admin.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
			if strings.HasSuffix(call.Op, "_region") {
				return failf(Unimplemented, "unknown operation")
			}
			return next(ctx)
		}})
		for _, err := range []error{admin.Dict("new").Put(ctx, "k", 1), errorOf(admin.CreateRegion(ctx, NewRegion{Name: "new", Length: 64})),
			errorOf(admin.GrowRegion(ctx, "payroll", 128)), admin.DropRegion(ctx, "payroll")} {
			expectError(t, err, Unimplemented, "upgrade the servers first")
		}
	})
}

func checkRefusedDictionaries(t *testing.T, admin, shop, viewer *Grid) {
	ctx, value := patient(t), 0
	expectError(t, shop.Dict("shop:wide", DictNodes(2), DictSize(16<<20)).Put(ctx, "k", 1), ResourceExhausted, "quota")
	expectError(t, errorOf(shop.Region(ctx, "dict/shop:wide")), NotFound, "no region")
	expectError(t, errorOf(viewer.Dict("shop:wide").Get(ctx, "k", &value)), PermissionDenied, "must create it first")
	expectError(t, errorOf(viewer.Dict("prices").Get(ctx, "k", &value)), PermissionDenied, "in names (or in read_names")
	expectOK(t, errorOf(admin.CreateRegion(ctx, NewRegion{Name: "filler", Length: 16 << 20, OnNode: true})))
	expectError(t, admin.Dict("wide", DictNodes(2), DictSize(40<<20)).Put(ctx, "k", 1), ResourceExhausted, "is incomplete")
	expectOK(t, admin.DropRegion(ctx, "dict/wide"))
	expectOK(t, admin.DropRegion(ctx, "filler"))
}

func checkRegionByName(t *testing.T, shop, viewer *Grid) {
	ctx, spec, found := patient(t), NewRegion{Name: "shop:prices", Type: "<u8", Shape: []uint64{4}, OrOpen: true}, make([]byte, 1)
	prices, err := shop.CreateRegion(ctx, spec)
	expectOK(t, err)
	expectOK(t, shop.Transact(ctx, append(prices.Fence(), Write(prices.Address, []byte{7}))...))
	seen, err := viewer.CreateRegion(ctx, spec)
	expectOK(t, err)
	if err = seen.Read(ctx, 0, found); err != nil || found[0] != 7 || seen.Name != "shop:prices" {
		t.Fatal(seen.Name, found, err)
	}
	expectError(t, seen.Write(ctx, 0, found), PermissionDenied, "")
	expectError(t, viewer.DropRegion(ctx, "shop:prices"), PermissionDenied, "names")
	expectError(t, errorOf(shop.CreateRegion(ctx, NewRegion{Name: "shop:prices", Length: 1})), AlreadyExists, "shop:prices")
	grown, err := shop.GrowRegion(ctx, "shop:prices", 4096)
	if err != nil || grown.Shape[0] != 512 {
		t.Fatal(grown, err)
	}
	expectOK(t, grown.Write(ctx, 4095, found))
	expectOK(t, shop.DropRegion(ctx, "shop:prices"))
	expectError(t, grown.Write(ctx, 0, found), NotFound, "was dropped")
	expectError(t, seen.Read(ctx, 0, found), NotFound, "was dropped")
}

func checkStructuresByName(t *testing.T, shop, viewer *Grid) {
	ctx, cart, mails, count := patient(t), shop.Dict("shop:cart", DictNodes(2)), shop.Jobs("shop:mails", nil), 0
	lock, err := shop.Lock(ctx, "shop:leader", nil)
	expectOK(t, err)
	defer lock.Release()
	expectOK(t, cart.Put(ctx, "apples", 3))
	if found, err := viewer.Dict("shop:cart").Get(ctx, "apples", &count); err != nil || !found || count != 3 {
		t.Fatal(found, count, err)
	}
	expectError(t, viewer.Dict("shop:cart").Put(ctx, "apples", 4), PermissionDenied, "")
	expectError(t, errorOf(viewer.Lock(ctx, "shop:leader", nil)), PermissionDenied, "")
	expectOK(t, errorOf(shop.Log("shop:events").Append(ctx, "sold")))
	expectOK(t, errorOf(mails.Put(ctx, "ana")))
	for range 10 { // more than a new queue has space for
		expectOK(t, errorOf(mails.Put(ctx, make([]byte, 200000))))
	}
	working, stop := context.WithCancel(ctx)
	defer stop()
	count = 0
	expectOK(t, shop.Worker(mails).Run(working, func(context.Context, *Job) error {
		if count++; count == 11 {
			stop()
		}
		return nil
	}))
	expectOK(t, ctx.Err())
	expectOK(t, shop.DropRegion(ctx, "dict/shop:cart"))
	expectError(t, errorOf(shop.Region(ctx, "dict-1/shop:cart")), NotFound, "no region")
}

func TestRegionIsNotPlacedInAnotherUsersRange(t *testing.T) {
	_, admin := serveUsers(t, 1, map[string]string{"ana": `write = "0..31MiB"`})
	if _, err := admin.CreateRegion(patient(t), NewRegion{Name: "payroll", Length: 2 << 20}); !errors.Is(err, ResourceExhausted) {
		t.Error(err)
	}
}

func TestSuspectFlagIsKept(t *testing.T) {
	data := (&regionEntry{state: regionInUse, Name: "shop:cart", ID: 1, Length: 64, Alignment: 64}).encode()
	data[12] = 4 | 16
	e, valid := (&directory{size: 1 << 20, segment: 1 << 20, slots: 16}).decodeEntry(data)
	if !valid || !e.suspect || string(e.encode()) != string(data) {
		t.Error(e, valid)
	}
}

func TestUnwrittenDictionariesGiveWay(t *testing.T) {
	s, _ := serveUsers(t, 2, map[string]string{"shop": `names = "*"  quota = "all"  max_names = 1`})
	ctx, shop, value := patient(t), s.openAs(t, "shop"), 0
	first, second := shop.Dict("first"), shop.Dict("second")
	for _, dict := range []*Dict{first, second, first, second} {
		expectOK(t, errorOf(dict.Get(ctx, "k", &value)))
	}
	expectOK(t, first.Put(ctx, "k", 1))
	expectError(t, second.Put(ctx, "k", 2), ResourceExhausted, "max_names")
	if _, err := first.Get(ctx, "k", &value); err != nil || value != 1 {
		t.Fatal(value, err)
	}
	if entries, err := shop.Log("late").Read(ctx, 0, 50*time.Millisecond); err != nil || len(entries) > 0 {
		t.Error(entries, err)
	}
	expectError(t, errorOf(shop.Jobs("late", nil).Take(ctx, 50*time.Millisecond)), NotFound, "no job")
}

func TestListingFollowsAStructureThatMoves(t *testing.T) {
	_, g := serveWith(t, `{"nodes": 1, "segment_size": "32MiB"}`)
	ctx, name := patient(t), strings.Repeat("é", 60)
	expectOK(t, errorOf(g.Dict(name).Add(ctx, "k", 1)))
	outdated, err := g.listRegions(ctx)
	expectOK(t, err)
	outdated[0].Address += outdated[0].Length
	if all := g.withFullNames(ctx, outdated); all[0].Name != "dict/"+name {
		t.Fatal(all)
	}
}
