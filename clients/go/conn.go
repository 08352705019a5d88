// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"
)

const (
	inputBytes  = 64 << 10 // answers to hundreds of short requests; the data of a longer one goes right to its place
	headBytes   = 64       // what stands before the data of an answer is shorter
	batchBytes  = 1 << 20  // of data in one system call, unless a single request has more
	inlineBytes = 2 << 10  // shorter data is copied behind its request
)

var longAgo = time.Unix(1, 0) // a deadline that interrupts whoever waits for the socket

// A request is one message to a node, and what became of it.
type request struct {
	op       []byte                 // the operation: an encoded field of mcomp.v1.Request
	data     []byte                 // the end of it, in the caller's memory
	more     [][]byte               // follows data, also in the caller's memory
	into     []byte                 // of a Read: the caller's memory for the answer's data
	accept   func(*pbResponse) bool // of others: whether an answer OK is one to this request
	entries  *[]byte                // of a DictGetMany: the caller's buffer for the encoded response
	deadline time.Time
	once     bool // it does harm when it is sent again
	step     bool // it does something to a dictionary: NotFound says that this is elsewhere, and that nothing was done

	followsRelease bool   // a lock request: one other request in flight is probably its caller's last Release
	onFailure      func() // runs in a new goroutine unless the outcome is Done; for a request that no caller waits for

	id       uint64
	done     chan struct{} // has room for one: the connection is through with the request
	outcome  Outcome
	response *pbResponse // when Done, unless `into` or `entries` has it
	fail     *Error      // when not
	refused  bool        // the node has answered with another status than OK
	again    bool        // a new attempt may go better, if it does no harm to do it twice; after a pause if it was refused
	renewed  bool        // the node has another region epoch, so the bytes may be another region's; nothing was done
}

var requestPool = sync.Pool{New: func() any { return &request{done: make(chan struct{}, 1)} }}

// free returns r to requestPool. If r was begun, conn.wait must have returned.
func (r *request) free() {
	*r = request{done: r.done}
	requestPool.Put(r)
}

func (r *request) size() int { return len(r.op) + len(r.data) + totalBytes(r.more) }

// moved says whether the dictionary is elsewhere, or the region may be gone.
func (r *request) moved() bool {
	return r.renewed || (r.step && r.fail != nil && r.fail.Status == NotFound)
}

// A conn is a connection to a node, from Hello to its end. It does not come back: the node makes another one.
type conn struct {
	node       *node
	at         int       // which of the node's server processes it leads to
	watchdog   *watchdog // where there are two; else nil
	socket     stream
	tls        *tlsSocket // the same with TLS; nil: without
	in         *bufio.Reader
	maxMessage uint64 // bytes of data in one request, at most
	theirs     *pbHelloResult
	since      time.Time
	useful     bool          // something was answered; belongs to read
	farewell   bool          // the node is stopping, and has begun nothing that it has not answered; belongs to read
	wrote      chan struct{} // closed when write has ended
	alone      frameList     // the frame of sendAlone
	aloneAt    time.Time     // when sendAlone last ran; changed under mu
	sender     sender        // sends it
	receiver   receiver      // reads the socket for `in`
	isRaw      atomic.Bool   // the sender and the receiver may use raw system calls; see lendInput

	mu       sync.Mutex
	wake     sync.Cond // for write: queue or closing has changed
	freed    sync.Cond // for leave: somebody's memory is not in use any more
	closing  bool      // takes no more requests
	sending  bool      // by write, or by the caller of a request that is alone
	queue    []*request
	underWay map[uint64]*request // sent, or being sent; nil: nobody waits for the answer
	last     uint64              // id of the last request that left the queue. Ids count from 1
	sent     uint64              // id of the last request that the socket has taken whole
	copied   bool                // what is being sent is nobody's memory
	filling  *request            // whose memory is being read into
	loan     inputLoan

	stopSending, stopFilling bool // somebody wants his memory back
}

// A stream is a *net.TCPConn or *net.UnixConn.
type stream interface {
	net.Conn
	syscall.Conn
	CloseWrite() error
}

func newConn(n *node, socket stream) *conn {
	c := &conn{node: n, socket: socket, since: time.Now()}
	if n.pair() != nil {
		c.watchdog = &watchdog{conn: c}
	}
	c.in = bufio.NewReaderSize(c.trackActivity(&c.receiver), inputBytes)
	c.wrote, c.underWay, c.sending = make(chan struct{}), map[uint64]*request{}, true // until write has begun
	c.wake.L, c.freed.L = &c.mu, &c.mu
	c.loan.returned = make(chan *Error, 1)
	c.sender.start(socket, &c.isRaw)
	c.receiver.start(socket, &c.isRaw)
	return c
}

// interrupt ends the waiting for the socket when ctx ends, as long as it is not stopped.
func (c *conn) interrupt(ctx context.Context) (stop func()) {
	over, left := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(left)
		select {
		case <-ctx.Done():
			c.socket.SetDeadline(longAgo)
		case <-over:
		}
	}()
	return func() {
		close(over)
		<-left
		c.socket.SetDeadline(time.Time{})
	}
}

// begin hands a request over to be sent.
func (c *conn) begin(r *request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.submit(r)
	if r.onFailure == nil { // otherwise the response is not urgent
		c.loan.isWanted = false
		c.loan.endIfVacant()
	}
}

// submit sends or queues a request, and reports whether it was sent alone. The caller must hold c.mu, which may be released meanwhile.
func (c *conn) submit(r *request) (isAlone bool) {
	if c.closing {
		r.fail, r.again = c.node.failf(Unavailable, nil, "the connection was closed"), true
		c.finish(r, NotDone)
		return false
	}
	if bytes, most := r.size(), c.theirs.MaxMessage; uint64(bytes+headBytes) > most+frameOverhead { // the node would close the connection
		r.fail = c.node.failf(InvalidArgument, nil, "a request of %d bytes, and server.max_message is %d: make it smaller", bytes, most)
		c.finish(r, NotDone)
		return false
	}
	if c.watchdog != nil {
		c.watchdog.arm()
	}
	if isAlone = c.maySendAlone(r); isAlone {
		c.sendAlone(r)
	} else {
		c.queue = append(c.queue, r)
	}
	if len(c.queue) > 0 || c.closing {
		c.wake.Signal()
	}
	return isAlone
}

// wait returns when the request was answered, when the connection is lost, or when ctx ends. From then on nobody touches the caller's memory.
func (c *conn) wait(ctx context.Context, r *request) {
	if ctx.Done() == nil { // a receive is much cheaper than a select
		<-r.done
		return
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		c.leave(r)
		if r.outcome != Done && r.fail == nil {
			r.fail = c.node.over(ctx, DeadlineExceeded, "no answer in time", " before an answer came")
		}
	}
}

// leave ends the waiting for an answer, unless it comes just in time.
func (c *conn) leave(r *request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.queue {
		if c.queue[i] == r {
			c.queue = append(c.queue[:i], c.queue[i+1:]...)
			r.outcome = NotDone
			return
		}
	}
	for len(r.done) == 0 && r.id > c.sent && !c.copied {
		c.stopSending = true
		c.socket.SetWriteDeadline(longAgo)
		c.freed.Wait()
	}
	for len(r.done) == 0 && c.filling == r {
		c.stopFilling = true
		c.socket.SetReadDeadline(longAgo)
		c.freed.Wait()
	}
	if len(r.done) > 0 {
		<-r.done
		return
	}
	if c.underWay[r.id] == r {
		c.underWay[r.id] = nil
	}
	r.outcome = Maybe
}

// finish tells whoever waits that the connection is through with the request.
func (c *conn) finish(r *request, outcome Outcome) {
	delete(c.underWay, r.id)
	r.outcome = outcome
	if outcome != Done && r.onFailure != nil {
		go r.onFailure()
	}
	r.done <- struct{}{}
}

// run serves the connection until it is at its end, and tells why it is. abandon must follow.
func (c *conn) run() *Error {
	go func() {
		defer close(c.wrote)
		c.write()
	}()
	fail := c.read()
	if c.watchdog != nil && c.watchdog.moved.Load() {
		fail = c.node.failf(Unavailable, nil, "the node's other server has taken over")
	}
	return fail
}

// abandon tells all who still wait for an answer that none will come.
func (c *conn) abandon(fail *Error) {
	c.close()
	c.socket.Close()
	<-c.wrote // now it is certain what was sent
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, r := range c.underWay {
		if r == nil {
			continue
		}
		r.fail, r.again = fail, true
		if id <= c.sent && !c.farewell {
			r.again = fail.Status != Internal
			c.finish(r, Maybe)
		} else { // the node cannot have obeyed a part of a message
			c.finish(r, NotDone)
		}
	}
	for _, r := range c.queue {
		r.fail, r.again = fail, true
		c.finish(r, NotDone)
	}
	c.queue = nil
	c.freed.Broadcast()
}

// close takes no more requests, sends those that it has, and lets the node end the connection when it has answered.
func (c *conn) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closing = true
	c.loan.endIfVacant()
	c.wake.Signal()
}

// end is close with little patience for the node.
func (c *conn) end() {
	c.close()
	time.AfterFunc(closeTimeout, func() { c.socket.Close() })
}

// ---- sending ----

// write sends what is queued, as much at once as there is, until the connection is closed. Errors are left to read, which finds the same end, and before it
// what the node still had to say.
func (c *conn) write() {
	var batch []*request
	var ends []int64 // of the requests, counted from the beginning of the batch
	var frames frameList
	for {
		alone := false
		batch, alone = c.take(batch[:0])
		if len(batch) == 0 {
			c.closeWrite()
			return
		}
		if alone && hasEnded(c.socket) { // better to see it now than to send a write there, and not know what became of it
			c.closeWrite()
			return
		}
		first, now := batch[0].id, time.Now()
		ends = ends[:0]
		for _, r := range batch {
			ends = append(ends, int64(frames.add(r, now)))
		}
		written, err := c.send(frames.finish())
		frames.reset()
		if err != nil {
			c.mu.Lock()
			defer c.mu.Unlock()
			for i := 0; i < len(ends) && ends[i] <= written; i++ {
				c.sent = first + uint64(i)
			}
			return
		}
	}
}

// take waits for requests and takes them from the queue. None: the connection is closed. alone: nothing else is under way.
func (c *conn) take(batch []*request) (_ []*request, alone bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sent, c.sending = c.last, false
	c.freeSending(false)
	for c.sending || (len(c.queue) == 0 && !c.closing) {
		c.wake.Wait()
		c.mu.Unlock()
		runtime.Gosched()
		c.mu.Lock()
	}
	alone, c.sending = len(c.underWay) == 0, true
	bytes := 0
	for _, r := range c.queue {
		if bytes += len(r.data) + totalBytes(r.more); bytes > batchBytes && len(batch) > 0 {
			break
		}
		c.last++
		r.id = c.last
		c.underWay[r.id] = r
		batch = append(batch, r)
	}
	c.queue = c.queue[:copy(c.queue, c.queue[len(batch):])]
	return batch, alone
}

// send writes the frames from the memory that they are in or, once somebody wants his back, from a copy.
func (c *conn) send(frames net.Buffers) (int64, error) {
	written := int64(0)
	for {
		n, err := c.pass(&frames)
		written += n
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return written, err
		}
		for i := range frames {
			frames[i] = append([]byte(nil), frames[i]...)
		}
		c.mu.Lock()
		c.freeSending(true)
		c.mu.Unlock()
	}
}

// pass hands frames to the socket until it has taken them, or its deadline has passed.
func (c *conn) pass(frames *net.Buffers) (int64, error) {
	if c.tls != nil {
		return c.tls.send(frames)
	}
	return frames.WriteTo(c.socket)
}

func (c *conn) closeWrite() {
	if c.tls != nil {
		c.tls.CloseWrite()
	} else {
		c.socket.CloseWrite()
	}
}

// freeSending says that nobody's memory is being sent: copied, for the rest of this batch; else since it has gone.
func (c *conn) freeSending(copied bool) {
	c.copied = copied
	if c.stopSending {
		c.stopSending = false
		c.socket.SetWriteDeadline(time.Time{})
		c.freed.Broadcast()
	}
}

// timeoutMs is for the node, which need not begin what nobody waits for any more.
func timeoutMs(deadline, now time.Time) uint64 {
	if deadline.IsZero() {
		return 0
	}
	left := deadline.Sub(now).Milliseconds() + 1
	if left < 1 {
		return 1
	}
	if left > 1<<32-1 {
		return 0
	}
	return uint64(left)
}

// ---- receiving ----

// read takes answers until the connection is at its end, and tells why it is. Internal: the node has sent what makes no sense.
func (c *conn) read() *Error {
	for {
		if c.in.Buffered() == 0 { // callers that have their answers go first: there is mostly nothing to read yet
			runtime.Gosched()
		}
		size, err := binary.ReadUvarint(c.in)
		if err != nil {
			return c.node.explainEnd(err)
		}
		if limit := c.theirs.MaxMessage + frameOverhead; size > limit { // stored values may be longer than Config.MaxMessage
			return c.node.nonsense("a message of %d bytes exceeds the limit of %d", size, limit)
		}
		var fail *Error
		if size <= inputBytes {
			fail = c.readShort(int(size))
		} else {
			fail = c.readLong(int(size))
		}
		if fail != nil {
			return fail
		}
		c.useful = true
		if size <= inputBytes && c.in.Buffered() == 0 {
			if fail = c.lendInput(); fail != nil {
				return fail
			}
		}
	}
}

// readShort takes an answer that fits into the buffer.
func (c *conn) readShort(size int) *Error {
	body, err := c.in.Peek(size)
	if err != nil {
		return c.node.explainEnd(err)
	}
	fail := c.answer(body, nil)
	c.in.Discard(size)
	return fail
}

// readLong takes one that does not. The data of a Read goes right to its place.
func (c *conn) readLong(size int) *Error {
	head, err := c.in.Peek(headBytes)
	if err != nil {
		return c.node.explainEnd(err)
	}
	if id, at, ok := readAnswer(head, size); ok {
		c.in.Discard(at)
		return c.fill(id, size-at)
	}
	buffer := bufferPool.Get().(*[]byte)
	defer freeBuffer(buffer)
	if cap(*buffer) < size {
		*buffer = make([]byte, size)
	}
	body := (*buffer)[:size]
	if _, err = io.ReadFull(c.in, body); err != nil {
		return c.node.explainEnd(err)
	}
	return c.answer(body, buffer)
}

// answer processes a response. If buffer is not nil, it holds body, and may be exchanged for another one.
func (c *conn) answer(body []byte, buffer *[]byte) *Error {
	if id, at, ok := readAnswer(body, len(body)); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		r, fail := c.reader(id, len(body)-at)
		if r != nil {
			copy(r.into, body[at:])
			c.finish(r, Done)
		}
		return fail
	}
	response := fastDecodeResponse(body)
	if response == nil {
		if c.deliverEntries(body, buffer) {
			return nil
		}
		response = new(pbResponse)
		if err := proto.Unmarshal(body, response); err != nil {
			return c.node.nonsense("a message of %d bytes is malformed", len(body))
		}
	}
	if response.Id == 0 && response.Status != pbStatus_STATUS_OK {
		c.farewell = response.Status == pbStatus_STATUS_UNAVAILABLE
		return c.node.explainFarewell(response)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.settle(response)
}

// deliverEntries hands the result of a DictGetMany to its caller without decoding it. It returns false for any other response.
func (c *conn) deliverEntries(body []byte, buffer *[]byte) bool {
	id, result := encodedEntries(body)
	if result == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.underWay[id]
	if r == nil || r.entries == nil {
		return false
	}
	if buffer != nil {
		*r.entries, *buffer = body, *r.entries
	} else {
		*r.entries = append((*r.entries)[:0], body...)
	}
	c.finish(r, Done)
	return true
}

// reader finds the Read that so many bytes of data are for; nil: nobody waits for them.
func (c *conn) reader(id uint64, bytes int) (*request, *Error) {
	r, awaited := c.underWay[id]
	switch {
	case !awaited:
		return nil, c.node.nonsense("response to unknown request %d", id)
	case r == nil:
		delete(c.underWay, id)
	case len(r.into) != bytes:
		return nil, c.node.nonsense("%d bytes of data, which is not what was requested", bytes)
	}
	return r, nil
}

// fill receives the data of a Read into its caller's memory, as long as he is there.
func (c *conn) fill(id uint64, left int) *Error {
	c.mu.Lock()
	r, fail := c.reader(id, left)
	c.filling = r
	c.mu.Unlock()
	if fail != nil {
		return fail
	}
	for r != nil && left > 0 {
		n, err := c.in.Read(r.into[len(r.into)-left:])
		left -= n
		if errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
		if err != nil {
			return c.node.explainEnd(err)
		}
	}
	c.mu.Lock()
	c.filling = nil
	if r != nil && left == 0 {
		c.finish(r, Done)
	}
	delete(c.underWay, id)
	if c.stopFilling {
		c.stopFilling = false
		c.socket.SetReadDeadline(time.Time{})
		c.freed.Broadcast()
	}
	c.mu.Unlock()
	if _, err := c.in.Discard(left); err != nil {
		return c.node.explainEnd(err)
	}
	return nil
}

// settle takes an answer of any kind.
func (c *conn) settle(response *pbResponse) *Error {
	r, awaited := c.underWay[response.Id]
	switch {
	case !awaited:
		return c.node.nonsense("response to unknown request %d", response.Id)
	case r == nil:
		delete(c.underWay, response.Id)
	case response.Status != pbStatus_STATUS_OK:
		r.fail = c.node.explain(response)
		if renewed := response.GetNewRegionEpoch(); renewed != nil {
			c.node.grid.epochs.record(c.node.number, renewed.RegionEpoch)
			r.renewed = true
		}
		if r.fail.Status == DeadlineExceeded && !r.deadline.IsZero() { // the node gives up a moment before the context ends
			r.fail.Err = context.DeadlineExceeded
		}
		r.refused = true
		r.again = r.fail.Status == ResourceExhausted || r.fail.Status == Unavailable
		if r.fail.Status == Unavailable && c.watchdog != nil {
			c.watchdog.recordRefusal()
		}
		if r.fail.Status.nothingWasDone() || r.moved() {
			c.finish(r, NotDone)
		} else {
			c.finish(r, Maybe)
		}
	case r.into != nil && len(response.GetRead().GetData()) == len(r.into):
		copy(r.into, response.GetRead().Data)
		c.finish(r, Done)
	case r.into == nil && r.accept(response):
		r.response = response
		c.finish(r, Done)
	default:
		return c.node.nonsense("response does not match its request")
	}
	return nil
}
