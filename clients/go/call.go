// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"sync"

	"google.golang.org/protobuf/proto"
)

const (
	windowRequests = 16      // of a call, under way at a node
	windowBytes    = 8 << 20 // the same in bytes; one request is always allowed
)

// A call is what the nodes' shares of a Read, Write or Multi have in common: how they are sent, and what went wrong.
type call struct {
	ranges int    // in one request, at most
	repeat bool   // also writes whose outcome is unknown
	epochs epochs // of a region; nil: of none

	mu    sync.Mutex
	fail  *Error // the first failure
	notes []note // what was not simply done
}

func (c *call) note(parts []part, outcome Outcome, why *Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fail == nil {
		c.fail = why
	}
	for _, p := range parts {
		became := outcome
		if !p.changes() {
			became = NotDone
		} else if p.sent {
			became = Maybe
		}
		c.notes = append(c.notes, note{p.item, Span{p.address, p.length(), became}})
	}
}

// A piece is as much of a call as goes in one request.
type piece struct {
	request
	conn    *conn
	parts   []part
	bytes   int
	changes bool
	one     [1]part
	room    [32]byte
}

var pieces = sync.Pool{New: func() any { return &piece{request: request{done: make(chan struct{}, 1)}} }}

// transfer does one node's share, in order, with several requests under way.
func (c *call) transfer(ctx context.Context, n *node, parts []part) {
	var room [windowRequests]*piece
	window, bytes, pauses := room[:0], 0, 0
	for {
		for len(parts) > 0 && (len(window) == 0 || (len(window) < windowRequests && bytes < windowBytes)) {
			conn, fail := n.connect(ctx)
			if fail != nil {
				c.note(parts, NotDone, fail)
				parts = nil
				break
			}
			p := pieces.Get().(*piece)
			parts = p.take(parts, c.ranges, conn.maxMessage, c.epochs.forRequest(n.number))
			p.conn = conn
			p.deadline, _ = ctx.Deadline()
			conn.begin(&p.request)
			window = append(window, p)
			bytes += p.bytes
		}
		if len(window) == 0 {
			return
		}
		p := window[0]
		window = window[:copy(window, window[1:])]
		bytes -= p.bytes
		p.conn.wait(ctx, &p.request)
		again := p.again && (p.outcome == NotDone || !p.changes || (c.repeat && p.mayRepeat()))
		if again && p.refused {
			pauses++
			pause(ctx, pauses, backoffFirst, backoffLast)
		}
		switch {
		case p.outcome == Done:
			p.deliver()
		case again && ctx.Err() == nil:
			for i := range p.parts {
				p.parts[i].sent = p.parts[i].sent || p.outcome != NotDone
			}
			parts = append(append([]part(nil), p.parts...), parts...)
		default:
			c.note(p.parts, p.outcome, p.fail.within(ctx))
		}
		*p = piece{request: request{done: p.done}}
		pieces.Put(p)
	}
}

// take makes a request of the first parts, and returns the others.
func (p *piece) take(parts []part, ranges int, maxMessage, epoch uint64) []part {
	p.parts = p.one[:0]
	left := maxMessage
	for len(parts) > 0 && len(p.parts) < ranges && left > 0 {
		here := parts[0]
		if here.length() > left {
			here, parts[0] = here.cut(left)
		} else {
			parts = parts[1:]
		}
		left -= here.length()
		p.parts = append(p.parts, here)
		p.changes = p.changes || here.changes()
	}
	p.bytes, p.once = int(maxMessage-left), p.changes
	switch first := &p.parts[0]; {
	case ranges > 1:
		p.encodeMulti(epoch)
	case first.kind == read:
		p.op, p.into = appendRead(appendEpoch(p.room[:0], epoch), first.address, first.length()), first.data
	default:
		p.op, p.data = appendWrite(appendEpoch(p.room[:0], epoch), first.address, first.length()), first.data
		p.accept = func(response *pbResponse) bool { return response.GetWrite() != nil }
	}
	return parts
}

// mayRepeat says whether a second time has the same result, if nobody else writes: a read beside a write would show what the first one wrote.
func (p *piece) mayRepeat() bool {
	for _, part := range p.parts {
		if !part.changes() {
			return false
		}
	}
	return true
}

func (p *piece) encodeMulti(epoch uint64) {
	multi := new(pbMulti)
	for _, part := range p.parts {
		if part.kind == read {
			multi.Reads = append(multi.Reads, &pbRead{Address: part.address, Length: part.length()})
		} else {
			multi.Writes = append(multi.Writes, &pbWrite{Address: part.address, Data: part.data})
		}
	}
	p.op, _ = proto.Marshal(&pbRequest{RegionEpoch: epoch, Op: &pbRequest_Multi{Multi: multi}})
	p.accept = func(response *pbResponse) bool {
		data := response.GetMulti().GetData()
		fits := response.GetMulti() != nil && len(data) == len(multi.Reads)
		for i := 0; fits && i < len(data); i++ {
			fits = uint64(len(data[i])) == multi.Reads[i].Length
		}
		return fits
	}
}

// deliver brings what a Multi has read to its places.
func (p *piece) deliver() {
	data := p.response.GetMulti().GetData()
	for _, part := range p.parts {
		if part.kind == read && len(data) > 0 {
			copy(part.data, data[0])
			data = data[1:]
		}
	}
}
