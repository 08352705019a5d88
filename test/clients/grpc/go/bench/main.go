// SPDX-License-Identifier: Apache-2.0

// Command bench is the load generator of test/bench/grpc. It drives mcomp and etcd with the same gRPC library, and prints its result as JSON.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"mcomp.internal/stock/generated/apiv1"
	"mcomp.internal/stock/generated/etcd"
)

const (
	keyCount   = 10000
	valueBytes = 100
	batchKeys  = 100
	chunkBytes = 1 << 20
)

var (
	ctx          = context.Background()
	value        = make([]byte, valueBytes)
	chunk        = make([]byte, chunkBytes)
	keys         = makeKeys()
	errWrongSize = errors.New("a value is missing, or has the wrong size")
)

// An operation makes one call for a key, and returns the number of keys or bytes that it has moved.
type operation func(conn *grpc.ClientConn, key int) (int, error)

var operations = map[string]operation{
	"get": get, "put": put, "batch": batch, "read": read, "write": write, "fetch": fetch, "etcd-get": etcdGet, "etcd-put": etcdPut,
}

func makeKeys() []string {
	keys := make([]string, keyCount)
	for i := range keys {
		keys[i] = fmt.Sprintf("key:%012d", i)
	}
	return keys
}

func checkSize(data []byte, size int, err error) error {
	if err == nil && len(data) != size {
		return errWrongSize
	}
	return err
}

func get(conn *grpc.ClientConn, key int) (int, error) {
	response, err := apiv1.NewGridServiceClient(conn).Get(ctx, &apiv1.GetRequest{Dictionary: "bench", Key: keys[key]})
	return 1, checkSize(response.GetEntry().GetValue().GetData(), valueBytes, err)
}

func put(conn *grpc.ClientConn, key int) (int, error) {
	request := &apiv1.PutRequest{Dictionary: "bench", Key: keys[key], Value: &apiv1.Value{Kind: &apiv1.Value_Data{Data: value}}}
	_, err := apiv1.NewGridServiceClient(conn).Put(ctx, request)
	return 1, err
}

func batch(conn *grpc.ClientConn, key int) (int, error) {
	request := &apiv1.BatchRequest{Operations: make([]*apiv1.Operation, batchKeys)}
	for i := range request.Operations {
		request.Operations[i] = &apiv1.Operation{Kind: &apiv1.Operation_Get{Get: &apiv1.GetRequest{Dictionary: "bench", Key: keys[(key+i)%keyCount]}}}
	}
	response, err := apiv1.NewGridServiceClient(conn).Batch(ctx, request)
	for _, result := range response.GetResults() {
		err = checkSize(result.GetGet().GetEntry().GetValue().GetData(), valueBytes, err)
	}
	return len(response.GetResults()), err
}

// The region "chunks" has 64 chunks.
func read(conn *grpc.ClientConn, key int) (int, error) {
	request := &apiv1.ReadRequest{Base: &apiv1.ReadRequest_Region{Region: "chunks"}, Offset: int64(key % 64 * chunkBytes), Length: chunkBytes}
	response, err := apiv1.NewGridServiceClient(conn).Read(ctx, request)
	return chunkBytes, checkSize(response.GetData(), chunkBytes, err)
}

func write(conn *grpc.ClientConn, key int) (int, error) {
	request := &apiv1.WriteRequest{Base: &apiv1.WriteRequest_Region{Region: "chunks"}, Offset: int64(key % 64 * chunkBytes), Data: chunk}
	_, err := apiv1.NewGridServiceClient(conn).Write(ctx, request)
	return chunkBytes, err
}

func fetch(conn *grpc.ClientConn, _ int) (int, error) {
	stream, err := apiv1.NewGridServiceClient(conn).FetchSnapshot(ctx, &apiv1.FetchSnapshotRequest{})
	total := 0
	for err == nil {
		var response *apiv1.FetchSnapshotResponse
		response, err = stream.Recv()
		total += len(response.GetData())
	}
	if err == io.EOF {
		err = nil
	}
	return total, err
}

func etcdGet(conn *grpc.ClientConn, key int) (int, error) {
	response, err := etcd.NewKVClient(conn).Range(ctx, &etcd.RangeRequest{Key: []byte(keys[key])})
	if err == nil && len(response.Kvs) != 1 {
		err = errWrongSize
	}
	return 1, err
}

func etcdPut(conn *grpc.ClientConn, key int) (int, error) {
	_, err := etcd.NewKVClient(conn).Put(ctx, &etcd.PutRequest{Key: []byte(keys[key]), Value: value})
	return 1, err
}

func mustRun(run operation, conn *grpc.ClientConn, key int) int {
	units, err := run(conn, key)
	if err != nil {
		log.Fatal(err)
	}
	return units
}

// measure keeps `depth` calls in flight on each connection. With a duration of 0, it makes one call for each key instead.
func measure(run operation, conns []*grpc.ClientConn, depth int, duration time.Duration) {
	var callers sync.WaitGroup
	var mutex sync.Mutex
	var latencies []time.Duration
	total, count, start := 0, len(conns)*depth, time.Now()
	for i := range count {
		callers.Add(1)
		go func(first int) {
			defer callers.Done()
			var own []time.Duration
			units := 0
			for key, now := first, time.Now(); now.Sub(start) < duration || (duration == 0 && key < keyCount); key += count {
				units += mustRun(run, conns[first%len(conns)], key%keyCount)
				own, now = append(own, time.Since(now)), time.Now()
			}
			mutex.Lock()
			defer mutex.Unlock()
			latencies, total = append(latencies, own...), total+units
		}(i)
	}
	callers.Wait()
	seconds := time.Since(start).Seconds()
	slices.Sort(latencies)
	fmt.Printf("{\"per_second\": %g, \"p50_us\": %g, \"calls\": %d}\n", float64(total)/seconds, latencies[len(latencies)/2].Seconds()*1e6, len(latencies))
}

func main() {
	connections := flag.Int("connections", 1, "number of connections")
	depth := flag.Int("depth", 1, "calls in flight on each")
	duration := flag.Duration("duration", 0, "how long to run; 0: once for each key")
	flag.Parse()
	run := operations[flag.Arg(1)]
	if run == nil {
		log.Fatal("usage: bench [OPTION]... ADDRESS OPERATION")
	}
	debug.SetGCPercent(1000) // the heap is tiny, so the default would spend much of the shared cores on collections
	rand.New(rand.NewSource(1)).Read(chunk)
	conns := make([]*grpc.ClientConn, *connections)
	for i := range conns {
		conn, err := grpc.NewClient(flag.Arg(0), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			log.Fatal(err)
		}
		conns[i] = conn
		mustRun(run, conn, 0)
	}
	measure(run, conns, *depth, *duration)
}
