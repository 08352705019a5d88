// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
)

type opaqueCause struct{ Unmarshalled func() } // An opaqueCause is an error that cannot be encoded as JSON.

func (opaqueCause) Error() string { return "the service is stopping" }

// Calls that take a context.
var calls = map[string]func(context.Context, *Grid) error{
	"read":  func(ctx context.Context, g *Grid) error { return g.Read(ctx, 0, make([]byte, 8)) },
	"write": func(ctx context.Context, g *Grid) error { return g.Write(ctx, 0, make([]byte, 8)) },
	"multi": func(ctx context.Context, g *Grid) error {
		return g.Multi(ctx, Read(0, make([]byte, 8)), Write(0, []byte{1}))
	},
	"fetch_add":   func(ctx context.Context, g *Grid) error { _, err := g.FetchAdd(ctx, 0, 1); return err },
	"swap":        func(ctx context.Context, g *Grid) error { _, _, err := g.CompareAndSwap(ctx, 0, 1, 2); return err },
	"transact":    func(ctx context.Context, g *Grid) error { return g.Transact(ctx, Add(0, 1, nil)) },
	"read_atomic": func(ctx context.Context, g *Grid) error { return g.ReadAtomic(ctx, 0, make([]byte, 8)) },
	"write_atomic": func(ctx context.Context, g *Grid) error {
		return g.WriteAtomic(ctx, 0, make([]byte, 8))
	},
	"multi_swap": func(ctx context.Context, g *Grid) error {
		_, err := g.MultiCompareAndSwap(ctx, Swap{0, 1, 2})
		return err
	},
	"status": func(ctx context.Context, g *Grid) error { _, err := g.Status(ctx, 0); return err },
	"section_read": func(ctx context.Context, g *Grid) error {
		_, err := g.Section(ctx, 0, 64).ReadAt(make([]byte, 8), 0)
		return err
	},
	"section_write": func(ctx context.Context, g *Grid) error {
		_, err := g.Section(ctx, 0, 64).WriteAt(make([]byte, 8), 0)
		return err
	},
}

// checkCancelled checks the error of a call that was cancelled with a cause.
func checkCancelled(t *testing.T, err error) {
	t.Helper()
	var failure *Error
	var reason opaqueCause
	var status Status
	if !errors.Is(err, context.Canceled) || !errors.Is(err, Cancelled) || !errors.As(err, &failure) || !errors.As(err, &reason) || !errors.As(err, &status) {
		t.Fatalf("%#v", err)
	}
	if errors.Is(err, context.DeadlineExceeded) || status != Cancelled || !strings.Contains(err.Error(), "cancelled (the service is stopping)") {
		t.Error(err)
	}
	text, wrong := json.Marshal(map[string]any{"error": err})
	var back struct {
		Error struct{ Message, StatusName, Cause string }
	}
	if wrong != nil || json.Unmarshal(text, &back) != nil || back.Error.Message != err.Error() || back.Error.StatusName != "CANCELLED" || back.Error.Cause == "" {
		t.Error(wrong, string(text))
	}
	var log bytes.Buffer
	slog.New(slog.NewJSONHandler(&log, nil)).Error("failed", "err", err)
	var line struct{ Err string }
	if json.Unmarshal(log.Bytes(), &line) != nil || line.Err != err.Error() {
		t.Error(log.String())
	}
}

func TestCancelled(t *testing.T) {
	for name, do := range calls {
		t.Run(name, func(t *testing.T) {
			g, node, receive := dialFake(t)
			ctx, cancel := context.WithCancelCause(patient(t))
			ended := make(chan error)
			go func() { ended <- do(ctx, g) }()
			receive()
			cancel(opaqueCause{})
			checkCancelled(t, <-ended) // cancelled while waiting for a response
			checkCancelled(t, do(ctx, g))
			node.Close()
			until(func() bool { return g.nodes[0].isLost() })
			checkCancelled(t, do(ctx, g)) // cancelled while there is no connection
			ctx, cancel = context.WithCancelCause(patient(t))
			go func() { ended <- do(ctx, g) }()
			until(func() bool { return g.nodes[0].failed() > 1 })
			cancel(opaqueCause{})
			checkCancelled(t, <-ended) // while connecting
		})
	}
}

func (n *node) isLost() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.attempt.over
}

func (n *node) failed() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.failures
}

func TestOpenCancelled(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	config := &Config{Grid: "fake", SegmentSize: 1 << 20, MaxMessage: 1 << 20, Nodes: []string{silent.Addr().String()}}
	ctx, cancel := context.WithCancelCause(context.Background())
	go func() {
		node, err := silent.Accept()
		if err == nil {
			defer node.Close()
		}
		cancel(opaqueCause{})
		silent.Accept() // blocks until the listener is closed
	}()
	_, err = config.Open(ctx)
	checkCancelled(t, err)
	_, err = config.Open(ctx)
	checkCancelled(t, err)
}

func TestDialTimeoutIsNotBlamedOnTLS(t *testing.T) {
	g, _, _ := dialFake(t)
	n := g.nodeAt(0)
	ctx, cancel := context.WithDeadline(context.Background(), longAgo)
	defer cancel()
	_, err := dialName(ctx, n.address(), 0)
	if fail := n.explainEnd(err); fail.Status != Unavailable || !strings.Contains(fail.Text, "timeout") || strings.Contains(fail.Text, "TLS") {
		t.Error(fail)
	}
}

// Errors without a context can also be encoded as JSON, and keep the exact 64-bit address.
func TestErrorAsJSON(t *testing.T) {
	g, _, _ := dialFake(t)
	address := uint64(1<<60 + 1)
	text, err := json.Marshal(g.Write(patient(t), address, []byte{1}))
	if err != nil || !bytes.Contains(text, []byte("0x1000000000000001")) || !bytes.Contains(text, []byte(`"Status":12,"StatusName":"OUT_OF_RANGE","Node":-1`)) {
		t.Error(err, string(text))
	}
	different := &CompareError{Failed: []FailedCompare{{Item: 2, Found: []byte{1}}}}
	text, err = json.Marshal(different)
	if err != nil || !bytes.Contains(text, []byte(`"Failed":[{"Item":2,"Found":"AQ=="}]`)) || !bytes.Contains(text, []byte(different.Error())) {
		t.Error(err, string(text))
	}
}

// A context is cancelled with another call's CompareError, as in an errgroup. That error must not appear as this call's result.
func TestCompareErrorAsCause(t *testing.T) {
	_, g := serve(t, 1, "1MiB")
	region, err := g.CreateRegion(patient(t), NewRegion{Name: "word", Length: 8})
	check(t, err)
	check(t, region.Read(patient(t), 0, make([]byte, 8)))
	ctx, cancel := context.WithCancelCause(patient(t))
	cancel(&CompareError{[]FailedCompare{{Found: []byte("12345678")}}})
	_, _, swapErr := g.CompareAndSwap(ctx, 0, 0, 1)
	_, multiErr := g.MultiCompareAndSwap(ctx, Swap{0, 0, 1})
	_, _, regionErr := region.CompareAndSwap(ctx, 0, 0, 1)
	for i, err := range []error{swapErr, multiErr, regionErr} {
		if !errors.Is(err, context.Canceled) {
			t.Fatal(i, err)
		}
	}
	if err = region.Wait(ctx, 0, []byte{1}); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
