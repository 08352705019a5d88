// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

func TestRetriesShareTheTimeout(t *testing.T) {
	g := &Grid{config: Config{Timeout: 20 * time.Millisecond}}
	retry := g.newRetrier("dict_put")
	defer retry.close()
	var err error
	for ctx := context.Background(); err == nil; {
		ctx, err = retry.next(ctx, 0, structureKeptMoving)
	}
	if !errors.Is(err, DeadlineExceeded) || !strings.Contains(err.Error(), structureKeptMoving) {
		t.Error(err)
	}
}

func TestStartDuringAnOutage(t *testing.T) {
	s, _ := serve(t, 1, "8MiB")
	s.do(t, "kill", 0)
	config, err := ReadConfig(s.Config)
	check(t, err)
	config.Lazy = true
	g, err := config.Open(patient(t))
	check(t, err)
	defer g.Close()
	visits := g.Dict("visits")
	short, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	if visits.Put(short, "ana", 1) == nil {
		t.Error("a put has succeeded without a server")
	}
	s.do(t, "start", 0)
	check(t, visits.Put(patient(t), "ana", 1))
}
