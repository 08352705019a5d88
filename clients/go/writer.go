// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"io"
	"io/fs"
)

// A Writer is an io.Writer and io.ReaderFrom over a range of the grid that pipelines its writes. The data is completely written only when Close returns nil. A
// Writer is not safe for concurrent use.
type Writer struct {
	bytes   mover // destination of the data: the grid or a region
	ctx     context.Context
	at, end uint64
	buffer  []byte // buffer of the next piece; the first `filled` bytes are valid
	filled  int
	pieces  []pendingWrite // writes in flight
	free    [][]byte
	err     error // sticky error
}

type pendingWrite struct {
	buffer []byte
	done   chan error
}

// Writer returns a Writer for up to size bytes starting at address, valid until ctx is done. Excess data is rejected with io.ErrShortWrite. The caller must
// call Close.
func (g *Grid) Writer(ctx context.Context, address, size uint64) *Writer {
	w := &Writer{bytes: g, ctx: ctx, at: address, end: address + size}
	if !g.holds(address, size) {
		w.err = failf(OutOfRange, "%d bytes at %#x do not fit in the grid of %d bytes", size, address, g.addressLimit()).of("write", nil, nil)
	}
	return w
}

// Writer returns a Writer for the entire region. See Grid.Writer.
func (r *Region) Writer(ctx context.Context) *Writer {
	w := r.grid.Writer(ctx, r.Address, r.Length)
	w.bytes = regionBytes{r}
	return w
}

// Write implements io.Writer. It may return an error from an earlier write.
func (w *Writer) Write(p []byte) (int, error) {
	taken := 0
	for len(p) > taken {
		buffer, err := w.next()
		if err != nil {
			return taken, err
		}
		n := copy(buffer, p[taken:])
		taken += n
		w.filled += n
	}
	return taken, nil
}

// ReadFrom implements io.ReaderFrom. When the range is full, it reads one more byte to detect excess data.
func (w *Writer) ReadFrom(r io.Reader) (int64, error) {
	for taken := int64(0); ; {
		buffer, err := w.next()
		if err == io.ErrShortWrite {
			if n, end := io.ReadFull(r, make([]byte, 1)); n == 0 && end == io.EOF {
				err = nil
			}
		}
		if err != nil || len(buffer) == 0 {
			return taken, err
		}
		n, err := r.Read(buffer)
		taken += int64(n)
		w.filled += n
		if err == io.EOF {
			return taken, nil
		}
		if err != nil {
			return taken, err
		}
	}
}

// Close flushes the remaining data, waits for all writes, and returns the first error.
func (w *Writer) Close() error {
	if w.err == fs.ErrClosed {
		return w.err
	}
	if w.err == nil {
		w.send()
	}
	for len(w.pieces) > 0 {
		w.await()
	}
	err := w.err
	w.err = fs.ErrClosed
	return err
}

// next returns the free space in the current buffer, starting a new piece if necessary.
func (w *Writer) next() ([]byte, error) {
	if w.filled == len(w.buffer) {
		w.send()
	}
	if w.err != nil {
		return nil, w.err
	}
	if w.buffer == nil {
		if w.at == w.end {
			return nil, io.ErrShortWrite
		}
		if len(w.free) == 0 {
			w.free = append(w.free, make([]byte, aheadLast))
		}
		w.buffer, w.free = w.free[0][:aheadLast], w.free[1:]
		if left := w.end - w.at; left < aheadLast {
			w.buffer = w.buffer[:left]
		}
	}
	return w.buffer[w.filled:], nil
}

// send starts writing the current piece, if any. It first waits if too many writes are in flight.
func (w *Writer) send() {
	if w.filled == 0 || w.err != nil {
		return
	}
	if len(w.pieces) == aheadPieces {
		w.await()
		if w.err != nil {
			return
		}
	}
	done, address, data := make(chan error, 1), w.at, w.buffer[:w.filled]
	go func() { done <- w.bytes.Write(w.ctx, address, data) }()
	w.pieces = append(w.pieces, pendingWrite{w.buffer, done})
	w.at += uint64(w.filled)
	w.buffer, w.filled = nil, 0
}

// await waits for the oldest write in flight.
func (w *Writer) await() {
	if err := <-w.pieces[0].done; err != nil && w.err == nil {
		w.err = err
	}
	w.free = append(w.free, w.pieces[0].buffer)
	w.pieces = w.pieces[1:]
}
