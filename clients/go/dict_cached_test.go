// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

const nearTestAge = 10 * time.Second

var nearTestKeys = []string{"a", "b", "c", "d"}

// A nearFixture has one dictionary on two Grids, and a view whose clock only the test advances.
type nearFixture struct {
	own, foreign *Dict
	view         *CachedDict
	now          time.Time
}

type afterResponseKey struct{}

// afterResponse returns a context whose successful calls on keys run the action, and return its error.
func afterResponse(ctx context.Context, action func() error) context.Context {
	return context.WithValue(ctx, afterResponseKey{}, action)
}

func newNearFixture(t *testing.T, s *servers) *nearFixture {
	connect := func() *Dict {
		config, err := ReadConfig(s.Config)
		check(t, err)
		config.RetryWrites = true
		g, err := config.Open(patient(t))
		check(t, err)
		t.Cleanup(func() { g.Close() })
		return g.Dict("near")
	}
	f := &nearFixture{own: connect(), foreign: connect(), now: time.Unix(1e9, 0)}
	check(t, f.own.Clear(patient(t)))
	f.view = f.cached(nearTestAge, 0)
	f.own.grid.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		err := next(ctx)
		if action, has := ctx.Value(afterResponseKey{}).(func() error); has && err == nil && (strings.HasPrefix(call.Op, "dict_") || call.Op == "transact") {
			return action()
		}
		return err
	}})
	return f
}

func (f *nearFixture) cached(maxAge time.Duration, maxBytes uint64) *CachedDict {
	view := f.own.grid.Dict("near").Cached(maxAge, maxBytes)
	view.now = func() time.Time { return f.now }
	return view
}

// wantCached checks the value of key "a". An empty string means that it is missing.
func wantCached(ctx context.Context, t *testing.T, view *CachedDict, want string) {
	t.Helper()
	var text string
	if found, err := view.Get(ctx, "a", &text); err != nil || text != want || found != (want != "") {
		t.Fatalf("got %q, %v; want %q", text, err, want)
	}
}

// writeRandomly returns the keys that it has written.
func (f *nearFixture) writeRandomly(t *testing.T, random *rand.Rand, d *Dict, value string) []string {
	var err, want error
	ctx, key := patient(t), nearTestKeys[random.Intn(len(nearTestKeys))]
	if d == f.own && random.Intn(3) == 0 {
		want = Unavailable
		ctx = afterResponse(ctx, func() error { return failf(Unavailable, "the response was lost") })
	}
	written := []string{key}
	switch random.Intn(13) / 2 {
	case 0:
		err = d.Put(ctx, key, value)
	case 1:
		err = d.PutMany(ctx, map[string]string{key: value})
	case 2:
		err = d.PutMany(ctx, map[string]string{key: fmt.Sprintf("%5000s", value)})
	case 3:
		err = d.grid.Transact(ctx, PutEntry(d, key, value))
	case 4:
		_, err = d.Delete(ctx, key)
	case 5:
		_, err = d.DeleteMany(ctx, written)
	default:
		written, err = nearTestKeys, d.Clear(ctx)
	}
	if !errors.Is(err, want) {
		t.Errorf("write %s: got %v, want %v", value, err, want)
	}
	return written
}

// checkPromise checks the view after each random write. The event replaces two writes, one for each Grid, and returns the keys that it has written.
// MCOMP_TEST_SEED selects other writes.
func (f *nearFixture) checkPromise(t *testing.T, event func(*Dict) []string) {
	seed, _ := strconv.ParseInt(os.Getenv("MCOMP_TEST_SEED"), 10, 64)
	random, outdated := rand.New(rand.NewSource(seed)), 0
	lastCurrent := map[string]map[string]time.Time{} // when each value since the key's last own write was last current
	var current, found map[string]string
	for step := range 150 {
		ctx := patient(t)
		f.now = f.now.Add(time.Duration(random.Intn(3)) * time.Second)
		for _, key := range nearTestKeys {
			if lastCurrent[key] == nil {
				lastCurrent[key] = map[string]time.Time{}
			}
			lastCurrent[key][current[key]] = f.now
		}
		var written []string
		d := []*Dict{f.own, f.foreign}[step%2]
		if step == 50 || step == 101 {
			written = event(d)
		} else {
			concurrently(1+random.Intn(4)/3*2, func(i int) {
				if i == 0 {
					written = f.writeRandomly(t, random, d, strconv.Itoa(step))
				} else if err := f.cached(0, 0).GetMany(ctx, nearTestKeys, new(map[string]string)); err != nil {
					t.Error(err)
				}
			})
		}
		for i := 0; d == f.own && i < len(written); i++ {
			delete(lastCurrent, written[i])
		}
		check(t, f.foreign.GetMany(ctx, nearTestKeys, &current))
		check(t, f.view.GetMany(ctx, nearTestKeys, &found))
		wantCached(ctx, t, f.view, found["a"])
		for _, key := range nearTestKeys {
			if found[key] != current[key] {
				if outdated++; f.now.Sub(lastCurrent[key][found[key]]) >= nearTestAge {
					t.Fatalf("step %d: the value of %q is too old", step, key)
				}
			}
		}
	}
	if outdated == 0 {
		t.Error("no result came from the cache")
	}
}

func TestNearCacheFailover(t *testing.T) {
	s, _ := serveWith(t, `{"nodes": 3, "segment_size": "8MiB", "copies": 2}`)
	f := newNearFixture(t, s)
	region, err := f.own.partRegion(patient(t), partSelector{})
	check(t, err)
	node := region.part.Address / f.own.grid.config.SegmentSize
	f.checkPromise(t, func(d *Dict) []string {
		if d == f.own {
			s.do(t, "lose", node, "SIGKILL")
		} else {
			s.do(t, "return", node)
		}
		return nil
	})
}

func TestNearCache(t *testing.T) {
	s, _ := serveWith(t, `{"nodes": 1, "segment_size": "16MiB", "snapd": true}`)
	for name, test := range map[string]func(*nearFixture, *testing.T){"restore": (*nearFixture).testRestore, "age": (*nearFixture).testAge,
		"invalidation": (*nearFixture).testInvalidation, "memory": (*nearFixture).testMemory} {
		t.Run(name, func(t *testing.T) { test(newNearFixture(t, s), t) })
	}
}

func (f *nearFixture) testRestore(t *testing.T) {
	path := filepath.Join(t.TempDir(), "snapshot")
	check(t, f.own.PutMany(patient(t), map[string]string{"a": "restored", "b": "restored"}))
	check(t, f.own.grid.FetchSnapshot(patient(t), takeSnapshot(t, f.own.grid).Name, path))
	check(t, f.own.Clear(patient(t)))
	snapshot, err := OpenSnapshot(path)
	check(t, err)
	defer snapshot.Close()
	f.checkPromise(t, func(d *Dict) []string {
		_, err := d.grid.RestoreSnapshot(patient(t), snapshot)
		check(t, err)
		return nearTestKeys
	})
}

// Age and expiry count from the request.
func (f *nearFixture) testAge(t *testing.T) {
	ctx := patient(t)
	for limit, view := range map[time.Duration]*CachedDict{nearTestAge: f.view, 10 * time.Hour: f.cached(100*time.Hour, 0)} {
		advance := func() error { f.now = f.now.Add(limit / 2); return nil }
		check(t, f.own.Put(ctx, "a", "old", Expire(10*time.Hour)))
		wantCached(afterResponse(ctx, advance), t, view, "old")
		check(t, f.foreign.Put(ctx, "a", "new"))
		wantCached(ctx, t, view, "old")
		advance()
		wantCached(ctx, t, view, "new")
	}
}

func (f *nearFixture) testInvalidation(t *testing.T) {
	ctx := patient(t)
	for _, change := range []func() error{
		func() error { return f.own.grid.Transact(ctx, DeleteEntry(f.foreign, "a")) },
		func() error { return f.foreign.grid.Transact(ctx, DeleteEntry(f.view.Dict, "a")) },
		func() error { defer f.view.Invalidate("a"); return f.foreign.Clear(ctx) },
		func() error { defer f.view.InvalidateAll(); return f.foreign.Clear(ctx) },
		func() error { return f.own.Drop(ctx) },
	} {
		check(t, f.own.Put(ctx, "a", "overtaken"))
		wantCached(afterResponse(ctx, change), t, f.view, "overtaken")
		wantCached(ctx, t, f.view, "")
	}
	f.own.grid.Close()
	if _, err := f.view.Get(ctx, "a", nil); err == nil {
		t.Error("a closed grid returns results")
	}
}

func (f *nearFixture) testMemory(t *testing.T) {
	ctx := patient(t)
	check(t, f.own.PutMany(ctx, map[string][]byte{"a": make([]byte, 3000), "b": make([]byte, 3000), "huge": make([]byte, 9000)}))
	for _, key := range []string{"a", "b", "huge", "b", "b"} {
		var data []byte
		if _, err := f.cached(time.Second, 5000).Get(ctx, key, &data); err != nil || data[0] != 0 {
			t.Fatalf("%s is not a copy: %v", key, err)
		}
		data[0]++
	}
	if stats := f.view.Stats(); stats != (NearCacheStats{2, 3, 1, 1, stats.Bytes}) || stats.Bytes > 5000 {
		t.Errorf("%+v", stats)
	}
	for i := range nearCachesMax {
		f.own.grid.Dict(strconv.Itoa(i)).Cached(time.Second, 5000)
	}
	if stats := f.view.Stats(); stats.Entries > 0 {
		t.Errorf("the oldest cache was kept: %+v", stats)
	}
}
