// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"
)

const (
	protocolVersion = 1
	library         = "mcomp-go/0.10.0"     // as servers are told
	connectUsual    = 2 * time.Second       // of one attempt, Hello included
	backoffFirst    = 10 * time.Millisecond // a restarted server is there again soon
	backoffLast     = time.Second           // thousands of clients of a dead node must not be a load

	handshakeTimeoutsMax = 5 // each failed attempt allows the TLS handshake one more connect timeout, up to this many
)

// A node is a machine of the grid as its client sees it.
type node struct {
	grid      *Grid
	number    int // -1: not known yet
	addresses *nodeAddresses

	mu       sync.Mutex
	attempt  *attempt      // the latest; nil before the first
	failures int           // consecutive failed attempts
	last     *Error        // why the latest of them ended
	closed   bool          // with the grid
	lanes    []*lane       // free ones, those used last at the end
	parked   [2]parkedConn // for each process of a pair, a TLS connection on which the next attempt repeats Hello
	watchers []*watcher
	owner    *lockOwner // nil before the first lock

	turns chan struct{} // semaphore for the lanes that count towards lanesUsual
}

// An attempt to connect, which all calls that need the node wait for.
type attempt struct {
	made chan struct{} // closed when it has succeeded or failed
	conn *conn         // nil: it has failed
	fail *Error        // for good: another attempt is of no use
	over bool          // there is no connection any more; guarded by the node's mu
}

// connect returns the connection to the node. If there is none it is made, with as many attempts as ctx allows.
func (n *node) connect(ctx context.Context) (*conn, *Error) {
	if ctx.Err() != nil && ended(ctx) == Cancelled {
		return nil, n.over(ctx, Cancelled, "", " before it was sent")
	}
	for {
		a, fail := n.latest()
		if fail != nil {
			return nil, fail
		}
		select {
		case <-a.made:
		default:
			select {
			case <-a.made:
			case <-ctx.Done():
				return nil, n.unreachable(ctx)
			}
		}
		if a.fail != nil {
			return nil, a.fail
		}
		if a.conn != nil {
			select {
			case <-ctx.Done():
				return nil, n.over(ctx, DeadlineExceeded, "the deadline passed before the request was sent", " before it was sent")
			default:
				return a.conn, nil
			}
		}
	}
}

func (n *node) latest() (*attempt, *Error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, failf(Cancelled, "the grid was closed")
	}
	if n.attempt == nil || n.attempt.over {
		n.grid.work.Add(1)
		n.attempt = &attempt{made: make(chan struct{})}
		go n.try(n.attempt, n.failures)
	}
	return n.attempt, nil
}

// try connects, after a pause if it failed before, and serves the connection to its end.
func (n *node) try(a *attempt, failures int) {
	defer n.grid.work.Done()
	last := backoffLast
	if n.pair() != nil && failures <= probeRounds {
		last = probePause
	}
	pause(n.grid.life, failures, backoffFirst, last)
	if n.pair() != nil && failures > 0 {
		n.pair().pauseIfBusy(n.grid.life)
	}
	c, fail := n.dial(failures)
	if c == nil {
		n.discoverPair(fail.owner)
		if fail.Status != Unavailable {
			a.fail = fail
		}
		n.ended(a, fail, false)
		close(a.made)
		n.notifyHooks(fail)
		return
	}
	n.notifyHooks(nil)
	n.mu.Lock()
	n.closeParked()
	a.conn = c
	close(a.made)
	if n.closed {
		c.end()
	}
	n.mu.Unlock()
	fail = c.run()
	if c.farewell && c.tls != nil && n.pair() != nil {
		n.pair().expectSwitch(c.at, switchTimeouts*n.grid.connectTimeout())
	}
	n.ended(a, fail, c.useful)
	if n.isClosed() {
		fail = failf(Cancelled, "the grid was closed")
	}
	c.abandon(fail)
	n.notifyHooks(fail)
}

func (n *node) ended(a *attempt, why *Error, useful bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	a.over = true
	n.last = why
	n.failures++
	if useful {
		n.failures = 0
	}
}

// dial makes one attempt. Unavailable: another one may go better.
func (n *node) dial(failures int) (*conn, *Error) {
	if n.pair() != nil {
		return n.connectServing(n.grid.life, failures)
	}
	return n.reach(n.grid.life, 0, n.grid.connectTimeout(), failures)
}

// reach makes a connection to the node's server process, or to one of two. With TLS, timeout limits only the TCP connection.
func (n *node) reach(parent context.Context, at int, timeout time.Duration, failures int) (c *conn, fail *Error) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(parent, timeout)
	defer cancel()
	isMismatch := false
	defer func() {
		if fail != nil && parent.Err() == nil && n.recordFailure(isMismatch) {
			fail.Status = Unavailable
		}
	}()
	var socket net.Conn
	var err error
	if n.pair() == nil {
		socket, err = dialName(ctx, n.address(), failures)
	} else {
		defer func() { n.pair().recordError(at, fail) }()
		if c = n.unpark(at); c == nil {
			socket, err = n.pair().dial(ctx, n.grid, at, failures)
		}
	}
	if err != nil {
		return nil, n.explainEnd(err)
	}
	if c == nil {
		c = newConn(n, socket.(*net.TCPConn))
		c.at = at
	}
	if n.grid.identity != nil {
		timeout = n.handshakeTimeout(failures)
		handshake, cancel := context.WithTimeout(parent, timeout)
		defer cancel()
		if c.tls == nil {
			fail = c.startTLS(handshake)
			isMismatch = fail != nil && fail.Status == Unauthenticated
		}
		ctx, cancel = context.WithTimeout(parent, timeout)
		defer cancel()
	}
	if fail == nil {
		stop := c.interrupt(ctx)
		fail = c.hello(0)
		isMismatch = fail != nil && fail.Status == FailedPrecondition && c.theirs == nil
		stop()
	}
	if fail == nil {
		fail = n.checkGrid(parent, at, c.theirs)
	}
	if fail != nil {
		if n.pair() != nil && n.grid.identity != nil && fail.owner != nil {
			n.pair().refusalTime.Store(int64(time.Since(began)))
			n.park(c)
		} else {
			c.socket.Close()
		}
		return nil, fail
	}
	if n.recordSuccess(c.theirs); n.pair() != nil && c.watchdog == nil { // the node has gained a second process, so the connection needs a watchdog
		c.socket.Close()
		return n.reach(parent, at, timeout, failures)
	}
	if near := c.upgradeToUnix(ctx); near != nil {
		near.at, c = at, near
	}
	if n.pair() != nil {
		n.pair().serving.Store(int32(at))
	}
	return c, nil
}

// handshakeTimeout limits a TLS handshake, and the Hello after it. An abandoned handshake loses its place in the node's backlog. With two processes, a short
// timeout gains nothing, because the other process is tried concurrently.
func (n *node) handshakeTimeout(failures int) time.Duration {
	if n.pair() != nil || failures >= handshakeTimeoutsMax {
		return handshakeTimeoutsMax * n.grid.connectTimeout()
	}
	return time.Duration(failures+1) * n.grid.connectTimeout()
}

// hello finds out whether both sides mean the same grid. unixKey: as the node has told it over TCP; 0: this is TCP.
func (c *conn) hello(unixKey uint64) *Error {
	config, n := c.node.grid.config, c.node
	request := &pbRequest{Id: 1, Op: &pbRequest_Hello{Hello: &pbHello{
		ProtocolVersion: protocolVersion, Grid: config.Grid, SegmentSize: config.SegmentSize, Nodes: uint32(len(config.Nodes)),
		NodePlusOne: uint32(n.number + 1), Client: config.Client, TakesFarewell: true, SupportsGrowth: true, UnixKey: unixKey,
		ProtectStructures:   !config.UnprotectStructures,
		OverwritesDirectory: config.UnprotectStructures,
		Program:             strings.TrimPrefix(config.Client, clientPrefix), Library: library, ProcessId: uint64(os.Getpid()),
	}}}
	if n.grid.end.Load() == endOwn {
		request.GetHello().EndUse = pbEndUse_END_USE_OWN
	}
	if n.number < 0 { // so are the other nodes
		request.GetHello().Nodes = 0
	}
	var frame bytes.Buffer
	protodelim.MarshalTo(&frame, request)
	if _, err := c.pass(&net.Buffers{frame.Bytes()}); err != nil {
		return n.explainEnd(err)
	}
	response := new(pbResponse)
	if err := (protodelim.UnmarshalOptions{MaxSize: frameOverhead}).UnmarshalFrom(c.in, response); err != nil {
		return n.explainEnd(err)
	}
	if response.Status != pbStatus_STATUS_OK {
		fail := n.explain(response)
		if fail.Status == ResourceExhausted {
			fail.Status = Unavailable
		}
		return fail
	}
	c.theirs = response.GetHello()
	if c.theirs == nil || response.Id != request.Id {
		return n.nonsense("the first response does not match Hello")
	}
	return c.compare(c.theirs)
}

// isOldServer reports whether HelloResult.server names a release that would ignore fields that it does not know.
func isOldServer(server string) bool {
	matches, _ := path.Match("mcomp*/0.[0-8].*", server) // the pattern is valid
	return matches
}

// compare finds out whether the node's answer to Hello is that of the node which the client means.
func (c *conn) compare(theirs *pbHelloResult) *Error {
	config, n := c.node.grid.config, c.node
	differ := func(format string, args ...any) *Error {
		return n.failf(FailedPrecondition, nil, "configurations differ: "+format, args...)
	}
	switch {
	case isOldServer(theirs.Server):
		return n.failf(FailedPrecondition, nil, "the server is older than mcomp 0.9: upgrade the servers first")
	case theirs.ProtocolVersion != protocolVersion:
		return differ("the node uses protocol version %d, this client uses %d", theirs.ProtocolVersion, protocolVersion)
	case theirs.MaxMessage < messageMin:
		return differ("the node's max_message is %d, less than the minimum of %d", theirs.MaxMessage, messageMin)
	case n.number < 0 && theirs.NodeCount != 0 && theirs.Node >= theirs.NodeCount:
		return n.failf(Unavailable, nil, "it is node %d, which has not joined the grid yet", theirs.Node)
	case n.number < 0:
	case theirs.Grid != config.Grid:
		return differ("the node's grid is %q, this client's is %q", theirs.Grid, config.Grid)
	case theirs.SegmentSize != config.SegmentSize:
		return differ("the node's segment_size is %d, this client's is %d", theirs.SegmentSize, config.SegmentSize)
	case theirs.Nodes != uint32(len(config.Nodes)):
		return differ("the node's mcomp.cfg has %d nodes, this client's has %d", theirs.Nodes, len(config.Nodes))
	case theirs.Node != uint32(n.number):
		return differ("this address belongs to node %d, not to node %d", theirs.Node, n.number)
	case config.SameMemory && !n.grid.memory[n.number].CompareAndSwap(0, theirs.SegmentId) && n.grid.memory[n.number].Load() != theirs.SegmentId:
		return n.failf(FailedPrecondition, nil, "it has lost its memory since this client first reached it, and all that was written there")
	}
	c.maxMessage = config.MaxMessage
	if theirs.MaxMessage < c.maxMessage {
		c.maxMessage = theirs.MaxMessage
	}
	return nil
}

// close lets the connection end in order, or soon.
func (n *node) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closed = true
	n.closeParked()
	for _, w := range n.watchers {
		if w.node != n {
			w.node.close()
		}
	}
	if n.owner != nil {
		n.owner.close()
	}
	if n.attempt == nil {
		return
	}
	select {
	case <-n.attempt.made:
		if c := n.attempt.conn; c != nil {
			n.closeSessions(c)
			c.end()
		}
	default: // the end of grid.life ends it
	}
}

// ask makes a request that does no harm when it is repeated, until it is answered.
func (n *node) ask(ctx context.Context, message *pbRequest, accept func(*pbResponse) bool) (*pbResponse, *Error) {
	op, err := encodeRequest(message)
	if err != nil {
		return nil, n.failf(InvalidArgument, err, "%v", err)
	}
	var until time.Time // of a request that waits for entries of a log
	if waitMs := message.GetLogRead().GetWaitMs(); waitMs > 0 {
		until = time.Now().Add(time.Duration(waitMs) * time.Millisecond)
	}
	r := requestPool.Get().(*request)
	defer r.free()
	for pauses := 0; ; {
		*r = request{op: op, accept: accept, done: r.done}
		r.deadline, _ = ctx.Deadline()
		n.exchange(ctx, r)
		if r.refused && isFullError(message, r.fail) {
			return nil, r.fail
		}
		if r.again && r.refused {
			pauses++
			pause(ctx, pauses, backoffFirst, backoffLast)
		}
		if r.outcome == Done || !r.again || ctx.Err() != nil {
			return r.response, r.fail.within(ctx)
		}
		if !until.IsZero() { // the wait does not begin anew with the next connection
			if _, fail := n.connect(ctx); fail != nil {
				return nil, fail.within(ctx)
			}
			message.GetLogRead().WaitMs = uint32(delayMs(time.Until(until)))
			op, _ = proto.Marshal(message) // it has succeeded before
		}
	}
}

// begin hands a request over if there is a connection.
func (n *node) begin(r *request) *conn {
	a, fail := n.latest()
	if fail != nil {
		return nil
	}
	select {
	case <-a.made:
		if a.conn != nil {
			a.conn.begin(r)
		}
		return a.conn
	default:
		return nil
	}
}

// exchange makes a request once.
func (n *node) exchange(ctx context.Context, r *request) {
	c, fail := n.connect(ctx)
	if fail != nil {
		r.outcome, r.fail = NotDone, fail
		return
	}
	c.exchange(ctx, r)
}

// ---- what went wrong ----

// failf makes an error that the node is to blame for.
func (n *node) failf(status Status, err error, format string, args ...any) *Error {
	return &Error{Status: status, Node: n.number, Text: fmt.Sprintf(format, args...), Err: err, address: n.address()}
}

// over is the error of a call that ctx has ended: with a status and a text if its time was over, else with how far it was when it was cancelled.
func (n *node) over(ctx context.Context, status Status, late, when string) *Error {
	text := late + because(ctx)
	if ctx == n.grid.life {
		status, text = Cancelled, "the grid was closed"
	} else if ended(ctx) == Cancelled {
		status, text = Cancelled, cancelled(ctx)+when
	}
	fail := n.failf(status, ctx.Err(), "%s", text)
	fail.Cause = cause(ctx)
	return fail
}

// isUnreachable reports whether the client has tried to connect, and has no connection.
func (n *node) isUnreachable() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.attempt != nil && (n.attempt.conn == nil || n.attempt.over)
}

// unreachable says why there was no connection before ctx ended.
func (n *node) unreachable(ctx context.Context) *Error {
	n.mu.Lock()
	defer n.mu.Unlock()
	last := "still waiting for an answer"
	if n.pair() != nil {
		last = n.pair().describeErrors()
	} else if n.last != nil {
		last = n.last.Text
	}
	attempts := fmt.Sprintf("attempts: %d, last error: %s", n.failures+1, last)
	if n.last == nil || n.last.Err != nil { // no process has responded
		attempts += n.remedy()
	}
	return n.over(ctx, Unavailable, "cannot be reached; "+attempts, "; until then the node could not be reached; "+attempts)
}

// nonsense says that the two sides do not understand each other any more.
func (n *node) nonsense(format string, args ...any) *Error {
	return n.failf(Internal, nil, "invalid response, so the connection was closed: "+format, args...)
}

// explainEnd says why a connection came to its end, or to nothing.
func (n *node) explainEnd(err error) *Error {
	var network *net.OpError
	if fail := n.explainTLS(err); fail != nil {
		return fail
	}
	switch {
	case errors.As(err, &network):
		return n.failf(Unavailable, network.Err, "%v", network.Err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return n.failf(Unavailable, err, "connected, but no TLS handshake in time")
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return n.failf(Unavailable, err, "the node closed the connection")
	}
	return n.nonsense("%v", err)
}

// explain hands on what the node says.
func (n *node) explain(response *pbResponse) *Error {
	status := Status(response.Status)
	if _, known := pbStatus_name[int32(status)]; !known || response.Status == pbStatus_STATUS_UNSPECIFIED {
		status = Unknown
	}
	text := response.Message
	if text == "" {
		text = status.Error()
	}
	if owner := response.GetWrongNode(); owner != nil {
		text += fmt.Sprintf(" (the server says they belong to node %d, %q)", owner.Node, owner.Address)
	}
	fail := n.failf(status, nil, "%s", text)
	fail.owner = response.GetWrongNode()
	return fail
}

// explainFarewell is for what a node says unasked, before it closes the connection.
func (n *node) explainFarewell(response *pbResponse) *Error {
	fail := n.explain(response)
	fail.Text = "the node closed the connection: " + fail.Text
	switch fail.Status {
	case ResourceExhausted:
		fail.Status = Unavailable
	case Unavailable, Unauthenticated, PermissionDenied:
	default:
		fail.Status = Internal
	}
	return fail
}

// ---- pauses ----

// pause waits before another attempt: not before the first (attempt 0), then `first`, doubling up to `last`, each time a random half to whole of that.
func pause(ctx context.Context, attempt int, first, last time.Duration) {
	if attempt == 0 {
		return
	}
	full := last
	if attempt <= 16 && first<<(attempt-1) < last {
		full = first << (attempt - 1)
	}
	timer := time.NewTimer(betweenHalfAndAll(full))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
