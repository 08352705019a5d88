// SPDX-License-Identifier: Apache-2.0

// Burst runs puts and transactions with one goroutine each. test/bench/bursts describes the input and output.
package main

import (
	"context"
	"fmt"
	"log"
	"strconv"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func runCalls(grid *mcomp.Grid, kind string, count int, a, b *mcomp.Dict) (failures int, first string) {
	results := make(chan error, count)
	call := func(i int) {
		ctx, key := context.Background(), "user"+strconv.Itoa(i)
		if kind == "puts" {
			results <- a.Put(ctx, key, i)
		} else {
			results <- grid.Transact(ctx, mcomp.PutEntry(a, key, i), mcomp.PutEntry(b, key, i))
		}
	}
	for i := range count {
		if kind == "loop" {
			call(i)
		} else {
			go call(i)
		}
	}
	for range count {
		if err := <-results; err != nil {
			if failures++; failures == 1 {
				first = err.Error()
			}
		}
	}
	return failures, first
}

func main() {
	config, err := mcomp.ReadConfig("")
	if err != nil {
		log.Fatal(err)
	}
	config.Timeout = 10 * time.Second
	grid, err := config.Open(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	defer grid.Close()
	for {
		var kind, first, second string
		var count int
		if _, err := fmt.Scan(&kind, &count, &first, &second); err != nil {
			return
		}
		fmt.Println(runCalls(grid, kind, count, grid.Dict(first), grid.Dict(second)))
	}
}
