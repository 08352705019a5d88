// SPDX-License-Identifier: Apache-2.0

// Burst puts entries with one goroutine each. test/bench/bursts describes the input and output.
package main

import (
	"context"
	"fmt"
	"log"
	"strconv"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func putAll(dict *mcomp.Dict, count int) (failures int, first string) {
	results := make(chan error, count)
	for i := range count {
		go func() { results <- dict.Put(context.Background(), "user"+strconv.Itoa(i), i) }()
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
		var name string
		var count int
		if _, err := fmt.Scan(&name, &count); err != nil {
			return
		}
		fmt.Println(putAll(grid.Dict(name), count))
	}
}
