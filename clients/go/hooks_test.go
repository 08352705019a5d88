// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
)

// Hooks see every connection and every call, with the context passed by the outer hooks.
func TestHooks(t *testing.T) {
	type key struct{}
	var calls []string
	var connected, lost atomic.Int32
	outer := Hook{
		Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
			return next(context.WithValue(ctx, key{}, "span"))
		},
		Connected: func(node int, address string) {
			if node == 1 && address == shared.address(1) {
				connected.Add(1)
			}
		},
		Disconnected: func(node int, _ string, reason error) {
			if node == 1 && reason != nil {
				lost.Add(1)
			}
		},
	}
	config, err := ReadConfig("")
	if err != nil {
		t.Fatal(err)
	}
	config.Hooks, config.ConnectTimeout = []Hook{outer}, patience // this test counts connections, so none may time out
	g, err := config.Open(patient(t))
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	g.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		err := next(ctx)
		var failure *Error
		errors.As(err, &failure)
		calls = append(calls, fmt.Sprint(ctx.Value(key{}), " ", call.Op, " ", call.Node, call.Ranges, failure == nil || failure.Op == call.Op))
		return err
	}})

	ctx, k, word := patient(t), g.config.SegmentSize, make([]byte, 8)
	for _, err := range []error{g.Write(ctx, k, word), g.Read(ctx, k-4, word), g.Transact(ctx, Add(0, 1, nil), Attempts(9), Compare(64, nil))} {
		if err != nil {
			t.Error(err)
		}
	}
	if _, swapped, err := g.CompareAndSwap(ctx, k, 5, 6); swapped || err != nil {
		t.Error(swapped, err)
	}
	if _, err = g.Status(ctx, 2); err != nil {
		t.Error(err)
	}
	if err = g.Read(ctx, 3*k, word); !errors.Is(err, OutOfRange) {
		t.Error(err)
	}
	if want := []string{
		fmt.Sprintf("span write 1 [{%d 8}] true", k), fmt.Sprintf("span read -1 [{%d 8}] true", k-4), "span transact 0 [{0 8} {64 0}] true",
		fmt.Sprintf("span compare_and_swap 1 [{%d 8} {%d 8}] true", k, k), "span status 2 [] true", fmt.Sprintf("span read -1 [{%d 8}] true", 3*k),
	}; !reflect.DeepEqual(calls, want) {
		t.Errorf("%q, want %q", calls, want)
	}

	refused := errors.New("too many")
	g.AddHook(Hook{Call: func(context.Context, Call, func(context.Context) error) error { return refused }})
	if err = g.Write(ctx, 0, word); err != refused {
		t.Error(err)
	}
	if connected.Load() != 1 || lost.Load() != 0 {
		t.Errorf("%d connections to node 1, %d of them lost", connected.Load(), lost.Load())
	}
	shared.do(t, "kill", 1)
	until(func() bool { return lost.Load() > 0 })
	shared.do(t, "start", 1)
}

func (s *servers) address(node int) string {
	config, _ := ReadConfig(s.Config)
	return config.Nodes[node]
}

func TestLogHook(t *testing.T) {
	g := open(t, "")
	var out bytes.Buffer
	g.AddHook(LogHook(slog.New(slog.NewTextHandler(&out, nil))))
	if err := g.Write(patient(t), 0, []byte{1}); err != nil || out.Len() > 0 {
		t.Errorf("%v: %s", err, &out)
	}
	err := g.Write(patient(t), g.Size(), []byte{1})
	for _, part := range []string{"level=INFO", `msg="mcomp call"`, "op=write", "bytes=1", "duration=", fmt.Sprintf("error=%q", err)} {
		if !strings.Contains(out.String(), part) {
			t.Errorf("%s; want %s", &out, part)
		}
	}
}
