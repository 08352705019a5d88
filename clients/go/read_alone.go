// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"time"
)

// Lets a caller that makes one call after another read its own responses. Passing each from the connection's reader to
// the caller would wake another thread.
//
// The reader lends the input while such calls follow closely. It takes the input back if no call has started for a whole
// interval, so that it notices a closed connection, and so that a waiting caller notices the end of its context.

const lendInterval = 5 * time.Millisecond

type inputState uint8

const (
	inputWithReader inputState = iota
	inputVacant
	inputBorrowed
	inputRecalled // borrowed, and the read deadline is set to interrupt the caller
)

// An inputLoan records which goroutine may use conn.in. It is guarded by conn.mu.
type inputLoan struct {
	state    inputState
	isWanted bool        // the last request was an exchange that was sent alone, soon after another request
	borrows  uint64      // how often the input was borrowed
	returned chan *Error // wakes the reader, with the error that ends the connection or nil; capacity 1
}

func (l *inputLoan) end(fail *Error) {
	l.state = inputWithReader
	l.returned <- fail
}

func (l *inputLoan) endIfVacant() {
	if l.state == inputVacant {
		l.end(nil)
	}
}

// exchange is like begin followed by wait.
func (c *conn) exchange(ctx context.Context, r *request) {
	c.finishExchange(ctx, r, c.startExchange(ctx, r))
}

// startExchange submits a request, and reports whether the caller has borrowed the input. finishExchange must follow at once.
func (c *conn) startExchange(ctx context.Context, r *request) bool {
	deadline, isLimited := ctx.Deadline()
	hasTime := ctx.Err() == nil && (!isLimited || time.Until(deadline) > 2*lendInterval)
	c.mu.Lock()
	previous := c.aloneAt
	c.loan.isWanted = c.submit(r) && hasTime && c.aloneAt.Sub(previous) < lendInterval
	borrows := c.loan.isWanted && c.loan.state == inputVacant
	if borrows {
		c.loan.state = inputBorrowed
		c.loan.borrows++
	} else {
		c.loan.endIfVacant()
	}
	c.mu.Unlock()
	return borrows
}

func (c *conn) finishExchange(ctx context.Context, r *request, borrows bool) {
	if borrows {
		c.returnInput(c.readUntilDone(r))
	}
	c.wait(ctx, r)
}

// readUntilDone processes responses until r has one. It stops early, between two frames, if it is interrupted or if a frame
// does not fit into the buffer.
func (c *conn) readUntilDone(r *request) *Error {
	for needed := 1; len(r.done) == 0; {
		if _, err := c.in.Peek(needed); errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		} else if err != nil {
			return c.node.explainEnd(err)
		}
		input, _ := c.in.Peek(c.in.Buffered())
		size, start := binary.Uvarint(input)
		if start <= 0 || size > uint64(inputBytes-start) {
			return nil
		}
		if needed = start + int(size); needed <= len(input) {
			c.in.Discard(start)
			if fail := c.readShort(int(size)); fail != nil {
				return fail
			}
			needed = 1
		}
	}
	return nil
}

// isIdle reports whether no input is expected. The caller must hold c.mu, and have the input.
func (c *conn) isIdle() bool { return len(c.underWay)+len(c.queue)+c.in.Buffered() == 0 && !c.closing }

// returnInput leaves the input to the next caller, or wakes the reader.
func (c *conn) returnInput(fail *Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.loan.state == inputRecalled {
		c.socket.SetReadDeadline(time.Time{})
	}
	if fail == nil && c.isIdle() {
		c.loan.state = inputVacant
	} else {
		c.loan.end(fail)
	}
}

// lendInput blocks the reader for as long as callers read their own responses. It returns the error that one of them has found.
func (c *conn) lendInput() *Error {
	c.mu.Lock()
	if !c.loan.isWanted || !c.isIdle() {
		c.mu.Unlock()
		return nil
	}
	c.loan.state = inputVacant
	ticker := time.NewTicker(lendInterval)
	defer ticker.Stop()
	// In an otherwise idle program, each ordinary system call wakes the runtime's monitor thread, which is costly. Raw calls
	// do not. They are safe only while this ticker wakes that thread, since it preempts long-running goroutines. The race
	// detector needs the ordinary calls to see that a request precedes its effects on other connections.
	c.isRaw.Store(!hasRaceDetector)
	defer c.isRaw.Store(false)
	for {
		seen := c.loan.borrows
		c.mu.Unlock()
		select {
		case fail := <-c.loan.returned:
			return fail
		case <-ticker.C:
		}
		c.mu.Lock()
		if c.loan.borrows == seen && c.loan.state == inputBorrowed {
			c.loan.state = inputRecalled
			c.socket.SetReadDeadline(longAgo)
		} else if c.loan.borrows == seen {
			c.loan.endIfVacant()
		}
	}
}
