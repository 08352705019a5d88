// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"errors"
	"io"
	"math"
	"testing"
	"testing/iotest"
)

func TestSection(t *testing.T) {
	g := open(t, "")
	ctx := patient(t)
	text := []byte("lies on two nodes")
	section := g.Section(ctx, g.config.SegmentSize-5, int64(len(text)))
	if n, err := section.WriteAt(append(text, '!'), 0); n != len(text) || err != io.ErrShortWrite {
		t.Errorf("%d bytes were written (%v), want %d", n, err, len(text))
	}
	if err := iotest.TestReader(io.NewSectionReader(section, 0, section.Size()), text); err != nil {
		t.Error(err)
	}
	if n, err := section.ReadAt(make([]byte, 9), section.Size()-4); n != 4 || err != io.EOF {
		t.Errorf("%d bytes were read (%v), want 4", n, err)
	}
	for _, outside := range []*Section{g.Section(ctx, g.Size()-1, 2), g.Section(ctx, math.MaxUint64, 2), g.Section(ctx, 0, -1)} {
		if n, err := outside.ReadAt(make([]byte, 1), 1); n != 0 || !errors.Is(err, OutOfRange) {
			t.Errorf("%d bytes were read (%v)", n, err)
		}
	}
}

// Names of regions and locks, and a section of the whole grid, keep out of each other's bytes.
func TestSectionOfTheWholeGrid(t *testing.T) {
	g := openUnprotected(t)
	ctx := patient(t)
	eraser := g
	clear := func() {
		if err := eraser.Write(ctx, 0, make([]byte, eraser.Size())); err != nil {
			t.Fatal(err)
		}
	}
	clear()
	defer clear()
	whole := g.Section(ctx, 0, int64(g.Size()))
	if _, err := whole.WriteAt(make([]byte, g.Size()), 0); err != nil { // which makes room
		t.Fatal(err)
	}
	if _, err := g.CreateRegion(ctx, NewRegion{Name: "section", Length: 64}); err != nil {
		t.Fatal(err)
	}
	if _, err := whole.WriteAt([]byte("last"), int64(g.Size())-4); !errors.Is(err, FailedPrecondition) {
		t.Errorf("names were overwritten (%v)", err)
	}
	if _, err := whole.WriteAt([]byte("first"), 0); err != nil {
		t.Error(err)
	}
	if _, err := g.Region(ctx, "section"); err != nil {
		t.Error(err)
	}
	clear()
	g = open(t, "")
	if _, err := g.Section(ctx, 0, int64(g.Size())).WriteAt([]byte("first"), 0); err != nil {
		t.Fatal(err)
	}
	if _, err := g.CreateRegion(ctx, NewRegion{Name: "section", Length: 64}); !errors.Is(err, FailedPrecondition) {
		t.Errorf("a region was created where a section is (%v)", err)
	}
	shared.do(t, "mcomp", "region", "create", "section", "64", "--over-disk")
}
