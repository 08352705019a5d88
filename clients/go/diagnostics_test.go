// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"errors"
	"reflect"
	"testing"
	"time"
)

// Tests the calls behind mcomp map, stats and doctor.
func TestDiagnostics(t *testing.T) {
	g := open(t, "")
	ctx, k := patient(t), g.config.SegmentSize
	const page = 100
	inspect := func() (first, second MapCell, now time.Time) {
		cells, now, err := g.Map(ctx, k+(page-1)*pageBytes, 3*pageBytes, 2*pageBytes, 0)
		if err != nil || len(cells) != 2 {
			t.Fatal(cells, err)
		}
		return cells[0], cells[1], now
	}
	before, untouched, _ := inspect()
	if err := g.Write(ctx, k+page*pageBytes-1, []byte("on two pages")); err != nil {
		t.Fatal(err)
	}
	first, second, now := inspect()
	if first.Writes != before.Writes+2 || first.PagesWritten != 2 || first.PagesChanged != 2 || first.LastWrite.After(now) || now.Sub(first.LastWrite) > patience {
		t.Errorf("%+v at %v", first, now)
	}
	if second != untouched || second.LastWrite.IsZero() != (second.Writes == 0) {
		t.Errorf("%+v", second)
	}
	for _, c := range []struct {
		address, length, cell uint64
		want                  Status
	}{{1, pageBytes, pageBytes, InvalidArgument}, {0, 2 * k, k, InvalidArgument}, {g.Size(), pageBytes, pageBytes, OutOfRange}} {
		if _, _, err := g.Map(ctx, c.address, c.length, c.cell, 0); !errors.Is(err, c.want) {
			t.Errorf("%v, want %v", err, c.want)
		}
	}

	stats, err := g.Stats(ctx, 1)
	found := false
	for _, one := range stats {
		requests := uint64(0)
		for _, bucket := range one.Latency.Buckets {
			requests += bucket.Count
		}
		found = found || one.Operation == "write" && one.Bytes >= 12 && requests == one.Count && one.Latency.Percentile(50) > 0 && one.Latency.Sum > 0
	}
	if !found {
		t.Errorf("%+v, %v", stats, err)
	}

	diagnosis, err := g.Diagnose(ctx, 1)
	if err != nil || diagnosis.ConfigHash == 0 || diagnosis.FilesMax == 0 || diagnosis.SharedMemoryBytes == 0 || time.Since(diagnosis.Time) > patience ||
		len(diagnosis.Peers) != 2 || diagnosis.Peers[1].Node != 2 || diagnosis.Peers[1].RoundTrip == 0 {
		t.Errorf("%+v, %v", diagnosis, err)
	}
	if _, err = g.Stats(ctx, 3); !errors.Is(err, OutOfRange) {
		t.Error(err)
	}
}

func TestLatency(t *testing.T) {
	early := Latency{30, []LatencyBucket{{10, 2}, {40, 1}}}
	late := Latency{130, []LatencyBucket{{10, 2}, {20, 1}, {40, 2}, {80, 1}}}
	if since := late.Since(early); !reflect.DeepEqual(since, Latency{100, []LatencyBucket{{20, 1}, {40, 1}, {80, 1}}}) {
		t.Error(since)
	}
	if since := early.Since(late); !reflect.DeepEqual(since, early) { // the server has restarted
		t.Error(since)
	}
	sum := late.Add(early)
	if !reflect.DeepEqual(sum, Latency{160, []LatencyBucket{{10, 4}, {20, 1}, {40, 3}, {80, 1}}}) {
		t.Error(sum)
	}
	for percent, want := range map[float64]time.Duration{0: 10, 44: 10, 50: 20, 88: 40, 100: 80} {
		if got := sum.Percentile(percent); got != want {
			t.Errorf("%v %% took %d, want %d", percent, got, want)
		}
	}
	if (Latency{}).Percentile(50) != 0 {
		t.Error("nothing took some time")
	}
}
