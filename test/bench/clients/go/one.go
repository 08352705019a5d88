// SPDX-License-Identifier: Apache-2.0

// usage: one mcomp|redis
//
// Measures the cost of client calls. test/bench/client_programs.py describes the input and output.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	mcomp "mcomp.internal/mcomp.git/clients/go"
)

const slots = 1000

var (
	rawValue = bytes.Repeat([]byte("x"), 64)
	isText   = os.Getenv("BENCH_BYTES") == ""
	keys     [100000]string

	// The parameters of the current measurement.
	keyCount, batch int
	entry           any
)

type call func(ctx context.Context, rng *rand.Rand) error
type calls map[string]call

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func key(rng *rand.Rand) string { return keys[rng.Intn(keyCount)] }

func someKeys(rng *rand.Rand) []string { return keys[rng.Intn(keyCount-batch+1):][:batch] }

func lockName(rng *rand.Rand) string { return "lock-" + strconv.Itoa(rng.Intn(keyCount)) }

func twoSlots(rng *rand.Rand) (uint64, uint64) {
	first := rng.Intn(keyCount)
	return uint64(first), uint64((first + 1 + rng.Intn(keyCount-1)) % keyCount)
}

func mcompCalls(ctx context.Context) calls {
	grid := must(mcomp.Open(ctx, ""))
	texts, jobs := grid.Dict("texts"), grid.Jobs("jobs", nil)
	values, numbers := must(grid.Region(ctx, "values")), must(grid.Region(ctx, "numbers"))
	transfer := func(accounts *mcomp.Dict) call {
		return func(ctx context.Context, rng *rand.Rand) error {
			first, other := twoSlots(rng)
			return grid.Transact(ctx, mcomp.AddToEntry(accounts, keys[first], -1, nil), mcomp.AddToEntry(accounts, keys[other], 1, nil))
		}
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
			entries := make(map[string]any, batch)
			for _, key := range someKeys(rng) {
				entries[key] = entry
			}
			return texts.PutMany(ctx, entries)
		},
		"read": func(ctx context.Context, rng *rand.Rand) error {
			return values.Read(ctx, uint64(64*rng.Intn(slots)), make([]byte, 64))
		},
		"write": func(ctx context.Context, rng *rand.Rand) error {
			return values.Write(ctx, uint64(64*rng.Intn(slots)), rawValue)
		},
		"add": func(ctx context.Context, rng *rand.Rand) error {
			_, err := numbers.FetchAdd(ctx, uint64(8*rng.Intn(slots)), 1)
			return err
		},
		"transaction": func(ctx context.Context, rng *rand.Rand) error {
			first, other := twoSlots(rng)
			return numbers.Transact(ctx, mcomp.Add(8*first, ^uint64(0), nil), mcomp.Add(8*other, 1, nil))
		},
		"transfer":     transfer(grid.Dict("accounts")),
		"hot_transfer": transfer(grid.Dict("spread")),
		"lock": func(ctx context.Context, rng *rand.Rand) error {
			must(grid.Lock(ctx, lockName(rng), nil)).Release()
			return nil
		},
		"job": func(ctx context.Context, _ *rand.Rand) error {
			must(jobs.Put(ctx, entry))
			_, err := must(jobs.Take(ctx, time.Minute)).Done(ctx)
			return err
		},
	}
}

type redisServer struct{ *redis.Client }

func openRedis() redisServer {
	options := redis.Options{Addr: "127.0.0.1:" + os.Getenv("REDIS_PORT")}
	if path := os.Getenv("REDIS_SOCKET"); path != "" {
		options = redis.Options{Network: "unix", Addr: path}
	}
	if path := os.Getenv("MCOMP_CERT"); path != "" {
		certificate := must(tls.LoadX509KeyPair(path, os.Getenv("MCOMP_KEY")))
		options.TLSConfig = &tls.Config{Certificates: []tls.Certificate{certificate}, InsecureSkipVerify: true}
	}
	options.ReadTimeout = time.Minute
	return redisServer{redis.NewClient(&options)}
}

// write sends the commands together, followed by WAIT in the production setup.
func (s redisServer) write(ctx context.Context, commands ...[]any) error {
	if s.Options().TLSConfig != nil {
		commands = append(commands, []any{"WAIT", 1, 0})
	}
	if len(commands) == 1 {
		return s.Do(ctx, commands[0]...).Err()
	}
	pipeline := s.Pipeline()
	for _, command := range commands {
		pipeline.Do(ctx, command...)
	}
	_, err := pipeline.Exec(ctx)
	return err
}

func redisCalls(context.Context) calls {
	server, unlock, token := openRedis(), os.Getenv("REDIS_UNLOCK"), os.Getpid()
	name := func(kind string, rng *rand.Rand) string { return kind + strconv.Itoa(rng.Intn(slots)) }
	transfer := func(ctx context.Context, rng *rand.Rand) error {
		first, other := twoSlots(rng)
		return server.write(ctx, []any{"MULTI"}, []any{"INCRBY", "number:" + strconv.FormatUint(first, 10), -1},
			[]any{"INCRBY", "number:" + strconv.FormatUint(other, 10), 1}, []any{"EXEC"})
	}
	return calls{
		"get": func(ctx context.Context, rng *rand.Rand) error { return server.Get(ctx, key(rng)).Err() },
		"put": func(ctx context.Context, rng *rand.Rand) error {
			return server.write(ctx, []any{"SET", key(rng), entry})
		},
		"get_many": func(ctx context.Context, rng *rand.Rand) error { return server.MGet(ctx, someKeys(rng)...).Err() },
		"put_many": func(ctx context.Context, rng *rand.Rand) error {
			command := append(make([]any, 0, 1+2*batch), "MSET")
			for _, key := range someKeys(rng) {
				command = append(command, key, entry)
			}
			return server.write(ctx, command)
		},
		"read": func(ctx context.Context, rng *rand.Rand) error { return server.Get(ctx, name("value:", rng)).Err() },
		"write": func(ctx context.Context, rng *rand.Rand) error {
			return server.write(ctx, []any{"SET", name("value:", rng), rawValue})
		},
		"add": func(ctx context.Context, rng *rand.Rand) error {
			return server.write(ctx, []any{"INCRBY", name("number:", rng), 1})
		},
		"transaction":  transfer,
		"transfer":     transfer,
		"hot_transfer": transfer,
		"lock": func(ctx context.Context, rng *rand.Rand) error {
			name := lockName(rng)
			for server.write(ctx, []any{"SET", name, token, "NX", "PX", 10000}) == redis.Nil {
			}
			return server.EvalSha(ctx, unlock, []string{name}, token).Err()
		},
		"job": func(ctx context.Context, _ *rand.Rand) error {
			for _, command := range [][]any{{"LPUSH", "jobs", entry}, {"LMOVE", "jobs", "taken", "RIGHT", "LEFT"}, {"LREM", "taken", 1, entry}} {
				if err := server.write(ctx, command); err != nil {
					return err
				}
			}
			return nil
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
	known := map[string]func(context.Context) calls{"mcomp": mcompCalls, "redis": redisCalls}[os.Args[1]](ctx)
	for i := range keys {
		keys[i] = fmt.Sprintf("key:%012d", i)
	}
	var generators []*rand.Rand
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var seconds float64
		var kind string
		var inFlight, valueBytes int
		must(fmt.Sscan(input.Text(), &seconds, &kind, &inFlight, &keyCount, &valueBytes, &batch))
		if isText {
			entry = strings.Repeat("x", valueBytes)
		} else {
			entry = bytes.Repeat([]byte("x"), valueBytes)
		}
		for len(generators) < inFlight {
			generators = append(generators, rand.New(rand.NewSource(time.Now().UnixNano())))
		}
		measure(ctx, known[kind], generators[:inFlight], time.Duration(seconds*float64(time.Second)))
	}
}

// measure repeats the call in a goroutine for each generator, and prints the result.
func measure(ctx context.Context, call call, generators []*rand.Rand, duration time.Duration) {
	start, cpuStart := time.Now(), cpuTime()
	var all sync.WaitGroup
	latencies := make([][]time.Duration, len(generators))
	repeat := func(i int) {
		defer all.Done()
		for now := time.Duration(0); now < duration; {
			called := now
			if err := call(ctx, generators[i]); err != nil {
				log.Fatal(err)
			}
			now = time.Since(start)
			latencies[i] = append(latencies[i], now-called)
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
	slices.Sort(samples)
	json.NewEncoder(os.Stdout).Encode(map[string]float64{"p50_ns": float64(samples[len(samples)/2]), "per_second": float64(len(samples)) / elapsed.Seconds(),
		"calls": float64(len(samples)), "processor_ns": float64(used) / float64(len(samples))})
}
