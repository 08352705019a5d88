// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"io"
	"io/fs"
)

const (
	aheadPieces = 4        // maximum number of pieces in flight or buffered
	aheadFirst  = 64 << 10 // size of the first piece, small to keep short reads cheap; later pieces double
	aheadLast   = 1 << 20
)

// A Reader is an io.Reader and io.WriterTo over a range of the grid, with read-ahead. Each piece is read at a different time, so the data is not a consistent
// snapshot. A Reader is not safe for concurrent use.
type Reader struct {
	bytes   mover // source of the data: the grid or a region
	ctx     context.Context
	stop    context.CancelFunc
	at, end uint64 // range not requested yet
	length  uint64 // length of the next piece
	pieces  []*readAheadPiece
	free    []byte
	err     error // sticky error
}

type readAheadPiece struct {
	buffer []byte
	left   []byte     // data not consumed yet
	done   chan error // delivers the result of the read; nil once it was received
}

// Reader returns a Reader for size bytes starting at address, valid until ctx is done. Close it unless it is read to the end.
func (g *Grid) Reader(ctx context.Context, address, size uint64) *Reader {
	r := &Reader{bytes: g, at: address, end: address + size, length: aheadFirst}
	r.ctx, r.stop = context.WithCancel(ctx)
	if !g.holds(address, size) {
		r.fail(failf(OutOfRange, "%d bytes at %#x do not fit in the grid of %d bytes", size, address, g.addressLimit()).of("read", nil, nil))
	}
	return r
}

// Reader returns a Reader for the entire region. See Grid.Reader.
func (r *Region) Reader(ctx context.Context) *Reader {
	reader := r.grid.Reader(ctx, r.Address, r.Length)
	reader.bytes = regionBytes{r}
	return reader
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	data, err := r.next()
	n := copy(p, data)
	if n > 0 {
		r.pieces[0].left = data[n:]
	}
	return n, err
}

// WriteTo implements io.WriterTo.
func (r *Reader) WriteTo(w io.Writer) (int64, error) {
	for written := int64(0); ; {
		data, err := r.next()
		if err == io.EOF {
			return written, nil
		}
		if err != nil {
			return written, err
		}
		n, err := w.Write(data)
		r.pieces[0].left = data[n:]
		written += int64(n)
		if err == nil && n < len(data) {
			err = io.ErrShortWrite
		}
		if err != nil {
			return written, err
		}
	}
}

// Close cancels the reads in flight.
func (r *Reader) Close() error {
	r.fail(fs.ErrClosed)
	return nil
}

// next waits for the first piece, and returns its unconsumed bytes.
func (r *Reader) next() ([]byte, error) {
	for r.err == nil {
		r.prefetch()
		if len(r.pieces) == 0 {
			r.fail(io.EOF)
			break
		}
		first := r.pieces[0]
		if first.done != nil {
			err := <-first.done
			first.done = nil
			if err != nil {
				r.fail(err)
				break
			}
		}
		if len(first.left) > 0 {
			return first.left, nil
		}
		r.pieces = r.pieces[:copy(r.pieces, r.pieces[1:])]
		r.free = first.buffer
	}
	return nil, r.err
}

// prefetch starts reading further pieces, up to the read-ahead limit.
func (r *Reader) prefetch() {
	for r.at < r.end && len(r.pieces) < aheadPieces {
		length := min(r.length, r.end-r.at)
		if r.length < aheadLast {
			r.length *= 2
		}
		p := &readAheadPiece{buffer: r.free, done: make(chan error, 1)}
		if r.free = nil; uint64(cap(p.buffer)) < length {
			p.buffer = make([]byte, length)
		}
		p.left = p.buffer[:length]
		go func(address uint64, into []byte) { p.done <- r.bytes.Read(r.ctx, address, into) }(r.at, p.left)
		r.at += length
		r.pieces = append(r.pieces, p)
	}
}

// fail records err, cancels the reads in flight, and waits until they have stopped using their buffers.
func (r *Reader) fail(err error) {
	if r.err == nil {
		r.err = err
	}
	r.stop()
	for _, p := range r.pieces {
		if p.done != nil {
			<-p.done
		}
	}
	r.pieces = nil
}
