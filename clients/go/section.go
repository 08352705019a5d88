// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"io"
)

// A Section is a range of the grid as an io.ReaderAt and io.WriterAt, for io.NewSectionReader and whatever else takes such.
type Section struct {
	grid    *Grid
	bytes   mover // the grid, or a region of it
	ctx     context.Context
	address uint64
	size    int64
}

// A mover reads and writes addresses.
type mover interface {
	Read(ctx context.Context, address uint64, into []byte) error
	Write(ctx context.Context, address uint64, data []byte) error
}

// regionBytes are those of a region, as long as it is there.
type regionBytes struct{ region *Region }

func (b regionBytes) Read(ctx context.Context, address uint64, into []byte) error {
	return b.region.transfer(ctx, "read", Read(address, into))
}

func (b regionBytes) Write(ctx context.Context, address uint64, data []byte) error {
	return b.region.transfer(ctx, "write", Write(address, data))
}

// Section makes one of size bytes from address on, which must lie in the grid. All of its calls have the given context.
func (g *Grid) Section(ctx context.Context, address uint64, size int64) *Section {
	return &Section{g, g, ctx, address, size}
}

// Size is the number of its bytes.
func (s *Section) Size() int64 { return s.size }

// ReadAt is that of io.ReaderAt.
func (s *Section) ReadAt(p []byte, off int64) (int, error) {
	return s.at(p, off, io.EOF, s.bytes.Read)
}

// WriteAt is that of io.WriterAt. What does not fit in is left out, with the error io.ErrShortWrite.
func (s *Section) WriteAt(p []byte, off int64) (int, error) {
	write := s.bytes.Write
	if s.bytes == mover(s.grid) && s.grid.holds(s.address, uint64(s.size)) && s.grid.overlapsDirectory(s.address, uint64(s.size)) {
		write = func(ctx context.Context, address uint64, data []byte) error {
			if err := s.grid.checkDirectoryOverlap(ctx, address, data); err != nil {
				return err
			}
			return s.grid.Write(ctx, address, data)
		}
	}
	return s.at(p, off, io.ErrShortWrite, write)
}

func (s *Section) at(p []byte, off int64, behind error, do func(context.Context, uint64, []byte) error) (int, error) {
	if off < 0 || !s.grid.holds(s.address, uint64(s.size)) {
		return 0, failf(OutOfRange, "%d bytes at %#x do not lie in the grid, or the offset %d is negative", s.size, s.address, off)
	}
	if off > s.size {
		off = s.size
	}
	fits := p
	if int64(len(p)) > s.size-off {
		fits = p[:s.size-off]
	}
	err := do(s.ctx, s.address+uint64(off), fits)
	if err == nil && len(fits) < len(p) {
		err = behind
	}
	var failure *Error
	if errors.As(err, &failure) {
		if len(failure.Spans) > 0 && failure.Spans[0].Outcome == Done {
			return int(failure.Spans[0].Length), err
		}
		return 0, err
	}
	return len(fits), err
}
