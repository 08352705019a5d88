// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"fmt"
	"net"
	"os"
	"runtime"
)

// unixSocketsEnabled reports whether local nodes should be reached through their Unix sockets.
func unixSocketsEnabled() bool {
	setting := os.Getenv("MCOMP_UNIX")
	return runtime.GOOS == "linux" && (setting == "yes" || (setting != "no" && os.Getenv("MCOMP_LOCAL") != "no"))
}

// upgradeToUnix replaces a TCP connection to a local node with a cheaper one to the Unix socket named in the node's Hello response. It returns nil if that
// socket is unavailable or must not be used.
func (c *conn) upgradeToUnix(ctx context.Context) *conn {
	if c.tls != nil { // never downgrade from TLS
		return nil
	}
	local, _ := c.socket.LocalAddr().(*net.TCPAddr)
	// A different client port means that there is a proxy, which must not be bypassed.
	if c.theirs.UnixSocket == 0 || local == nil || uint32(local.Port) != c.theirs.ClientPort || !unixSocketsEnabled() {
		return nil
	}
	var dialer net.Dialer
	socket, err := dialer.DialContext(ctx, "unix", fmt.Sprintf("@mcomp.%016x", c.theirs.UnixSocket))
	if err != nil {
		return nil
	}
	near := newConn(c.node, socket.(*net.UnixConn))
	stop := near.interrupt(ctx)
	defer stop()
	if hasEnded(c.socket) || near.hello(c.theirs.UnixKey) != nil { // if the node has exited, any process may have taken its socket name
		socket.Close()
		return nil
	}
	c.socket.Close()
	return near
}
