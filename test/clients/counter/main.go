// SPDX-License-Identifier: Apache-2.0

// Increments counters until it is killed, with default options. See test/platform/kubernetes/counters.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func main() {
	ctx := context.Background()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	counters := grid.Dict("counters")
	for {
		for _, key := range os.Args[1:] {
			start := time.Now()
			count, err := counters.Add(ctx, key, 1)
			var result any = count
			if err != nil {
				result = err
			}
			fmt.Println(key, time.Since(start).Milliseconds(), result)
			time.Sleep(20 * time.Millisecond)
		}
	}
}
