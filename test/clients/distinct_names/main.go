// SPDX-License-Identifier: Apache-2.0

// See test/clients/distinct_names.py.
package main

import (
	"context"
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

func isUnused(ctx context.Context, grid *mcomp.Grid, kind, name string) (_ bool, err error) {
	switch kind {
	case "dict":
		cached, uses := grid.Dict(name).Cached(time.Hour, 0), 0
		if found, err := cached.Get(ctx, "uses", &uses); found || err != nil {
			return false, err
		}
		must(cached.Add(ctx, "uses", 1))
		return must(cached.Get(ctx, "uses", &uses)) && uses == 1, nil
	case "region":
		region, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: name, Length: 8, OrOpen: true})
		return err == nil && must(grid.FetchAdd(ctx, region.Address, 1)) == 0, err
	case "drop":
		err = grid.Dict(name).Drop(ctx)
	case "drop cache":
		err = grid.Cache(name, 0).Drop(ctx)
	case "drop limiter":
		err = grid.Limiter(name, 1, time.Second).Drop(ctx)
	case "jobs":
		_, err = grid.Jobs(name, nil).Put(ctx, 1)
	case "log":
		_, err = grid.Log(name).Append(ctx, 1)
	case "find":
		_, err = grid.FindLock(ctx, name)
	default:
		_, err = grid.Lock(ctx, name, &mcomp.LockOptions{NoWait: true, Lease: 30 * time.Second})
	}
	return true, err
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	config := must(mcomp.ReadConfig(""))
	config.Lazy, config.LenientNames = true, os.Args[1] != "strict"
	grid := must(config.Open(ctx))
	for i := 2; i < len(os.Args); i += 2 {
		switch ok, err := isUnused(ctx, grid, os.Args[i], os.Args[i+1]); {
		case err != nil:
			fmt.Println(err)
		case ok:
			fmt.Println("ok")
		default:
			fmt.Println("shared")
		}
	}
	must(0, grid.Close())
}
