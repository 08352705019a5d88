// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
)

// Connect works with one address, with several of which one is dead, and with all.
func TestConnect(t *testing.T) {
	want := open(t, "").Config()
	unreachable, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer unreachable.Close()
	go func() {
		for {
			socket, err := unreachable.Accept()
			if err != nil {
				return
			}
			socket.Close()
		}
	}()
	for _, addresses := range [][]string{want.Nodes[1:2], {unreachable.Addr().String(), want.Nodes[2]}, want.Nodes} {
		g, err := Connect(patient(t), addresses...)
		if err != nil {
			t.Error(addresses, err)
			continue
		}
		got := g.Config()
		if got.SnapshotAddresses = want.SnapshotAddresses; !reflect.DeepEqual(got, want) {
			t.Errorf("%+v, want %+v", got, want)
		}
		if err = g.Write(patient(t), want.SegmentSize-1, []byte("ab")); err != nil {
			t.Error(err)
		}
		g.Close()
	}
	if _, err = Connect(patient(t)); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	if _, err = Connect(patient(t), "mcomp.cfg"); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	other := Config{Grid: "other", Nodes: want.Nodes}
	if _, err = other.Open(patient(t)); !errors.Is(err, FailedPrecondition) && !errors.Is(err, Unauthenticated) {
		t.Error(err)
	}
}

// A connection string can be passed directly or through the environment.
func TestConnectionString(t *testing.T) {
	want := open(t, "").Config()
	text := "mcomp://" + want.Nodes[1] + "/" + want.Grid + "?timeout=5min&connect_timeout=2min&client_name=by%20string"
	g := open(t, text)
	if got := g.Config(); got.Timeout != patience || got.ConnectTimeout != 2*time.Minute || got.Client != "by string" || got.SegmentSize != want.SegmentSize {
		t.Errorf("%+v", got)
	}
	var left time.Duration
	g.AddHook(Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		deadline, _ := ctx.Deadline()
		left = time.Until(deadline)
		return next(ctx)
	}})
	word := make([]byte, 8)
	if err := g.Read(context.Background(), 0, word); err != nil || left <= 0 || left > patience {
		t.Error(err, left)
	}
	if err := g.Transact(context.Background(), Wait(time.Minute), Compare(0, word)); err != nil || left <= time.Minute || left > patience+time.Minute {
		t.Error(err, left)
	}
	lock, err := g.Lock(context.Background(), "connection-string", nil)
	if err != nil || left > 0 {
		t.Fatal(err, left)
	}
	lock.Release()
	t.Setenv("MCOMP_URL", text)
	t.Setenv("MCOMP_CONFIG", "/nowhere/mcomp.cfg")
	open(t, "")
	t.Setenv("MCOMP_URL", "mcomp://ana:secret@127.0.0.1:1")
	if _, err := Open(patient(t), ""); !errors.Is(err, InvalidArgument) || !strings.Contains(err.Error(), "MCOMP_URL: it has a user") ||
		strings.Contains(err.Error(), "secret") {
		t.Error(err)
	}
	_, err = Connect(patient(t), "mcomp://"+want.Nodes[0]+"/other")
	if !errors.Is(err, FailedPrecondition) && !errors.Is(err, Unauthenticated) {
		t.Error(err)
	}
	if want.CA == "" && !strings.Contains(err.Error(), `names grid "other", and the nodes belong to grid "`+want.Grid) {
		t.Error(err)
	}
}

// When a node drops connections, writes are retried if requested, but not if its memory was replaced and that matters.
func TestRetriedWrites(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	answer := func(socket net.Conn, in *bufio.Reader, response *pbResponse) {
		request := new(pbRequest)
		if err := protodelim.UnmarshalFrom(in, request); err != nil {
			t.Error(err)
		}
		if response != nil {
			response.Id, response.Status = request.Id, pbStatus_STATUS_OK
			protodelim.MarshalTo(socket, response)
		}
	}
	go func() {
		for i, segment := range []uint64{1, 1, 2} {
			socket, err := listener.Accept()
			if err != nil {
				t.Error(err)
				return
			}
			in := bufio.NewReader(socket)
			hello := &pbHelloResult{ProtocolVersion: 1, Grid: "fake", SegmentSize: 1 << 20, Nodes: 1, MaxMessage: 1 << 20, SegmentId: segment}
			answer(socket, in, &pbResponse{Result: &pbResponse_Hello{Hello: hello}})
			if i == 1 {
				answer(socket, in, &pbResponse{Result: &pbResponse_Write{Write: &pbWriteResult{}}})
			}
			if i < 2 {
				answer(socket, in, nil)
			}
			socket.Close()
		}
	}()
	config := &Config{Grid: "fake", SegmentSize: 1 << 20, Nodes: []string{listener.Addr().String()}, SameMemory: true, RetryWrites: true,
		ConnectTimeout: patience}
	g, err := config.Open(patient(t))
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	if err = g.Write(patient(t), 0, []byte("a")); err != nil {
		t.Error(err)
	}
	var failure *Error
	if err = g.Write(patient(t), 0, []byte("b")); !errors.As(err, &failure) || failure.Status != FailedPrecondition || failure.Unchanged() {
		t.Error(err)
	}
}

// The handshake carries the program details that "mcomp clients" shows.
func TestProgramInHello(t *testing.T) {
	for _, name := range []string{"", "fill"} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		heard := make(chan *pbHello, 1)
		go func() {
			socket, err := listener.Accept()
			if err != nil {
				t.Error(err)
				close(heard)
				return
			}
			defer socket.Close()
			request := new(pbRequest)
			if err := protodelim.UnmarshalFrom(bufio.NewReader(socket), request); err != nil {
				t.Error(err)
			}
			refusal := &pbResponse{Id: request.Id, Status: pbStatus_STATUS_FAILED_PRECONDITION}
			protodelim.MarshalTo(socket, refusal)
			heard <- request.GetHello()
		}()
		config := &Config{Grid: "fake", SegmentSize: 1 << 20, Nodes: []string{listener.Addr().String()}, Client: name, ConnectTimeout: patience}
		if _, err := config.Open(patient(t)); err == nil {
			t.Error("a node that refuses was taken")
		}
		hello, expected := <-heard, name
		if expected == "" {
			expected = filepath.Base(os.Args[0])
		}
		if hello.GetProgram() != expected || hello.GetLibrary() != library || hello.GetProcessId() != uint64(os.Getpid()) {
			t.Error(hello)
		}
		listener.Close()
	}
}

// The client's version matches the project's, if the source tree is available.
func TestVersion(t *testing.T) {
	text, err := os.ReadFile("../../CMakeLists.txt")
	if err != nil {
		t.Skip(err)
	}
	if _, version, _ := strings.Cut(library, "/"); !bytes.Contains(text, []byte("project(mcomp VERSION "+version+" ")) {
		t.Error(library)
	}
}

// Config.Timeout also applies to the preliminary requests of a call.
func TestRegionTimeout(t *testing.T) {
	s, g := serve(t, 2, "8MiB")
	twoDicts(t, g)
	ctx, config := context.Background(), g.Config()
	config.Timeout = 100 * time.Millisecond
	s.do(t, "kill", 0)
	hasty, err := config.Open(patient(t))
	check(t, err)
	defer hasty.Close()
	region, err := hasty.Region(patient(t), "dict/north")
	check(t, err)
	_, createErr := hasty.CreateRegion(ctx, NewRegion{Name: "data", Length: 8, OnNode: true})
	for i, err := range []error{createErr, region.Read(ctx, 0, make([]byte, 8)), hasty.Dict("north").Put(ctx, "x", 1),
		hasty.Dict("both", DictNodes(2)).Put(ctx, "x", 1)} {
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Error(i, err)
		}
	}
	s.do(t, "start", 0)
}
