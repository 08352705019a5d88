// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"
)

type cart struct {
	Items []int `json:"cart"`
}

type named string

// check fails the test with the first error.
func check(t testing.TB, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestDictValues(t *testing.T) {
	_, g := serve(t, 2, "8MiB")
	ctx, one := patient(t), g.Dict("one")
	when := time.Date(2026, 12, 23, 0, 0, 0, 0, time.UTC)
	for _, value := range []any{"grün", "", []byte{0, 255}, math.MinInt64, int64(math.MaxInt64), uint8(7), 0, 0.1, float32(0.5), true, cart{[]int{3, 7}},
		map[string]int{"a": 1}, []string{"x"}, named("x"), time.Hour, when, json.RawMessage("[1]"), strings.Repeat("x", 1<<20), make([]byte, 70000)} {
		check(t, one.Put(ctx, "x", value))
		got := reflect.New(reflect.TypeOf(value))
		found, err := one.Get(ctx, "x", got.Interface())
		if err != nil || !found || !reflect.DeepEqual(got.Elem().Interface(), value) {
			t.Errorf("%T %v comes back as %v (%v, %v)", value, value, got.Elem(), found, err)
		}
	}
	for value, natural := range map[any]any{"x": "x", 5: int64(5), 0.5: 0.5, true: true} {
		var got any
		check(t, one.Put(ctx, "x", value))
		if _, err := one.Get(ctx, "x", &got); err != nil || got != natural {
			t.Errorf("%v comes back as %T %v (%v)", value, got, got, err)
		}
	}
	var number int8
	var text string
	var real float64
	check(t, one.Put(ctx, "x", 300))
	if _, err := one.Get(ctx, "x", &number); !errors.Is(err, InvalidArgument) || !strings.Contains(err.Error(), "integer") {
		t.Error(err)
	}
	if _, err := one.Get(ctx, "x", &text); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	if _, err := one.Get(ctx, "x", text); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	if found, err := one.Get(ctx, "x", &real); !found || err != nil || real != 300 {
		t.Error(found, err, real)
	}
	for _, bad := range []any{uint64(math.MaxUint64), strings.Repeat("x", valueBytesMax+1), make(chan int), json.RawMessage("[")} {
		if err := one.Put(ctx, "x", bad); !errors.Is(err, InvalidArgument) {
			t.Errorf("%T: %v", bad, err)
		}
	}
	if err := one.Put(ctx, "", 1); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
}

// An invalid destination is rejected before the key is removed. A type mismatch is reported as a removal.
func TestDictValuesThatDoNotFit(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, one := patient(t), g.Dict("one")
	var failure *Error
	var short float32
	for _, value := range []any{1e300, 1<<24 + 1, "text"} {
		check(t, one.Put(ctx, "x", value))
		if found, err := one.Pop(ctx, "x", short); found || !errors.As(err, &failure) || !failure.Unchanged() {
			t.Error(value, found, err)
		}
		if found, err := one.Pop(ctx, "x", &short); !found || !errors.As(err, &failure) || failure.Unchanged() {
			t.Error(value, short, found, err)
		}
	}
}

func TestDictCalls(t *testing.T) {
	_, g := serve(t, 2, "8MiB")
	ctx, one := patient(t), g.Dict("one")
	_, err := g.createWithAnyName(ctx, NewRegion{Name: "dict/long", Length: 9 << 20})
	check(t, err)
	value := "before"
	if found, err := one.Get(ctx, "ana", &value); found || err != nil || value != "before" {
		t.Error(found, err, value)
	}
	if err := one.Put(ctx, "ana", 1, IfPresent); !errors.Is(err, NotFound) {
		t.Error(err)
	}
	check(t, one.Put(ctx, "ana", "x", IfAbsent))
	if err := one.Put(ctx, "ana", 1, IfAbsent); !errors.Is(err, AlreadyExists) {
		t.Error(err)
	}
	check(t, one.Put(ctx, "ana", "y", IfPresent, Expire(time.Hour)))
	if found, err := one.Renew(ctx, "ana", time.Millisecond, &value); !found || err != nil || value != "y" {
		t.Error(found, err, value)
	}
	until(func() bool { // expiry follows the node's clock
		found, err := one.Get(ctx, "ana", nil)
		check(t, err)
		return !found
	})
	for _, err := range []error{one.Put(ctx, "x", 1, Expire(0)), g.Dict("one", Expire(-1)).Put(ctx, "x", 1)} {
		if !errors.Is(err, InvalidArgument) {
			t.Error(err)
		}
	}
	if sum, err := one.Add(ctx, "n", -5); sum != -5 || err != nil {
		t.Error(sum, err)
	}
	if sum, err := one.Add(ctx, "n", 3); sum != -2 || err != nil {
		t.Error(sum, err)
	}
	if sum, err := one.AddFloat(ctx, "r", 0.5); sum != 0.5 || err != nil {
		t.Error(sum, err)
	}
	if _, err := one.Add(ctx, "r", 1); !errors.Is(err, FailedPrecondition) {
		t.Error(err)
	}
	if _, err := one.Add(ctx, "n", math.MinInt64); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	var n int
	if found, err := one.Pop(ctx, "n", &n); !found || err != nil || n != -2 {
		t.Error(found, err, n)
	}
	if found, err := one.Delete(ctx, "n"); found || err != nil {
		t.Error(found, err)
	}
	if err := g.Dict("small", DictSize(1<<16)).Put(ctx, "x", 1); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	if err := g.Dict("long").Put(ctx, "x", 1); !errors.Is(err, FailedPrecondition) || !strings.Contains(err.Error(), "--node") {
		t.Error(err)
	}
	logins := g.Limiter("logins", 3, time.Hour)
	for i := range 4 {
		if a, err := logins.Allow(ctx, "addr"); err != nil || a.Allowed != (i < 3) || (a.RetryAfter > 0) != (i == 3) || (i < 3 && int(a.Left) != 2-i) {
			t.Error(i, a, err)
		}
	}
	if _, err := g.Cache("one", 0).Get(ctx, "x", nil); !errors.Is(err, FailedPrecondition) || !strings.Contains(err.Error(), "grid.Dict") {
		t.Error(err)
	}
}

// A token bucket returns one call after a third of the period, and a strict limiter only after all of it.
func TestLimiterModes(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx := patient(t)
	for key, options := range map[string][]DictOption{"default": nil, "strict": {StrictLimit}, "bucket": {TokenBucket}} {
		logins := g.Limiter("logins", 3, 100*time.Hour, options...)
		if a, err := logins.AllowN(ctx, key, 3); err != nil || !a.Allowed || a.Left != 0 {
			t.Error(key, a, err)
		}
		for _, call := range []func(context.Context, string) (Allowance, error){logins.Peek, logins.Allow} {
			if a, err := call(ctx, key); err != nil || a.Allowed || (a.RetryAfter < 34*time.Hour) != (key == "bucket") {
				t.Error(key, a, err)
			}
		}
	}
}

func TestDictScan(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, one := patient(t), g.Dict("one")
	for i := range 2000 {
		check(t, one.Put(ctx, fmt.Sprint(i), i))
	}
	seen := map[string]int{}
	for e, err := range one.All(ctx) {
		var value int
		check(t, err, e.Decode(&value))
		if fmt.Sprint(value) != e.Key {
			t.Error(e)
		}
		seen[e.Key]++
	}
	if length, err := one.Len(ctx); len(seen) != 2000 || length != 2000 || err != nil {
		t.Error(len(seen), length, err)
	}
	check(t, one.Clear(ctx))
	if length, err := one.Len(ctx); length != 0 || err != nil {
		t.Error(length, err)
	}
}

// A dictionary is reopened after it was dropped, recreated or grown, and a full one grows.
func TestDictIsReopened(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, one, other := patient(t), g.Dict("one", DictSize(1<<20)), g.Dict("one")
	for i, change := range []func() error{
		func() error { return g.DropRegion(ctx, "dict/one") },
		func() error {
			err := g.DropRegion(ctx, "dict/one")
			other.Get(ctx, "ana", nil)
			return err
		},
		func() error { _, err := g.GrowRegion(ctx, "dict/one", 2<<20); return err },
	} {
		check(t, other.Put(ctx, "ana", 1), one.Put(ctx, "ana", 1), one.Put(ctx, "bo", 0), change())
		if sum, err := one.Add(ctx, "bo", 1); err != nil || sum != 1 {
			t.Error(i, sum, err)
		}
		if found, err := other.Get(ctx, "ana", nil); err != nil || found != (i == 2) {
			t.Error(i, found, err)
		}
	}
	cache := g.Cache("cache", 1<<20)
	for i := range 3000 { // enough to overflow every block, for any hash values
		check(t, cache.Put(ctx, fmt.Sprint(i), make([]byte, 1000)))
	}
	if found, err := cache.Get(ctx, "0", nil); found || err != nil {
		t.Error(found, err)
	}
	check(t, g.DropRegion(ctx, "dict/cache"))
	var err error
	count := 0
	for ; err == nil; count++ {
		err = one.Put(ctx, fmt.Sprint(count), make([]byte, 1000))
	}
	if !errors.Is(err, ResourceExhausted) || !strings.HasPrefix(err.Error(), "mcomp: one is full") || strings.Count(err.Error(), "mcomp: ") != 1 || count < 3000 {
		t.Error(count, err)
	}
}

// If the servers do not migrate, a new dictionary is placed with space to grow.
func TestDictCapacity(t *testing.T) {
	_, g := serveWith(t, `{"nodes": 1, "segment_size": "64MiB", "migration": "off"}`)
	ctx := patient(t)
	for _, name := range []string{"one", "two"} {
		check(t, g.Dict(name).Put(ctx, "x", 1))
	}
	one, err := g.Region(ctx, "dict/one")
	check(t, err)
	if two, err := g.Region(ctx, "dict/two"); err != nil || two.Address < one.Address+4*one.Length {
		t.Error(one, two, err)
	}
}

// Each call is applied once, even if the server is killed during it.
func TestDictAddIsExactlyOnce(t *testing.T) {
	s, g := serve(t, 1, "8MiB")
	visits := g.Dict("visits")
	const goroutines, adds = 8, 500
	var counting sync.WaitGroup
	for range goroutines {
		counting.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			for range adds {
				if _, err := visits.Add(ctx, "n", 1); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	counted := func() (n int) {
		_, err := visits.Get(patient(t), "n", &n)
		check(t, err)
		return n
	}
	for i := 1; i <= 5; i++ {
		until(func() bool { return counted() >= i*goroutines*adds/10 || t.Failed() })
		s.do(t, "kill", 0)
		s.do(t, "start", 0)
	}
	counting.Wait()
	if n := counted(); n != goroutines*adds {
		t.Errorf("%d were counted, and %d made", n, goroutines*adds)
	}
}
