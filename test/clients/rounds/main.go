// SPDX-License-Identifier: Apache-2.0

// Uses a grid during an upgrade. See test/compat/releases/running_programs.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx := context.Background()
	grid, err := mcomp.Open(ctx, os.Args[1])
	check(err)
	defer grid.Close()
	values, queue, events := grid.Dict("values"), grid.Jobs("go", nil), grid.Log("go")
	for {
		var number int
		if _, err := fmt.Scan(&number); err != nil {
			return
		}
		lock, err := grid.Lock(ctx, "turn", nil)
		check(err)
		check(values.Put(ctx, fmt.Sprint("go ", number), number))
		lock.Release()
		_, err = queue.Put(ctx, number)
		check(err)
		_, err = events.Append(ctx, number)
		check(err)
		sum, err := values.Add(ctx, "go", 1)
		check(err)
		fmt.Println(sum)
	}
}
