// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
)

func TestNewHandleTakesOneRequest(t *testing.T) {
	_, g := serve(t, 1, "16MiB")
	ctx, requests := patient(t), new(atomic.Int32)
	g.AddHook(Hook{Call: func(ctx context.Context, _ Call, next func(context.Context) error) error {
		requests.Add(1)
		return next(ctx)
	}})
	put := func() error { return g.Dict("d").PutMany(ctx, map[string]int{"key": 1}) }
	for _, call := range []func() error{
		put,
		func() error { _, err := g.Jobs("q", nil).Put(ctx, 1); return err },
		func() error { _, err := g.Log("l").Append(ctx, 1); return err },
	} {
		check(t, call())
		requests.Store(0)
		check(t, call())
		expectEqual(t, int(requests.Load()), 1)
	}
	expectEqual(t, errors.Is(g.Cache("d", 0).Clear(ctx), FailedPrecondition), true)
	check(t, g.DropRegion(ctx, "dict/d"), put(), g.DropRegion(ctx, "dict/d"), g.Cache("d", 1<<20).Clear(ctx))
	expectEqual(t, errors.Is(put(), FailedPrecondition), true)
}

func TestSharedLayoutsAreBounded(t *testing.T) {
	g := new(Grid)
	for i := 0; i <= layoutsMax; i++ {
		g.Dict(strconv.Itoa(i)).shareLayout(nil)
	}
	expectEqual(t, len(g.layouts.parts), layoutsMax)
}
