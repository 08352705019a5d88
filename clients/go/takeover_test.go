// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"os"
	"slices"
	"sync"
	"testing"
	"time"
)

// TestTakeover increments a counter continuously while the serving processes are killed or stopped. Each increment is applied once.
func TestTakeover(t *testing.T) {
	if os.Getenv("MCOMP_TEST_TAKEOVER") == "0" {
		t.Skip("$MCOMP_TEST_TAKEOVER is 0")
	}
	s, g := serveWith(t, `{"nodes": 3, "segment_size": "1MiB", "copies": 2}`)
	stop := make(chan struct{})
	var done sync.WaitGroup
	var mu sync.Mutex
	created, longest := make([]uint64, 2*len(g.nodes)), time.Duration(0)
	for i := range created {
		done.Go(func() {
			node := i % len(g.nodes)
			word := make([]byte, 8)
			for {
				select {
				case <-stop:
					return
				default:
				}
				begin := time.Now()
				_, err := g.FetchAdd(patient(t), uint64(node)*g.config.SegmentSize, 1)
				if err == nil {
					err = g.Read(patient(t), uint64(node)*g.config.SegmentSize, word)
				}
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				created[i]++
				longest = max(longest, time.Since(begin))
				mu.Unlock()
			}
		})
	}
	for i, signal := range []string{"SIGKILL", "SIGSTOP", "SIGKILL", "SIGSTOP"} {
		s.do(t, "lose", i%len(g.nodes), signal)
		s.do(t, "return", i%len(g.nodes))
		mu.Lock()
		before := slices.Clone(created)
		mu.Unlock()
		until(func() bool {
			mu.Lock()
			defer mu.Unlock()
			for i := range created {
				if created[i] == before[i] && !t.Failed() {
					return false
				}
			}
			return true
		})
		mu.Lock()
		t.Logf("%s: %v for an addition and a read, at most", signal, longest)
		longest = 0
		mu.Unlock()
	}
	close(stop)
	done.Wait()
	for node := range g.nodes {
		count := created[node] + created[node+len(g.nodes)]
		if found, err := g.FetchAdd(patient(t), uint64(node)*g.config.SegmentSize, 0); err != nil || found != count {
			t.Errorf("node %d: %d additions, but the number is %d: %v", node, count, found, err)
		}
	}
}
