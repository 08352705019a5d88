// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"testing"

	"google.golang.org/protobuf/encoding/protodelim"
)

// dialFake opens a grid of one node, which the test plays.
func dialFake(t *testing.T) (g *Grid, node net.Conn, receive func() *pbRequest) {
	return dialSecured(t, nil)
}

// dialSecured does so with TLS, if there are certificates.
func dialSecured(t *testing.T, secured *certificates) (g *Grid, node net.Conn, receive func() *pbRequest) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	config := &Config{Grid: "fake", SegmentSize: 1 << 30, MaxMessage: 1 << 30, Nodes: []string{listener.Addr().String()}, ConnectTimeout: patience}
	if secured != nil {
		listener = tls.NewListener(listener, secured.node)
		config.Authorities, config.Certificate = secured.node.ClientCAs, secured.client
	}
	opened := make(chan error)
	go func() {
		var err error
		g, err = config.Open(patient(t))
		opened <- err
	}()
	if node, err = listener.Accept(); err != nil {
		t.Fatal(err)
	}
	in := bufio.NewReader(node)
	receive = func() *pbRequest {
		request := new(pbRequest)
		if err := (protodelim.UnmarshalOptions{MaxSize: -1}).UnmarshalFrom(in, request); err != nil {
			t.Fatal(err)
		}
		return request
	}
	hello := &pbHelloResult{ProtocolVersion: 1, Grid: config.Grid, SegmentSize: config.SegmentSize, Nodes: 1, MaxMessage: config.MaxMessage}
	protodelim.MarshalTo(node, &pbResponse{Id: receive().Id, Status: pbStatus_STATUS_OK, Result: &pbResponse_Hello{Hello: hello}})
	if err = <-opened; err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		node.Close()
		g.Close()
	})
	return g, node, receive
}

// Whoever leaves while his data is being received has his memory back, and the next answer is understood.
func TestLeaveWhileReceiving(t *testing.T) { plainAndSecured(t, leaveWhileReceiving) }

func leaveWhileReceiving(t *testing.T, secured *certificates) {
	g, node, receive := dialSecured(t, secured)
	into := make([]byte, 1<<20)
	ctx, cancel := context.WithCancel(patient(t))
	ended := make(chan error)
	go func() { ended <- g.Read(ctx, 0, into) }()
	var answer bytes.Buffer
	data := &pbReadResult{Data: bytes.Repeat([]byte{7}, len(into))}
	protodelim.MarshalTo(&answer, &pbResponse{Id: receive().Id, Status: pbStatus_STATUS_OK, Result: &pbResponse_Read{Read: data}})
	node.Write(answer.Next(len(into) / 2))
	until(g.nodes[0].attempt.conn.isFilling)
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	for i := range into {
		into[i] = 9
	}
	node.Write(answer.Bytes())
	next := make([]byte, 3)
	go func() { ended <- g.Read(patient(t), 0, next) }()
	data.Data = []byte("new")
	protodelim.MarshalTo(node, &pbResponse{Id: receive().Id, Status: pbStatus_STATUS_OK, Result: &pbResponse_Read{Read: data}})
	if err := <-ended; err != nil || string(next) != "new" {
		t.Errorf("%q, %v", next, err)
	}
	if !bytes.Equal(into, bytes.Repeat([]byte{9}, len(into))) {
		t.Error("the memory of the call that was ended has changed")
	}
}

// Whoever leaves while his data is being sent has his memory back, and the node gets what he had given.
func TestLeaveWhileSending(t *testing.T) { plainAndSecured(t, leaveWhileSending) }

func leaveWhileSending(t *testing.T, secured *certificates) {
	g, _, receive := dialSecured(t, secured)
	data := bytes.Repeat([]byte{7}, 24<<20) // more than sockets hold
	ctx, cancel := context.WithCancel(patient(t))
	ended := make(chan error)
	go func() { ended <- g.Write(ctx, 0, data) }()
	until(func() bool { return g.nodes[0].attempt.conn.pending() > 0 })
	cancel()
	err := <-ended
	var failure *Error
	if !errors.As(err, &failure) || failure.Unchanged() || failure.Status != Cancelled {
		t.Error(err)
	}
	copy(data, bytes.Repeat([]byte{9}, len(data)))
	if got := receive().GetWrite().GetData(); !bytes.Equal(got, bytes.Repeat([]byte{7}, len(data))) {
		t.Errorf("the node got %d bytes, and they are not those that were given", len(got))
	}
}

func (c *conn) isFilling() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.filling != nil
}

// A node says that the deadline has passed before the context does. The error matches that of the context all the same.
func TestDeadlineAtTheNode(t *testing.T) {
	g, node, receive := dialFake(t)
	ended := make(chan error)
	go func() { ended <- g.Read(patient(t), 0, make([]byte, 8)) }()
	protodelim.MarshalTo(node, &pbResponse{Id: receive().Id, Status: pbStatus_STATUS_DEADLINE_EXCEEDED})
	if err := <-ended; !errors.Is(err, DeadlineExceeded) || !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}

// A caller that reads its own response notices the end of its context within a frame, and the reader finishes that frame.
func TestLeaveWhileReadingAlone(t *testing.T) { plainAndSecured(t, leaveWhileReadingAlone) }

func leaveWhileReadingAlone(t *testing.T, secured *certificates) {
	g, node, receive := dialSecured(t, secured)
	d, ended := g.Dict("d"), make(chan error)
	d.cache.parts = []*partRegion{{part: &pbPart{Length: 1 << 20, Id: 1}}}
	for i := 1; i <= 51; i++ {
		ctx, cancel := context.WithCancel(patient(t))
		go func() { _, err := d.Get(ctx, "key", nil); ended <- err }()
		var answer bytes.Buffer
		protodelim.MarshalTo(&answer, &pbResponse{Id: receive().Id, Status: pbStatus_STATUS_OK, Result: &pbResponse_DictGet{DictGet: &pbDictGetResult{}}})
		node.Write(answer.Next(3))
		if i%10 == 0 {
			cancel()
			expectEqual(t, errors.Is(<-ended, context.Canceled), true)
			node.Write(answer.Bytes())
		} else {
			node.Write(answer.Bytes())
			check(t, <-ended)
		}
		cancel()
	}
	c := g.nodes[0].attempt.conn
	node.Close()
	<-c.wrote // the end of the connection is noticed without a call
}
