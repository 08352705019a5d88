// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
)

// The scenarios in test/clients cover what all languages share. These tests cover Go's types, concurrency and failures.

func numberedEntries(count, valueBytes int) (keys []string, entries map[string]string) {
	entries = map[string]string{}
	for i := range count {
		keys = append(keys, fmt.Sprint("key ", i))
		entries[keys[i]] = fmt.Sprintf("%0*d", valueBytes, i)
	}
	return keys, entries
}

func expectRoundTrip[K ~string, V any](t *testing.T, d *Dict, entries map[K]V) {
	t.Helper()
	keys := []string{"missing"}
	for key := range entries {
		keys = append(keys, string(key))
	}
	got := map[K]V{"stale": *new(V)}
	check(t, d.PutMany(patient(t), entries), d.GetMany(patient(t), keys, &got))
	expectEqual(t, got, entries)
}

func TestBatches(t *testing.T) {
	_, g := serve(t, 2, "16MiB")
	ctx, d := patient(t), g.Dict("d", DictNodes(AllNodes))
	expectRoundTrip(t, d, map[string][]byte{"a": {0, 255}, "\xff": {}, "long": make([]byte, batchValueMax+1), "limit": make([]byte, batchValueMax)})
	g.config.LenientValues = true
	expectRoundTrip(t, d, map[string]string{"a": "grün", "cut": "\xff", strings.Repeat("k", dictKeyMax): ""})
	expectRoundTrip(t, d, map[named]int{"a": 0, "b": -7})
	expectRoundTrip(t, d, map[string]cart{"a": {[]int{3, 7}}, "b": {[]int{1}}, "c": {}})
	expectRoundTrip(t, d, map[string]any{"a": 0.5, "b": "x", "c": nil})
	var texts map[string]string
	g.config.LenientValues = false
	check(t, d.Clear(ctx), d.Put(ctx, "number", 1))
	for i, err := range []error{
		d.GetMany(ctx, []string{"number"}, &texts), d.GetMany(ctx, nil, texts), d.GetMany(ctx, nil, nil), d.GetMany(ctx, nil, new(map[int]int)),
		d.PutMany(ctx, nil), d.PutMany(ctx, []string{"a"}), d.PutMany(ctx, map[string]string{"a": "x", "b": "\xff"}),
		d.PutMany(ctx, map[string]any{"a": "x", "b": "\xff"}),
		d.PutMany(ctx, map[string][]byte{"a": nil, "b": make([]byte, valueBytesMax+1)}), d.PutMany(ctx, map[string]int{"a": 1, "": 2}),
		d.PutMany(ctx, map[string]int{"a": 1}, IfAbsent), d.PutMany(ctx, map[string]int{"a": 1}, KeepExpiry), d.PutMany(ctx, map[string]int{"a": 1}, Expire(0)),
	} {
		if fail := new(Error); !errors.As(err, &fail) || fail.Status != InvalidArgument || !fail.Unchanged() {
			t.Error(i, err)
		}
	}
	if err := d.PutMany(ctx, map[string][]byte{"a": nil, "b": make([]byte, valueBytesMax+1)}); err == nil || !strings.Contains(err.Error(), `key "b"`) {
		t.Error(err)
	}
	if count, err := d.Len(ctx); count != 1 || texts != nil {
		t.Error(count, texts, err)
	}

	var requests atomic.Int32
	g.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		if call.Op == "dict_get_many" {
			requests.Add(1)
		}
		return next(ctx)
	}})
	_, entries := numberedEntries(100, 10)
	expectRoundTrip(t, d, entries)
	expectEqual(t, requests.Load(), int32(2))

	_, entries = numberedEntries(6, 300000)
	var first, second string
	expectRoundTrip(t, d, entries)
	d.Get(ctx, "key 1", &first)
	d.Get(ctx, "key 2", &second) // reuses the receive buffer
	expectEqual(t, first == entries["key 1"] && second == entries["key 2"], true)

	keys, entries := numberedEntries(3*batchKeysMax, 10)
	expectRoundTrip(t, d, entries)
	found, err := d.DeleteMany(ctx, append(keys, keys[0], "missing"))
	check(t, err)
	expectEqual(t, found, len(keys))
}

// Long values share a transaction, which takes effect exactly once. If the part is too full for that, each gets a step.
func TestLongValuesShareTransaction(t *testing.T) {
	g, node, receive := dialFake(t)
	d, ended := g.Dict("d"), make(chan error)
	d.cache.parts = []*partRegion{{part: &pbPart{Length: 1 << 20, Id: 1}}}
	_, entries := numberedEntries(2, batchValueMax+1)
	go func() { ended <- d.PutMany(patient(t), entries) }()
	respond := func(response *pbResponse) *pbRequest {
		request := receive()
		response.Id, response.Status = request.Id, pbStatus_STATUS_OK
		protodelim.MarshalTo(node, response)
		return request
	}
	respond(&pbResponse{Result: &pbResponse_OpenSession{OpenSession: &pbOpenSessionResult{Generation: 1, Lanes: lanesOfSession}}})
	full := &pbTransactionResult{Outcome: pbTransactionResult_OUTCOME_ABORTED, Reason: pbTransactionResult_REASON_COMPARE, Refusal: pbRefusal_REFUSAL_FULL}
	expectEqual(t, len(respond(&pbResponse{Result: &pbResponse_Transaction{Transaction: full}}).GetExecuteSteps().Items.Steps), 2)
	stored, committed := map[string]string{}, &pbTransactionResult{Outcome: pbTransactionResult_OUTCOME_COMMITTED, Steps: []*pbStepResult{{}}}
	for range entries {
		put := respond(&pbResponse{Result: &pbResponse_Transaction{Transaction: committed}}).GetExecuteSteps().Items.Steps[0].GetDictPut()
		stored[string(put.Key)] = string(put.Value.GetText())
	}
	check(t, <-ended)
	expectEqual(t, stored, entries)
}

// The dictionary outgrows its node during a batch. A second handle still has the old parts when it reads, and a third when it clears.
func TestBatchesFollowSplits(t *testing.T) {
	_, g := serveWith(t, `{"nodes": 3, "segment_size": "8MiB"}`)
	ctx, writer, reader, clearer := patient(t), g.Dict("d"), g.Dict("d"), g.Dict("d")
	check(t, reader.Clear(ctx), clearer.Clear(ctx))
	keys, entries := numberedEntries(2800, 3000)
	var got map[string]string
	check(t, writer.PutMany(ctx, entries), reader.GetMany(ctx, keys, &got))
	expectEqual(t, got, entries)
	check(t, clearer.Clear(ctx))
	if count, err := reader.Len(ctx); count != 0 || err != nil || len(reader.cache.parts) < 2 {
		t.Error(count, err, len(reader.cache.parts))
	}
}

// A batch that reaches only one of its nodes reports that it has changed something.
func TestBatchDuringOutage(t *testing.T) {
	s, g := serve(t, 2, "8MiB")
	d := g.Dict("d", DictNodes(AllNodes))
	keys, entries := numberedEntries(50, 10)
	check(t, d.Clear(patient(t)))
	ctx, cancel := context.WithCancel(patient(t))
	g.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		if call.Op == "dict_put_many" && call.Node == 0 {
			defer cancel()
		}
		return next(ctx)
	}})
	s.do(t, "kill", 1)
	if fail := new(Error); !errors.As(d.PutMany(ctx, entries), &fail) || fail.Unchanged() || fail.Node != 1 {
		t.Error(fail)
	}
	var got map[string]string
	read := make(chan error)
	go func() { read <- d.GetMany(patient(t), keys, &got) }()
	s.do(t, "start", 1)
	if check(t, <-read); len(got) == 0 || len(got) == len(keys) {
		t.Error(got)
	}
}

func TestUpdatesOfOneKeyTakeTurns(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, d := patient(t), g.Dict("d")
	const writers = 100
	total := 0
	repeatIfStalled(t, 1000, func(int) error { // an update that takes more than a second loses its turn
		total += writers
		var calls atomic.Int64
		concurrently(writers, func(int) {
			var n int
			if err := d.Update(ctx, "n", &n, func(bool) error { calls.Add(1); n++; return nil }); err != nil {
				t.Error(err)
			}
		})
		var n int
		if _, err := d.Get(ctx, "n", &n); err != nil || n != total {
			t.Fatal(n, calls.Load(), err)
		}
		if calls.Load() != writers {
			return fmt.Errorf("%d updates took %d calls", writers, calls.Load())
		}
		return nil
	})
}

func TestUpdateKeepsUnknownFields(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, d := patient(t), g.Dict("d")
	check(t, d.Put(ctx, "ana", map[string]int{"Age": 30, "Score": 7}))
	var partial struct{ Age int }
	if err := d.Update(ctx, "ana", &partial, func(bool) error { partial.Age++; return nil }); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	var whole struct{ Age, Score int }
	check(t, d.Update(ctx, "ana", &whole, func(bool) error { return nil }))
	if whole.Age != 30 || whole.Score != 7 {
		t.Error(whole)
	}
}

func TestUpdate(t *testing.T) {
	_, g := serve(t, 1, "8MiB")
	ctx, d := patient(t), g.Dict("d", Expire(time.Hour))
	const writers, rounds = 4, 10
	concurrently(writers, func(writer int) {
		for range rounds {
			var counts map[string]int
			err := d.Update(ctx, "counts", &counts, func(found bool) error {
				if !found {
					counts = map[string]int{}
				}
				counts[fmt.Sprint(writer)]++
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		}
	})
	var counts map[string]int
	refusal := errors.New("no")
	expectEqual(t, d.Update(ctx, "counts", &counts, func(bool) error { return refusal }), refusal)
	expectEqual(t, counts, map[string]int{"0": rounds, "1": rounds, "2": rounds, "3": rounds})

	// The entry is removed between the read and the write, and the second attempt must not see the first one's value.
	check(t, d.Update(ctx, "counts", &counts, func(found bool) (err error) {
		if found {
			_, err = d.Delete(ctx, "counts")
		} else if counts != nil {
			t.Error(counts)
		}
		return err
	}))

	var sum big.Int // only its pointer has a marshaler
	double := func(bool) error { sum.Lsh(&sum, 1); return nil }
	expectTTL := func(from, to time.Duration) {
		t.Helper()
		if left, found, err := d.TTL(ctx, "sum"); !found || left < from || left > to {
			t.Error(left, found, err)
		}
	}
	check(t, d.Put(ctx, "sum", big.NewInt(21), Expire(100*time.Hour)), d.Update(ctx, "sum", &sum, double))
	expectTTL(99*time.Hour, 100*time.Hour)
	check(t, d.Update(ctx, "sum", &sum, double, Expire(10*time.Hour)))
	expectTTL(9*time.Hour, 10*time.Hour)
	expectEqual(t, sum.String(), "84")

	entry, _, err := d.Entry(ctx, "sum")
	check(t, err)
	for _, err := range []error{
		d.Put(ctx, "sum", 1, IfVersion(0)), d.Put(ctx, "sum", 1, IfVersion(entry.Version+1), KeepExpiry), d.Put(ctx, "none", 1, IfVersion(entry.Version)),
		g.Transact(ctx, CheckEntry(d, "none", 1)), g.Transact(ctx, DeleteEntryIfVersion(d, "sum", 0)),
	} {
		if !errors.Is(err, ErrVersionMismatch) || !errors.Is(err, Aborted) {
			t.Error(err)
		}
	}
	if err = d.Put(ctx, "sum", 1, IfAbsent); errors.Is(err, ErrVersionMismatch) {
		t.Error(err)
	}
}

func TestOperationsThatTheServerLacks(t *testing.T) {
	_, g := serveWith(t, `{"segment_size": "8MiB", "tls": false, "unknown": ["dict_get_many", "job_wait"]}`)
	ctx := patient(t)
	for _, err := range []error{g.Dict("d").GetMany(ctx, []string{"a"}, new(map[string]any)), g.Worker(g.Jobs("a", nil), g.Jobs("b", nil)).Run(ctx, nil)} {
		if !errors.Is(err, Unimplemented) || !strings.Contains(err.Error(), "upgrade the servers first") {
			t.Error(err)
		}
	}
}

func BenchmarkBatch(b *testing.B) {
	_, g := serve(b, 1, "8MiB")
	ctx, d := context.Background(), g.Dict("d")
	keys, entries := numberedEntries(100, 100)
	b.Run("PutMany", func(b *testing.B) {
		for i := 0; i < b.N; i++ {
			check(b, d.PutMany(ctx, entries))
		}
	})
	b.Run("GetMany", func(b *testing.B) {
		var got map[string]any
		check(b, d.PutMany(ctx, entries))
		for i := 0; i < b.N; i++ {
			check(b, d.GetMany(ctx, keys, &got))
		}
	})
}
