// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"net"
	"time"
)

// Sends a request from its caller's goroutine. Waking the connection's writer costs more than the system call, and pays
// off only when several requests can leave together.

// maySendAlone reports whether other requests are unlikely to follow r at once. The caller must hold c.mu.
func (c *conn) maySendAlone(r *request) bool {
	if !hasSender || c.sending || len(c.queue) > 0 || (c.tls != nil && r.size() > tlsBatchBytes) {
		return false
	}
	return len(c.underWay) == 0 || (r.followsRelease && len(c.underWay) == 1)
}

// sendAlone sends r without blocking. A new goroutine sends what the socket does not take at once. The caller must hold
// c.mu, which is released meanwhile.
func (c *conn) sendAlone(r *request) {
	c.sending = true
	c.last++
	r.id = c.last
	c.underWay[r.id] = r
	now := time.Now()
	mustCheck := c.mustCheckForEnd(r, now.Sub(c.aloneAt))
	c.aloneAt = now
	c.mu.Unlock()
	if mustCheck && c.sender.hasEnded() { // r is certainly not done, so it can be repeated
		c.socket.CloseWrite()
		c.mu.Lock()
		c.endSendAlone(false)
		return
	}
	c.alone.add(r, now)
	rest, isSent := c.trySend(c.alone.finish())
	c.mu.Lock()
	if isSent {
		c.endSendAlone(true)
		return
	}
	go func() {
		left := int64(totalBytes(rest))
		written, _ := c.send(rest) // read reports the error
		c.mu.Lock()
		defer c.mu.Unlock()
		c.endSendAlone(written == left)
		c.wake.Signal()
	}()
}

// trySend sends what the socket takes without blocking. Unless that is all, pass the rest to send, even if it is empty.
func (c *conn) trySend(frames net.Buffers) (rest net.Buffers, isSent bool) {
	if c.tls != nil {
		return c.tls.trySend(frames, &c.sender)
	}
	sent := c.sender.send(frames)
	for len(frames) > 0 && sent >= len(frames[0]) {
		sent, frames = sent-len(frames[0]), frames[1:]
	}
	if len(frames) > 0 {
		frames[0] = frames[0][sent:]
	}
	return frames, len(frames) == 0
}

// endSendAlone lets other requests be sent. The caller must hold c.mu.
func (c *conn) endSendAlone(isSent bool) {
	if isSent {
		c.sent = c.last
	}
	c.alone.reset()
	c.sending = false
	c.freeSending(false)
}

// mustCheckForEnd reports whether sendAlone must check for the end of the connection before it sends. On a Unix socket, the write itself fails if the node has
// closed or exited, which leaves only a node that is evicting an idle connection. The caller must hold c.mu.
func (c *conn) mustCheckForEnd(r *request, sinceLast time.Duration) bool {
	if sinceLast > time.Millisecond {
		return r.once || (c.loan.state == inputVacant && len(c.underWay) == 1) // no goroutine has watched a vacant input
	}
	_, isUnix := c.socket.(*net.UnixConn)
	return r.once && !isUnix
}
