// SPDX-License-Identifier: Apache-2.0

// Command secured uses a grid by the connection string in its argument. It prints "all is well", or panics.
package main

import (
	"context"
	"fmt"
	"os"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func must(ok bool, what ...any) {
	if !ok {
		panic(fmt.Sprint(what...))
	}
}

func main() {
	ctx := context.Background()
	grid, err := mcomp.Open(ctx, os.Args[1])
	must(err == nil, err)
	defer grid.Close()
	status, err := grid.Status(ctx, 0)
	must(err == nil && status.Secure, err, status)

	page, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: "page", Length: 4096})
	must(err == nil, err)
	err = page.Write(ctx, 0, []byte("hello"))
	must(err == nil, err)
	before, err := page.FetchAdd(ctx, 8, 5)
	must(err == nil && before == 0, err, before)

	lock, err := grid.Lock(ctx, "page.lock", nil)
	must(err == nil, err)
	defer lock.Release()
	err = page.Transact(ctx, lock.Fence(), mcomp.Compare(8, []byte{5}), mcomp.Write(0, []byte("j")), mcomp.PutEntry(grid.Dict("changes"), "page", 1))
	must(err == nil, err)
	text := make([]byte, 5)
	err = page.Read(ctx, 0, text)
	must(err == nil && string(text) == "jello", err, text)
	fmt.Println("all is well")
}
