// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"math"
	"time"
)

const cellsMax = 65536 // maximum number of cells in a MapQuery

// ---- write map ----

// A MapCell holds the write statistics of a range of the grid. Like the data, they survive server restarts.
type MapCell struct {
	Writes       uint64    // number of writes, counted once for each 4096-byte page touched
	LastWrite    time.Time // time of the last write by the node's clock, in whole seconds; zero if never written
	PagesWritten uint32    // pages ever written
	PagesChanged uint32    // pages written since the snapshot of sinceRound
}

// Map returns write statistics for a range, with one cell per cellBytes bytes; the last cell may be shorter. address, length and cellBytes must be multiples of
// 4096, and the range must be on one node. sinceRound is the round from a snapshot's header, or 0. now is the node's current time.
func (g *Grid) Map(ctx context.Context, address, length, cellBytes uint64, sinceRound uint32) (cells []MapCell, now time.Time, err error) {
	fail := g.checkMap(address, length, cellBytes)
	if fail != nil {
		return nil, now, fail.of("map", nil, nil)
	}
	count := int((length-1)/cellBytes + 1)
	query := &pbRequest{Op: &pbRequest_Map{Map: &pbMapQuery{Address: address, Length: length, CellBytes: cellBytes, SinceRound: sinceRound}}}
	response, err := g.askNode(ctx, "map", int(address/g.config.SegmentSize), query, func(r *pbResponse) bool {
		m := r.GetMap()
		return len(m.GetWrites()) == count && len(m.LastWriteS) == count && len(m.PagesWritten) == count && len(m.PagesChanged) == count
	})
	if err != nil {
		return nil, now, err
	}
	m := response.GetMap()
	cells = make([]MapCell, count)
	for i := range cells {
		cells[i] = MapCell{Writes: m.Writes[i], PagesWritten: m.PagesWritten[i], PagesChanged: m.PagesChanged[i]}
		if m.LastWriteS[i] != 0 {
			cells[i].LastWrite = time.Unix(int64(m.LastWriteS[i]), 0)
		}
	}
	return cells, time.Unix(int64(m.NowS), 0), nil
}

func (g *Grid) checkMap(address, length, cellBytes uint64) *Error {
	switch {
	case (address|length|cellBytes)%pageBytes != 0 || length == 0 || cellBytes == 0:
		return failf(InvalidArgument, "address, length and size of the cells must be multiples of %d, and the last two greater than 0", pageBytes)
	case !g.holds(address, length):
		return failf(OutOfRange, "%d bytes at %#x do not fit in the grid of %d bytes", length, address, g.addressLimit())
	case length > g.config.SegmentSize-address%g.config.SegmentSize:
		return failf(InvalidArgument, "the range lies on several nodes: ask for the part on each node by itself")
	case (length-1)/cellBytes >= cellsMax:
		return failf(InvalidArgument, "%d cells are too many: the maximum is %d", (length-1)/cellBytes+1, cellsMax)
	}
	return nil
}

// ---- request statistics ----

// OperationStats holds a node's counters for one operation since its server started.
type OperationStats struct {
	Operation string // "read", "write", "add", "cas", "execute" … as in the operation log
	Count     uint64 // requests completed
	Errors    uint64 // requests completed with a status other than OK
	Bytes     uint64 // bytes transferred by successful requests
	Latency   Latency
}

// A Latency is a histogram of request durations on the node, measured from arrival until the response was written to the socket or, if a worker thread built
// it, was ready.
type Latency struct {
	Sum     time.Duration
	Buckets []LatencyBucket // non-empty buckets, in ascending order of Below
}

// A LatencyBucket counts requests that took less than Below, and at least as long as the previous bucket's Below.
type LatencyBucket struct {
	Below time.Duration
	Count uint64
}

// Stats returns a node's statistics for each operation.
func (g *Grid) Stats(ctx context.Context, node int) ([]OperationStats, error) {
	query := &pbRequest{Op: &pbRequest_Stats{Stats: &pbStatsQuery{}}}
	response, err := g.askNode(ctx, "stats", node, query, func(r *pbResponse) bool {
		for _, o := range r.GetStats().GetOperations() {
			if len(o.LatencyCount) != len(o.LatencyBelowNs) {
				return false
			}
		}
		return r.GetStats() != nil
	})
	if err != nil {
		return nil, err
	}
	var all []OperationStats
	for _, o := range response.GetStats().Operations {
		one := OperationStats{Operation: o.Operation, Count: o.Count.GetCount(), Errors: o.Count.GetErrors(), Bytes: o.Count.GetBytes()}
		one.Latency.Sum = time.Duration(o.LatencySumNs)
		for i, count := range o.LatencyCount {
			one.Latency.Buckets = append(one.Latency.Buckets, LatencyBucket{time.Duration(o.LatencyBelowNs[i]), count})
		}
		all = append(all, one)
	}
	return all, nil
}

// Add returns the sum of two histograms, for example to aggregate nodes or operations.
func (l Latency) Add(other Latency) Latency {
	sum, _ := l.combine(other, func(a, b uint64) uint64 { return a + b })
	sum.Sum = l.Sum + other.Sum
	return sum
}

// Since returns the difference from an earlier reading of the same histogram. If the server has restarted in between, it returns l.
func (l Latency) Since(before Latency) Latency {
	rest, fits := l.combine(before, func(a, b uint64) uint64 { return a - b })
	if !fits {
		return l
	}
	rest.Sum = l.Sum - before.Sum
	return rest
}

// combine merges the buckets of two histograms. fits is true if no bucket of other has a higher count than the same bucket of l.
func (l Latency) combine(other Latency, with func(a, b uint64) uint64) (result Latency, fits bool) {
	fits = true
	for a, b := l.Buckets, other.Buckets; len(a) > 0 || len(b) > 0; {
		below, have, more := time.Duration(math.MaxInt64), uint64(0), uint64(0)
		if len(a) > 0 {
			below = a[0].Below
		}
		if len(b) > 0 && b[0].Below < below {
			below = b[0].Below
		}
		if len(a) > 0 && a[0].Below == below {
			have, a = a[0].Count, a[1:]
		}
		if len(b) > 0 && b[0].Below == below {
			more, b = b[0].Count, b[1:]
		}
		fits = fits && more <= have
		if count := with(have, more); count > 0 {
			result.Buckets = append(result.Buckets, LatencyBucket{below, count})
		}
	}
	return result, fits
}

// Percentile returns the given latency percentile, overestimated by at most an eighth, or 0 if the histogram is empty.
func (l Latency) Percentile(percent float64) time.Duration {
	total, seen := uint64(0), uint64(0)
	for _, b := range l.Buckets {
		total += b.Count
	}
	for _, b := range l.Buckets {
		if seen += b.Count; float64(seen) >= float64(total)*(percent/100)*(1-1e-12) {
			return b.Below
		}
	}
	return 0
}

// ---- diagnosis ----

// A Diagnosis is a node's report on its environment and its connectivity to the other nodes.
type Diagnosis struct {
	ConfigHash            uint32 // hash of all settings, equal on identically configured nodes
	Time                  time.Time
	SharedMemoryBytes     uint64 // size of /dev/shm
	SharedMemoryFreeBytes uint64
	HugePages             string // kernel huge page mode for shared memory, such as "never", "advise" or "always"; "" if unknown
	FilesMax              uint64 // the server's limit on open file descriptors
	Peers                 []PeerState
}

// A PeerState is the result of a node's attempt to connect to another node.
type PeerState struct {
	Node      int
	RoundTrip time.Duration // time taken to connect, or 0 if the peer is unreachable
	Problem   string        // why the peer is unreachable
}

// Diagnose asks a node to check itself and connect to all other nodes. It takes a second if one of them is down.
func (g *Grid) Diagnose(ctx context.Context, node int) (*Diagnosis, error) {
	query := &pbRequest{Op: &pbRequest_Diagnose{Diagnose: &pbDiagnose{}}}
	response, err := g.askNode(ctx, "diagnose", node, query, func(r *pbResponse) bool { return r.GetDiagnose() != nil })
	if err != nil {
		return nil, err
	}
	d := response.GetDiagnose()
	diagnosis := &Diagnosis{ConfigHash: d.ConfigHash, Time: time.Unix(0, int64(d.TimeNs)), SharedMemoryBytes: d.SharedMemoryBytes,
		SharedMemoryFreeBytes: d.SharedMemoryFreeBytes, HugePages: d.HugePages, FilesMax: d.FilesMax}
	for _, peer := range d.Peers {
		diagnosis.Peers = append(diagnosis.Peers, PeerState{int(peer.Node), time.Duration(peer.RoundTripNs), peer.Problem})
	}
	return diagnosis, nil
}
