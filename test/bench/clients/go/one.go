// SPDX-License-Identifier: Apache-2.0

// usage: one mcomp|redis KIND CALLS SECONDS
//
// Measures the cost of client calls. test/bench/languages describes each KIND. CALLS is the number kept in flight, each in a goroutine. Prints a JSON object:
// median latency in ns, calls per second, and client CPU time per call in ns. Measures again for each line of standard input.
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	mcomp "mcomp.internal/mcomp.git/clients/go"
)

const (
	entries = 100000
	slots   = 1000
	batch   = 100 // keys in one call of get_many and put_many
)

var entry, value = strings.Repeat("x", 100), bytes.Repeat([]byte("x"), 64)

type calls map[string]func(ctx context.Context, rng *rand.Rand) error

func key(rng *rand.Rand) string { return fmt.Sprintf("key:%012d", rng.Intn(entries)) }

var batchKeys = func() (keys []string) {
	for i := 0; i < 10000; i++ {
		keys = append(keys, fmt.Sprintf("key:%012d", i))
	}
	return keys
}()

func someKeys(rng *rand.Rand) []string { return batchKeys[rng.Intn(len(batchKeys)-batch):][:batch] }

func twoSlots(rng *rand.Rand) (uint64, uint64) {
	first := rng.Intn(slots)
	return uint64(first), uint64((first + 1 + rng.Intn(slots-1)) % slots)
}

func mcompCalls(ctx context.Context) calls {
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	texts := grid.Dict("texts")
	values, err := grid.Region(ctx, "values")
	if err != nil {
		log.Fatal(err)
	}
	numbers, err := grid.Region(ctx, "numbers")
	if err != nil {
		log.Fatal(err)
	}
	return calls{
		"get": func(ctx context.Context, rng *rand.Rand) error {
			var found any
			_, err := texts.Get(ctx, key(rng), &found)
			return err
		},
		"put": func(ctx context.Context, rng *rand.Rand) error { return texts.Put(ctx, key(rng), entry) },
		"get_many": func(ctx context.Context, rng *rand.Rand) error {
			var found map[string]any
			return texts.GetMany(ctx, someKeys(rng), &found)
		},
		"put_many": func(ctx context.Context, rng *rand.Rand) error {
			entries := make(map[string]string, batch)
			for _, key := range someKeys(rng) {
				entries[key] = entry
			}
			return texts.PutMany(ctx, entries)
		},
		"read": func(ctx context.Context, rng *rand.Rand) error {
			return values.Read(ctx, uint64(64*rng.Intn(slots)), make([]byte, 64))
		},
		"write": func(ctx context.Context, rng *rand.Rand) error {
			return values.Write(ctx, uint64(64*rng.Intn(slots)), value)
		},
		"add": func(ctx context.Context, rng *rand.Rand) error {
			_, err := numbers.FetchAdd(ctx, uint64(8*rng.Intn(slots)), 1)
			return err
		},
		"transaction": func(ctx context.Context, rng *rand.Rand) error {
			first, other := twoSlots(rng)
			return numbers.Transact(ctx, mcomp.Add(8*first, ^uint64(0), nil), mcomp.Add(8*other, 1, nil))
		},
	}
}

func redisCalls() calls {
	options := redis.Options{Addr: "127.0.0.1:" + os.Getenv("REDIS_PORT")}
	if path := os.Getenv("REDIS_SOCKET"); path != "" {
		options = redis.Options{Network: "unix", Addr: path}
	}
	server := redis.NewClient(&options)
	name := func(kind string, rng *rand.Rand) string { return kind + strconv.Itoa(rng.Intn(slots)) }
	return calls{
		"get":      func(ctx context.Context, rng *rand.Rand) error { return server.Get(ctx, key(rng)).Err() },
		"put":      func(ctx context.Context, rng *rand.Rand) error { return server.Set(ctx, key(rng), entry, 0).Err() },
		"get_many": func(ctx context.Context, rng *rand.Rand) error { return server.MGet(ctx, someKeys(rng)...).Err() },
		"put_many": func(ctx context.Context, rng *rand.Rand) error {
			pairs := make([]any, 0, 2*batch)
			for _, key := range someKeys(rng) {
				pairs = append(pairs, key, entry)
			}
			return server.MSet(ctx, pairs...).Err()
		},
		"read": func(ctx context.Context, rng *rand.Rand) error { return server.Get(ctx, name("value:", rng)).Err() },
		"write": func(ctx context.Context, rng *rand.Rand) error {
			return server.Set(ctx, name("value:", rng), value, 0).Err()
		},
		"add": func(ctx context.Context, rng *rand.Rand) error {
			return server.IncrBy(ctx, name("number:", rng), 1).Err()
		},
		"transaction": func(ctx context.Context, rng *rand.Rand) error {
			first, other := twoSlots(rng)
			_, err := server.TxPipelined(ctx, func(p redis.Pipeliner) error {
				p.IncrBy(ctx, "number:"+strconv.FormatUint(first, 10), -1)
				p.IncrBy(ctx, "number:"+strconv.FormatUint(other, 10), 1)
				return nil
			})
			return err
		},
	}
}

func cpuTime() time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		log.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

func main() {
	ctx := context.Background()
	known := redisCalls()
	if os.Args[1] == "mcomp" {
		known = mcompCalls(ctx)
	}
	call := known[os.Args[2]]
	concurrency, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	seconds, err := strconv.ParseFloat(os.Args[4], 64)
	if err != nil {
		log.Fatal(err)
	}
	warm := 3000
	if strings.HasSuffix(os.Args[2], "_many") {
		warm = 300
	}
	generators := make([]*rand.Rand, concurrency)
	for i := range generators {
		generators[i] = rand.New(rand.NewSource(int64(i)))
	}
	measure(ctx, call, generators, int64(warm), seconds)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		measure(ctx, call, generators, int64(concurrency), seconds)
	}
}

// measure runs a goroutine for each generator. After warm calls, which are not counted, it measures for the given time and prints the result.
func measure(ctx context.Context, call func(context.Context, *rand.Rand) error, generators []*rand.Rand, warm int64, seconds float64) {
	var number, end atomic.Int64
	var start time.Time
	var cpuStart time.Duration
	var all sync.WaitGroup
	latencies := make([][]time.Duration, len(generators))
	repeat := func(i int) {
		defer all.Done()
		for more := true; more; {
			called := time.Now()
			if err := call(ctx, generators[i]); err != nil {
				log.Fatal(err)
			}
			now := time.Now()
			n := number.Add(1)
			if n > warm {
				latencies[i] = append(latencies[i], now.Sub(called))
			} else if n == warm {
				start, cpuStart = now, cpuTime()
				end.Store(now.Add(time.Duration(seconds * float64(time.Second))).UnixNano())
			}
			more = n <= warm || now.UnixNano() < end.Load() || end.Load() == 0
		}
	}
	all.Add(len(generators))
	for i := range latencies {
		go repeat(i)
	}
	all.Wait()
	elapsed, used := time.Since(start), cpuTime()-cpuStart
	var samples []time.Duration
	for _, batch := range latencies {
		samples = append(samples, batch...)
	}
	sort.Slice(samples, func(i, j int) bool { return samples[i] < samples[j] })
	json.NewEncoder(os.Stdout).Encode(map[string]float64{"p50_ns": float64(samples[len(samples)/2]), "per_second": float64(len(samples)) / elapsed.Seconds(),
		"processor_ns": float64(used) / float64(len(samples))})
}
