// SPDX-License-Identifier: Apache-2.0

// See test/clients/growth.py.
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

const limit = 10000

var (
	ctx        = context.Background()
	name       = os.Args[1]
	input      = bufio.NewScanner(os.Stdin)
	busy, idle = open(), open()
	grid       = busy.grid
	jobs, read = make(chan []int, 1), make(chan []int, 1)
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func assert(holds bool, what ...any) {
	if !holds {
		log.Panic(what...)
	}
}

type handles struct {
	grid    *mcomp.Grid
	entries *mcomp.Dict
	limiter *mcomp.Limiter
	queue   *mcomp.Queue
	log     *mcomp.Log
}

func open() handles {
	g := must(mcomp.Open(ctx, os.Args[2]))
	return handles{g, g.Dict("d"), g.Limiter("d", limit, 1000*time.Hour), g.Jobs(name, &mcomp.JobOptions{Lease: 3 * time.Second}), g.Log("l")}
}

func keyOf(number int) string { return fmt.Sprint(name, "/", number) }

func valueOf(key string) string {
	if strings.HasSuffix(key, "00") {
		return key + strings.Repeat(".", 20000-len(key))
	}
	return key + strings.Repeat(".", 3000-len(key))
}

func checkGet(entries *mcomp.Dict, key string) {
	var value string
	assert(must(entries.Get(ctx, key, &value)) && value == valueOf(key), "wrong value of ", key)
}

// scan returns the keys that fill has written, and checks their values. After each, it calls visit with their number so far.
func scan(entries *mcomp.Dict, visit func(seen int)) map[string]bool {
	keys := map[string]bool{}
	for e, err := range entries.All(ctx) {
		var value string
		if check(err); strings.Contains(e.Key, "/") {
			check(e.Decode(&value))
			assert(!keys[e.Key] && value == valueOf(e.Key), "wrong or repeated: ", e.Key)
			keys[e.Key] = true
			visit(len(keys))
		}
	}
	return keys
}

func touch() any {
	must(idle.entries.Get(ctx, "absent", nil))
	must(idle.queue.Put(ctx, 0))
	assert(must(must(idle.queue.Take(ctx, 0)).Done(ctx)))
	return must(idle.log.State(ctx)).Last
}

func write(number int) {
	entries := busy.entries
	check(entries.Put(ctx, keyOf(number), valueOf(keyOf(number))))
	must(entries.Add(ctx, "count", 1))
	if number%10 == 0 {
		check(grid.Transact(ctx, mcomp.AddToEntry(entries, "left", -1, nil), mcomp.AddToEntry(entries, "right", 1, nil)))
		assert(must(busy.limiter.Allow(ctx, "rate")).Allowed)
		checkGet(entries, keyOf(number))
	}
}

func fill(count int) {
	write(0)
	for written := 1; written < count; {
		before := written
		keys := scan(busy.entries, func(seen int) {
			if seen%2 == 1 && written < count {
				write(written)
				written++
			}
		})
		for number := range before {
			assert(keys[keyOf(number)], "missing: ", keyOf(number))
		}
	}
}

func checkAll() any {
	entries, keys, visited := idle.entries, scan(idle.entries, func(int) {}), 0
	for key := range keys {
		if visited++; visited%20 == 0 {
			checkGet(entries, key)
		}
	}
	count, left, right := must(entries.Add(ctx, "count", 0)), must(entries.Add(ctx, "left", 0)), must(entries.Add(ctx, "right", 0))
	used := limit - must(idle.limiter.Allow(ctx, "rate")).Left
	return []any{len(keys), must(entries.Len(ctx)), count, left, right, used}
}

func overflow() any {
	for number := 0; ; number++ {
		if err := busy.entries.Put(ctx, keyOf(number), valueOf(keyOf(number))); err != nil {
			assert(errors.Is(err, mcomp.ResourceExhausted), err)
			return err.Error()
		}
	}
}

func follow(count int) {
	go func() {
		values := make([]int, count)
		for i := range values {
			job := must(busy.queue.Take(ctx, time.Hour))
			check(job.Decode(&values[i]))
			assert(must(job.Done(ctx)))
		}
		jobs <- values
	}()
	go func() {
		var values []int
		busy.log.Follow(ctx, 0)(func(e *mcomp.LogEntry, err error) bool {
			check(err)
			values = append(values, 0)
			check(e.Decode(&values[len(values)-1]))
			return len(values) < count
		})
		read <- values
	}()
}

func hold() any {
	job := must(busy.queue.Take(ctx, time.Hour))
	fmt.Println("null")
	input.Scan()
	return must(job.Done(ctx))
}

func create(node int) any {
	spec := mcomp.NewRegion{Name: fmt.Sprint(name, "-", node), Type: "<u8", Shape: []uint64{2, 4}, OnNode: true, Node: node, Alignment: 1 << 16}
	region := must(grid.CreateRegion(ctx, spec))
	check(grid.Transact(ctx, append(region.Fence(), mcomp.Write(region.Address, []byte(name)))...))
	region = must(grid.GrowRegion(ctx, spec.Name, 128))
	must(region.FetchAdd(ctx, 120, 7))
	return region.Address
}

func readRegion(regionName string) any {
	region, data, watched := must(idle.grid.Region(ctx, regionName)), make([]byte, 128), uint64(0)
	region.Watch(ctx, 0, region.Length)(func(change mcomp.Change, err error) bool {
		check(err)
		watched = change.Address
		return false
	})
	check(region.Read(ctx, 0, data))
	return []any{string(bytes.TrimRight(data[:16], "\x00")), data[120], region.Shape, watched}
}

func run(command string, words []string) any {
	number := func(i int) int { return must(strconv.Atoi(words[i])) }
	switch command {
	case "touch":
		return touch()
	case "fill":
		fill(number(0))
	case "check":
		return checkAll()
	case "clear":
		check(idle.entries.Clear(ctx))
	case "overflow":
		return overflow()
	case "follow":
		follow(number(0))
	case "followed":
		return []any{<-jobs, <-read}
	case "hold":
		return hold()
	case "refuse":
		_, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: name, Length: 64, OnNode: true, Node: number(0)})
		return fmt.Sprint(err)
	case "create":
		return create(number(0))
	case "read":
		return readRegion(words[0])
	case "nodes":
		check(grid.RefreshNodes(ctx))
		return []any{len(grid.Config().Nodes), grid.Size(), grid.TotalNodes(), grid.TotalSize()}
	case "grow":
		return must(grid.GrowRegion(ctx, words[0], uint64(number(1)))).Address
	case "drop":
		check(grid.DropRegion(ctx, words[0]))
	case "fetch":
		check(grid.FetchSnapshot(ctx, words[0], words[1]))
	case "restore":
		snapshot := must(mcomp.OpenSnapshot(words[0]))
		defer snapshot.Close()
		must(grid.RestoreSnapshot(ctx, snapshot))
	default:
		log.Panic("unknown command ", command)
	}
	return nil
}

func main() {
	defer idle.grid.Close()
	defer grid.Close()
	for input.Scan() {
		words := strings.Fields(input.Text())
		fmt.Println(string(must(json.Marshal(run(words[0], words[1:])))))
	}
}
