// SPDX-License-Identifier: Apache-2.0

// See test/clients/scaling.py.
package main

import (
	"context"
	"log"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func get() error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		return err
	}
	defer grid.Close()
	_, err = grid.Dict("spread", mcomp.DictNodes(mcomp.AllNodes)).Get(ctx, "key", new(string))
	return err
}

func main() {
	if err := get(); err != nil {
		log.Fatal(err)
	}
}
