// SPDX-License-Identifier: Apache-2.0

// See test/clients/any_name.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	grid := must(mcomp.Open(ctx, ""))
	for _, region := range must(grid.Regions(ctx)) {
		fmt.Println(region.Name)
	}
	for _, name := range os.Args[1:] {
		must(grid.Dict(name).Add(ctx, "uses", 1))
		if lock, err := grid.Lock(ctx, name, &mcomp.LockOptions{Shared: true, NoWait: true}); errors.Is(err, mcomp.DeadlineExceeded) {
			fmt.Println("held")
		} else {
			must(lock, err).Release()
			fmt.Println("free")
		}
	}
	must(0, grid.Close())
}
