// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"testing"
)

// With RetryWrites, an unanswered write is repeated in the new epoch that a restart or a failover starts, unless its region was dropped.
func TestRegionWriteIsRepeatedInANewEpoch(t *testing.T) {
	s, other := serve(t, 1, "1MiB")
	ctx := patient(t)
	config, err := ReadConfig(s.Config)
	check(t, err)
	config.RetryWrites = true
	g, err := config.Open(ctx)
	check(t, err)
	defer g.Close()
	spec := NewRegion{Name: "data", Length: 3}
	region, err := g.CreateRegion(ctx, spec)
	check(t, err)
	check(t, region.Write(ctx, 0, []byte("old")))

	// interrupt replaces the server while it has not read the write. It returns the resulting bytes and the write's error.
	interrupt := func(text string) (string, error) {
		s.stop(t, other, 0)
		c, result := g.nodes[0].attempt.conn, make(chan error)
		lastSent := func() uint64 {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.sent
		}
		before := lastSent()
		go func() { result <- region.Write(ctx, 0, []byte(text)) }()
		until(func() bool { return lastSent() > before })
		s.do(t, "kill", 0)
		s.do(t, "start", 0)
		err, found := <-result, make([]byte, 3)
		check(t, other.Read(ctx, region.Address, found))
		return string(found), err
	}
	if found, err := interrupt("new"); found != "new" || err != nil {
		t.Error(found, err)
	}

	g.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		err := next(ctx)
		if call.Op == "write" && errors.Is(err, Aborted) {
			if err := other.DropRegion(patient(t), spec.Name); err != nil {
				return err
			}
			if _, err := other.CreateRegion(patient(t), spec); err != nil {
				return err
			}
		}
		return err
	}})
	var failure *Error
	found, err := interrupt("bad")
	if found != "\x00\x00\x00" || !errors.As(err, &failure) || failure.Status != NotFound || failure.Unchanged() {
		t.Error(found, err)
	}
}
