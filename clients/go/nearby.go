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
func wantsUnix() bool {
	wanted := os.Getenv("MCOMP_UNIX")
	return runtime.GOOS == "linux" && (wanted == "yes" || (wanted != "no" && os.Getenv("MCOMP_LOCAL") != "no"))
}

// upgradeToUnix replaces a TCP connection to a local node with a cheaper one to the Unix socket named in the node's Hello response. It returns nil if that
// socket is unavailable or must not be used.
func (c *conn) nearer(ctx context.Context) *conn {
	if c.sealed != nil { // never downgrade from TLS
		return nil
	}
	own, _ := c.socket.LocalAddr().(*net.TCPAddr)
	if c.theirs.UnixSocket == 0 || own == nil || uint32(own.Port) != c.theirs.ClientPort || !wantsUnix() { // a different port means a proxy: do not bypass it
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
