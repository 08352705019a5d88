// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

func connectPair(t *testing.T) (client, server *net.TCPConn) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(t, err)
	defer listener.Close()
	client, err = net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr))
	check(t, err)
	server, err = listener.AcceptTCP()
	check(t, err)
	t.Cleanup(func() { client.Close(); server.Close() })
	return client, server
}

func TestRawSystemCallsMatchOrdinaryOnes(t *testing.T) {
	endings := map[error]func(client, server *net.TCPConn){
		io.EOF:                 func(_, server *net.TCPConn) { server.Close() },
		syscall.ECONNRESET:     func(_, server *net.TCPConn) { server.SetLinger(0); server.Close() },
		net.ErrClosed:          func(client, _ *net.TCPConn) { client.Close() },
		os.ErrDeadlineExceeded: func(client, _ *net.TCPConn) { client.SetReadDeadline(time.Now().Add(10 * time.Millisecond)) },
	}
	for expected, end := range endings {
		for _, raw := range []bool{false, true} {
			t.Run(fmt.Sprint(expected, ", raw ", raw), func(t *testing.T) {
				client, server := connectPair(t)
				isRaw, in, out := new(atomic.Bool), new(receiver), new(sender)
				isRaw.Store(raw)
				in.start(client, isRaw)
				out.start(server, isRaw)
				if sent := out.send([][]byte{[]byte("hello")}); sent != 5 {
					t.Fatal(sent)
				}
				buffer := make([]byte, 16)
				if n, err := io.ReadAtLeast(in, buffer, 5); err != nil || string(buffer[:n]) != "hello" {
					t.Fatal(buffer, n, err)
				}
				end(client, server)
				n, err := in.Read(buffer)
				if n != 0 || !errors.Is(err, expected) || errors.As(err, new(*net.OpError)) == (expected == io.EOF) {
					t.Error(n, err)
				}
			})
		}
	}
}
