// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"errors"
	"testing"
)

func TestProtectedStructures(t *testing.T) {
	s, g := serve(t, 1, "16MiB")
	ctx := patient(t)
	check(t, g.Dict("d").Put(ctx, "a", 1))
	err := g.Write(ctx, 0, []byte("hello"))
	if fail := new(Error); !errors.As(err, &fail) || fail.Status != FailedPrecondition || !fail.Unchanged() {
		t.Errorf("a write into a dictionary returned %v", err)
	}
	config, err := ReadConfig(s.Config)
	check(t, err)
	config.UnprotectStructures = true
	unprotected, err := config.Open(ctx)
	check(t, err)
	defer unprotected.Close()
	check(t, unprotected.Write(ctx, 0, []byte("hello")))
}
