// SPDX-License-Identifier: Apache-2.0

//go:build linux

package mcomp

import (
	"fmt"
	"io"
	"net"
	"testing"
	"time"
)

// Local nodes are reached through their Unix sockets, unless there is a proxy or the environment disables it.
func TestUnixSocket(t *testing.T) {
	usual := open(t, "").Config()
	usual.ConnectTimeout = patience // otherwise a slow machine falls back to TCP
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	go func() {
		for {
			client, err := proxy.Accept()
			if err != nil {
				return
			}
			node, err := net.Dial("tcp", usual.Nodes[0])
			if err != nil {
				client.Close()
				return
			}
			go func() {
				io.Copy(node, client)
				node.Close()
			}()
			go func() {
				io.Copy(client, node)
				client.Close()
			}()
		}
	}()
	proxied := usual
	proxied.Nodes = append([]string{proxy.Addr().String()}, usual.Nodes[1:]...)
	for _, c := range []struct {
		name, variable string
		config         Config
		near           bool
	}{{"usual", "", usual, usual.CA == ""}, {"behind a proxy", "", proxied, false}, {"switched off", "no", usual, false}} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("MCOMP_UNIX", c.variable)
			g, err := c.config.Open(patient(t))
			if err != nil {
				t.Fatal(err)
			}
			defer g.Close()
			if err = g.Write(patient(t), 0, []byte("x")); err != nil {
				t.Error(err)
			}
			if _, near := g.nodes[0].attempt.conn.socket.(*net.UnixConn); near != c.near {
				t.Errorf("through a Unix socket: %v", near)
			}
		})
	}
}

// A node behind a TLS proxy may advertise its Unix socket, which the client must not use.
func TestUnixSocketNotUsedWithTLS(t *testing.T) {
	t.Setenv("MCOMP_UNIX", "yes")
	number := uint64(time.Now().UnixNano()) | 1
	unix, err := net.Listen("unix", fmt.Sprintf("@mcomp.%016x", number))
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close()
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	socket, err := net.Dial("tcp", tcp.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	go func() {
		if client, err := unix.Accept(); err == nil {
			t.Error("the client goes on without TLS")
			client.Close()
		}
	}()
	c := newConn(&node{grid: &Grid{}}, socket.(*net.TCPConn))
	c.theirs = &pbHelloResult{UnixSocket: number, ClientPort: uint32(socket.LocalAddr().(*net.TCPAddr).Port)}
	c.tls = &tlsSocket{}
	if c.upgradeToUnix(patient(t)) != nil {
		t.Error("there is a connection to the Unix socket")
	}
}
