// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

const patience = 5 * time.Minute // a machine may stand still for long

// patient is a context for calls that must succeed, however slow the machine is.
func patient(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	return ctx
}

// A helper is a Python program of the test suite that reads lines, and answers each with JSON.
type helper struct {
	process *exec.Cmd
	input   io.WriteCloser
	answers *json.Decoder
}

func startHelper(arguments ...string) (*helper, error) {
	python := os.Getenv("MCOMP_PYTHON")
	if python == "" {
		python = "python3"
	}
	h := &helper{process: exec.Command(python, arguments...)}
	h.process.Stderr = os.Stderr
	h.input, _ = h.process.StdinPipe()
	output, _ := h.process.StdoutPipe()
	h.answers = json.NewDecoder(output)
	return h, h.process.Start()
}

func (h *helper) ask(line string, answer any) error {
	fmt.Fprintln(h.input, line)
	return h.answers.Decode(answer)
}

func (h *helper) end() error {
	h.input.Close()
	return h.process.Wait()
}

// Servers are a grid of real processes: test/clients/grid_host.py.
type servers struct {
	*helper
	Config      string
	Directory   string
	Environment map[string]string
}

func startServers(nodes int, segmentSize string, snapshots bool) (*servers, error) {
	return startServersWith(fmt.Sprintf(`{"nodes": %d, "segment_size": %q, "snapd": %v}`, nodes, segmentSize, snapshots))
}

// startServersWith takes the options of grid_host.py.
func startServersWith(options string) (*servers, error) {
	h, err := startHelper("../../test/clients/grid_host.py", options)
	if err != nil {
		return nil, err
	}
	s := &servers{helper: h}
	if err = h.answers.Decode(s); err != nil {
		return nil, fmt.Errorf("no grid: %w", h.end())
	}
	return s, nil
}

// do is one of the commands that grid_host.py tells of.
func (s *servers) do(t testing.TB, command ...any) {
	var answer struct{ Error string }
	line, _ := json.Marshal(command)
	if err := s.ask(string(line), &answer); err != nil || answer.Error != "" {
		t.Fatal(command, err, answer.Error)
	}
}

// stop makes a server stand still: all of its threads.
func (s *servers) stop(t testing.TB, g *Grid, node int) {
	status, err := g.Status(patient(t), node)
	if err != nil {
		t.Fatal(err)
	}
	s.do(t, "signal", node, "SIGSTOP")
	until(func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", status.ProcessId))
		for _, thread := range threads {
			if text, err := os.ReadFile(thread); err == nil && !bytes.Contains(text, []byte(") T ")) {
				return false
			}
		}
		return true
	})
}

func until(condition func() bool) {
	for !condition() {
		time.Sleep(time.Millisecond)
	}
}

// serve starts a grid for one test, and a client of it.
func serve(t testing.TB, nodes int, segmentSize string) (*servers, *Grid) {
	return serveWith(t, fmt.Sprintf(`{"nodes": %d, "segment_size": %q}`, nodes, segmentSize))
}

func serveWith(t testing.TB, options string) (*servers, *Grid) {
	s, err := startServersWith(options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.end(); err != nil {
			t.Error(err)
		}
	})
	for name, value := range s.Environment {
		t.Setenv(name, value)
	}
	return s, open(t, s.Config)
}

func open(t testing.TB, config string) *Grid {
	g, err := Open(patient(t), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { g.Close() })
	return g
}

// openUnprotected returns a client of the shared grid that may overwrite all of its bytes.
func openUnprotected(t testing.TB) *Grid {
	config, err := ReadConfig(shared.Config)
	check(t, err)
	config.UnprotectStructures = true
	g, err := config.Open(patient(t))
	check(t, err)
	t.Cleanup(func() { g.Close() })
	return g
}

// shared is the grid that Open(ctx, "") is a client of.
var shared *servers

// The examples have a grid of their own.
func TestMain(m *testing.M) {
	jobGracePeriod = patience
	if os.Getenv("MCOMP_TEST_TRANSFERS")+os.Getenv("MCOMP_TEST_HOLDER") != "" {
		os.Exit(m.Run())
	}
	s, err := startServers(3, "2MiB", true)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	shared = s
	os.Setenv("MCOMP_CONFIG", s.Config)
	for name, value := range s.Environment {
		os.Setenv(name, value)
	}
	status := m.Run()
	if err = s.end(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}
