// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
)

// A pairStep is one step of a test case defined in test/clients/pair_host.py.
type pairStep struct {
	Open      bool
	Connect   *int
	Host      []any
	Ok        *float64
	Call      string
	Before    string
	Meanwhile [][]any
	TimeoutMs int `json:"timeout_ms"`
	Error     []string
	Late      []string
	Unknown   bool
	Contains  []string
}

func (s *pairStep) begin(ctx context.Context, g *Grid) chan error {
	done := make(chan error, 1)
	go func() {
		var err error
		switch s.Call {
		case "add":
			var before uint64
			if before, err = g.FetchAdd(ctx, 0, 1); err == nil && strconv.FormatUint(before, 10) != s.Before {
				err = failf(Internal, "the number was %d, not %s", before, s.Before)
			}
		case "read":
			err = g.Read(ctx, 64, make([]byte, 1))
		case "write":
			err = g.Write(ctx, 64, []byte("x"))
		}
		done <- err
	}()
	return done
}

// checkResult reports whether the call had the expected outcome.
func (s *pairStep) checkResult(err error) bool {
	if err == nil || s.Error == nil {
		return err == nil && s.Error == nil
	}
	fail := err.(*Error)
	right := false
	for _, name := range s.Error {
		right = right || pbStatus_name[int32(fail.Status)] == "STATUS_"+name
	}
	for _, word := range s.Contains {
		right = right && strings.Contains(err.Error(), word)
	}
	for _, span := range fail.Spans {
		right = right && (span.Outcome == Maybe) == s.Unknown
	}
	return right
}

// isLate reports whether a stall can explain the call's unexpected outcome.
func (s *pairStep) isLate(err error) bool {
	if err == nil {
		return len(s.Late) > 0 && s.Late[0] == "OK"
	}
	return (&pairStep{Error: s.Late, Unknown: s.Unknown}).checkResult(err)
}

// TestPair tests nodes with two server processes, one of which is serving.
func TestPair(t *testing.T) {
	t.Setenv("MCOMP_CA", "") // this node does not use TLS
	h, err := startHelper("../../test/clients/pair_host.py")
	if err != nil {
		t.Fatal(err)
	}
	defer h.end()
	var told struct {
		Config    string
		Addresses []string
		Cases     []struct {
			Name     string
			MarginMs int `json:"margin_ms"`
			Steps    []pairStep
		}
	}
	if err := h.answers.Decode(&told); err != nil {
		t.Fatal(err)
	}
	host := func(t *testing.T, command ...any) any {
		var answer struct {
			Ok    any
			Error string
		}
		line, _ := json.Marshal(command)
		if err := h.ask(string(line), &answer); err != nil || answer.Error != "" {
			t.Fatal(command, err, answer.Error)
		}
		return answer.Ok
	}
	try := func(t *testing.T, steps []pairStep) (late error) {
		host(t, "reset")
		var g *Grid
		for _, step := range steps {
			switch {
			case step.Open:
				g = open(t, told.Config)
				defer g.Close()
			case step.Connect != nil:
				var err error
				if g, err = Connect(patient(t), told.Addresses[*step.Connect]); err != nil {
					t.Fatal(err)
				}
				defer g.Close()
			case step.Host != nil:
				if found := host(t, step.Host...); step.Ok != nil && found != *step.Ok {
					err := fmt.Errorf("%v: %v, want %v", step.Host, found, *step.Ok)
					if found.(float64) < *step.Ok {
						t.Fatal(err)
					}
					return err
				}
			default:
				ctx := patient(t)
				if step.TimeoutMs > 0 {
					limited, cancel := context.WithTimeout(ctx, time.Duration(step.TimeoutMs)*time.Millisecond)
					defer cancel()
					ctx = limited
				}
				done := step.begin(ctx, g)
				for _, command := range step.Meanwhile {
					host(t, command...)
				}
				if err := <-done; !step.checkResult(err) {
					if !step.isLate(err) {
						t.Fatalf("%+v: %v", step, err)
					}
					return fmt.Errorf("%s: %v", step.Call, err)
				}
			}
		}
		return nil
	}
	for _, c := range told.Cases {
		t.Run(c.Name, func(t *testing.T) {
			repeatIfStalled(t, c.MarginMs, func(int) error { return try(t, c.Steps) })
		})
	}
}
