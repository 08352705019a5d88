// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
)

const (
	idleTimeout  = 400 * time.Millisecond // idle time before pinging a node, and again before probing its other process
	headStart    = 100 * time.Millisecond // head start of the last serving process before the other is tried too
	probePause   = 100 * time.Millisecond // delay between probes while the other process may be taking over
	probeRounds  = 64
	probeTimeout = 500 * time.Millisecond // timeout of the first probe, and increment for each retry; short, in case a packet is lost
	drainDelay   = 10 * time.Millisecond  // time to receive responses that the old process sent before the failover

	lookupInterval = time.Second            // a name with cached addresses is resolved at most this often
	lookupWait     = 200 * time.Millisecond // how long a connection waits for that lookup

	pausePerRefusal = 8 // the pause after a refusal is up to this multiple of the time that the refusal took

	switchTimeouts = 4                // the head start after a shutdown notice, in connect timeouts
	parkedTime     = 10 * time.Second // a parked connection is not reused after this time, since its peer may have vanished
)

// A serverPair holds the addresses of the two server processes of a replicated node. One process serves the node, and the other rejects requests.
type serverPair struct {
	addresses [2]string
	serving   atomic.Int32 // index of the process believed to be serving
	first     sync.Once    // guards the initial DNS lookup

	refusalTime atomic.Int64 // nanoseconds that a process last took for the TLS handshake and for refusing Hello; 0 after the pause

	mu          sync.Mutex
	resolved    [2][]string    // cached "ip:port" resolutions of each address
	lookups     [2]*pairLookup // the latest refresh of each resolution, or nil
	last        [2]*Error      // error from the last attempt
	switchUntil time.Time      // end of the head start after a shutdown notice
	hasAccepted [2]bool        // the process has accepted a TCP connection since that notice
}

func newServerPair(home, second string) *serverPair {
	if second == "" {
		return nil
	}
	return &serverPair{addresses: [2]string{home, second}}
}

// A pairLookup refreshes the cached addresses of one process.
type pairLookup struct {
	started time.Time
	done    chan struct{}
	isDone  bool // guarded by serverPair.mu
}

// refresh returns a running or recent lookup of a process, or nil if it has no cached addresses.
func (p *serverPair) refresh(g *Grid, at int) *pairLookup {
	p.mu.Lock()
	defer p.mu.Unlock()
	if last := p.lookups[at]; p.resolved[at] == nil || last != nil && (!last.isDone || time.Since(last.started) < lookupInterval) {
		return last
	}
	lookup := &pairLookup{started: time.Now(), done: make(chan struct{})}
	p.lookups[at] = lookup
	g.work.Go(func() { // cannot race with Wait: the connection attempt already holds a count
		p.lookUp(g.life, at)
		p.mu.Lock()
		defer p.mu.Unlock()
		lookup.isDone = true
		close(lookup.done)
	})
	return lookup
}

// resolve resolves the address of a process, which may have restarted with another one. It soon settles for the cached result, because the DNS server may
// have failed together with the other process.
func (p *serverPair) resolve(ctx context.Context, g *Grid, at int) []string {
	if lookup := p.refresh(g, at); lookup != nil {
		select {
		case <-lookup.done:
		case <-time.After(lookupWait - time.Since(lookup.started)):
		case <-ctx.Done():
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.resolved[at]
	}
	if found := p.lookUp(ctx, at); found != nil {
		return found
	}
	return p.addresses[at : at+1] // dialling will report the error
}

// lookUp resolves the address of a process, and caches the result. It returns nil on failure.
func (p *serverPair) lookUp(ctx context.Context, at int) (found []string) {
	found, err := resolveAddress(ctx, p.addresses[at])
	if err != nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resolved[at] = found
	return found
}

// dial connects to one of the two processes.
func (p *serverPair) dial(ctx context.Context, g *Grid, at, failures int) (net.Conn, error) {
	socket, err := dialAny(ctx, p.resolve(ctx, g, at), failures)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hasAccepted[at] = err == nil
	return socket, err
}

// expectSwitch handles a shutdown notice over TLS. All clients now reconnect at once, and the other process is about to serve, so a handshake with the old one
// would only add to the load.
func (p *serverPair) expectSwitch(old int, headStart time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.serving.Store(int32(1 - old))
	p.switchUntil, p.hasAccepted = time.Now().Add(headStart), [2]bool{}
}

// extraHeadStart returns how much longer a process is tried alone because of expectSwitch. The result may be negative.
func (p *serverPair) extraHeadStart(at int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.hasAccepted[at] {
		return 0
	}
	return time.Until(p.switchUntil)
}

// awaitHeadStart waits until the attempt to reach the first process has failed or used up its head start.
func (p *serverPair) awaitHeadStart(ctx context.Context, first int, failed <-chan struct{}) {
	for left := headStart; left > 0; left = p.extraHeadStart(first) {
		select {
		case <-time.After(left):
		case <-failed:
			return
		case <-ctx.Done():
			return
		}
	}
}

// pauseIfBusy delays the next attempt after a slow refusal. That shows that the node is busy, and needs the time to take over.
func (p *serverPair) pauseIfBusy(ctx context.Context) {
	if busy := min(time.Duration(p.refusalTime.Swap(0))*pausePerRefusal, backoffLast) - probePause; busy > 0 {
		pause(ctx, 1, busy, busy)
	}
}

func (p *serverPair) recordError(at int, fail *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last[at] = fail
}

// describeErrors describes why neither process is serving.
func (p *serverPair) describeErrors() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var texts []string
	for at, fail := range p.last {
		text := "still waiting for an answer"
		if fail != nil {
			text = fail.Text
		}
		texts = append(texts, p.addresses[at]+": "+text)
	}
	return strings.Join(texts, "; ")
}

// A parkedConn is a TLS connection that has carried only Hello. The zero value means that there is none.
type parkedConn struct {
	conn  *conn
	since time.Time
}

func (p *parkedConn) close() {
	if p.conn != nil {
		p.conn.socket.Close()
		p.conn = nil
	}
}

// park keeps a TLS connection for the next attempt to reach its process, which then needs no handshake. It closes other connections.
func (n *node) park(c *conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed || c.tls == nil {
		c.socket.Close()
		return
	}
	n.parked[c.at].close()
	n.parked[c.at] = parkedConn{c, time.Now()}
}

// unpark removes and returns the parked connection to a process, or nil if there is no usable one.
func (n *node) unpark(at int) (c *conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := &n.parked[at]
	if p.conn != nil && time.Since(p.since) < parkedTime && !hasEnded(p.conn.socket) {
		c, p.conn = p.conn, nil
	}
	p.close()
	return c
}

// closeParked closes the parked connections. The caller must hold n.mu.
func (n *node) closeParked() {
	n.parked[0].close()
	n.parked[1].close()
}

// connectServing connects to whichever process is serving. It tries both, starting with the one that served last. While one attempt hangs, it keeps retrying
// the other process.
func (n *node) connectServing(ctx context.Context, failures int) (*conn, *Error) {
	type result struct {
		conn *conn
		fail *Error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p, first := n.pair(), int(n.pair().serving.Load())
	p.first.Do(func() {
		n.grid.work.Go(func() { p.lookUp(n.grid.life, 1-first) }) // cannot race with Wait: the connection attempt already holds a count
	})
	failed := [2]chan struct{}{make(chan struct{}), make(chan struct{})}
	results := make(chan result, 2)
	seek := func(at int) {
		for tries := 1; ; tries++ {
			c, fail := n.reach(ctx, at, n.grid.connectTimeout(), failures)
			if tries == 1 && fail != nil {
				close(failed[at])
			}
			if c != nil || ctx.Err() != nil || (fail.Status != Unavailable && at == first) {
				results <- result{c, fail}
				return
			}
			again := time.NewTimer(probePause)
			select {
			case <-failed[1-at]:
				again.Stop()
				results <- result{nil, fail}
				return
			case <-again.C:
				p.pauseIfBusy(ctx)
			case <-ctx.Done():
			}
		}
	}
	go seek(first)
	go func() {
		p.awaitHeadStart(ctx, first, failed[first])
		seek(1 - first)
	}()
	var found result
	for range failed {
		one := <-results
		switch {
		case found.conn != nil && one.conn != nil:
			one.conn.socket.Close()
		case one.conn != nil || (found.conn == nil && found.fail == nil):
			found = one
		}
		if found.conn != nil || found.fail.Status != Unavailable {
			cancel()
		}
	}
	return found.conn, found.fail
}

// ---- failover detection ----

// A watchdog monitors a connection that has requests in flight. If no responses arrive, or only rejections, it probes the node's other process until that one
// serves or the first responds again. At most one process serves at a time, so the connection can be dropped once the other has taken over.
type watchdog struct {
	conn      *conn
	lastInput atomic.Int64 // time of the last input, in Unix nanoseconds
	moved     atomic.Bool  // the other process has taken over

	// The remaining fields are guarded by conn.mu.
	timer   *time.Timer // nil before the first request
	since   time.Time   // when the wait for a response or ping started
	armed   bool        // the timer or a probe is running
	pinged  bool
	probing bool
	refused bool // a request was rejected since the last check
}

// An activityReader records the time of each successful read in its watchdog.
type activityReader struct {
	io.Reader
	watchdog *watchdog
}

func (e activityReader) Read(into []byte) (int, error) {
	n, err := e.Reader.Read(into)
	if n > 0 {
		e.watchdog.lastInput.Store(time.Now().UnixNano())
	}
	return n, err
}

// trackActivity wraps the connection's input so that its watchdog, if any, sees incoming data.
func (c *conn) trackActivity(from io.Reader) io.Reader {
	if c.watchdog == nil {
		return from
	}
	return activityReader{from, c.watchdog}
}

// arm starts the watchdog if it is idle. It is called for each request, with conn.mu held.
func (g *watchdog) arm() {
	if g.armed {
		return
	}
	g.armed, g.pinged, g.since = true, false, time.Now()
	if int(g.conn.node.pair().serving.Load()) != g.conn.at { // another connection has detected a failover
		g.startProbe()
	} else if g.timer == nil {
		g.timer = time.AfterFunc(idleTimeout, g.check)
	} else {
		g.timer.Reset(idleTimeout)
	}
}

func (g *watchdog) check() {
	c := g.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	lastSeen := time.Unix(0, g.lastInput.Load())
	hadInput := lastSeen.After(g.since)
	if !hadInput {
		lastSeen = g.since
	}
	left := idleTimeout - time.Since(lastSeen)
	switch {
	case g.probing:
	case c.closing || len(c.underWay)+len(c.queue) == 0:
		g.armed = false
	case left > 0 || g.pinged && hadInput:
		g.pinged = false
		g.timer.Reset(left)
	case !g.pinged:
		g.pinged, g.since = true, time.Now()
		op, _ := proto.Marshal(&pbRequest{Op: &pbRequest_Status{Status: &pbStatusQuery{}}})
		c.queue = append(c.queue, &request{op: op, accept: func(*pbResponse) bool { return true }, done: make(chan struct{}, 1)})
		c.wake.Signal()
		g.timer.Reset(idleTimeout)
	default:
		g.startProbe()
	}
}

// recordRefusal records that the process rejected a request, and starts probing the other one. The caller must hold conn.mu.
func (g *watchdog) recordRefusal() {
	if g.refused = true; !g.probing && !g.conn.closing {
		g.startProbe()
	}
}

// startProbe starts probing the other process in the background. The caller must hold conn.mu.
func (g *watchdog) startProbe() {
	g.armed, g.probing = true, true
	g.conn.node.grid.work.Add(1) // Add cannot race with Wait: the connection already holds a count
	go g.probe()
}

// probe polls the other process, and closes the connection if that process has taken over.
func (g *watchdog) probe() {
	c, n := g.conn, g.conn.node
	defer n.grid.work.Done()
	for tries, idle := 1, 0; ; tries++ {
		began := time.Now()
		other, _ := n.reach(n.grid.life, 1-c.at, min(n.grid.connectTimeout(), time.Duration(tries)*probeTimeout), tries-1)
		if other != nil {
			n.park(other)
			time.Sleep(drainDelay)
			g.moved.Store(true)
			c.socket.Close()
			return
		}
		last := probePause
		if tries > probeRounds {
			last = backoffLast
		}
		pause(n.grid.life, 1, last, last)
		n.pair().pauseIfBusy(n.grid.life)
		if idle++; g.finishProbe(began, &idle) {
			n.mu.Lock()
			if n.attempt.conn == c { // the process has resumed, so nothing will reuse the probe's connection
				n.closeParked()
			}
			n.mu.Unlock()
			return
		}
	}
}

// finishProbe ends the probe and returns true if it is no longer needed. idle counts consecutive checks with no requests in flight.
func (g *watchdog) finishProbe(since time.Time, idle *int) bool {
	c := g.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	waiting := len(c.underWay)+len(c.queue) > 0
	if waiting {
		*idle = 0
	}
	works := g.lastInput.Load() > since.UnixNano() && !g.refused
	g.refused = false
	if !c.closing && !works && *idle < probeRounds {
		return false
	}
	if works {
		c.node.pair().serving.Store(int32(c.at))
	}
	g.probing, g.armed = false, false
	if waiting && !c.closing {
		g.arm()
	}
	return true
}
