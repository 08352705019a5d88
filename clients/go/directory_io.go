// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
)

// Reads the region directory of a running grid.

// directory reads a consistent copy of the region directory.
func (g *Grid) directory(ctx context.Context) (*directory, error) {
	header, again := make([]byte, dirHeader), make([]byte, dirHeader)
	ctx, cancel := g.withTimeout(ctx) // for all reads, which are repeated for as long as the directory changes
	defer cancel()
	read := func(address uint64, into []byte) error {
		err := g.Read(ctx, address, into)
		var denied *Error
		if errors.As(err, &denied) && denied.Status == PermissionDenied {
			denied.Text = "you may not read the region directory, which has the names: " + denied.Text
		}
		return err
	}
	if err := read(g.Size()-dirPage, header); err != nil {
		return nil, err
	}
	for {
		d, fail := decodeDirectory(g.Size(), g.config.SegmentSize, header)
		if fail != nil {
			return nil, fail.of("region", nil, nil)
		}
		data := make([]byte, int(d.used)*dirEntry)
		piece := int(g.config.MaxMessage / dirEntry * dirEntry) // never split an entry across requests
		for at := 0; at < len(data); at += piece {
			end := min(at+piece, len(data))
			if err := read(d.headerAddress()-uint64(len(data)-at), data[at:end]); err != nil {
				return nil, err
			}
		}
		if err := read(d.headerAddress(), again); err != nil {
			return nil, err
		}
		if bytes.Equal(header, again) {
			if fail = d.decode(data); fail != nil {
				return nil, fail.of("region", nil, nil)
			}
			return d, g.learnNodes(ctx, d)
		}
		header, again = again, make([]byte, dirHeader)
	}
}

// learnNodes makes sure that the nodes of all entries are known.
func (g *Grid) learnNodes(ctx context.Context, d *directory) error {
	for i := range d.entries {
		e := &d.entries[i]
		if e.end() > g.TotalSize() {
			if err := g.RefreshNodes(ctx); err != nil {
				return err
			}
		}
		if e.end() > g.TotalSize() {
			return failf(DataLoss, "entry %d of the region directory is damaged: the grid has no node at its address %#x", e.slot, e.Address).of("region", nil, nil)
		}
	}
	return nil
}

// Values of Grid.end: what the end of the grid is known to be used for.
const (
	endUnknown = iota
	endKnown   // the directory is at the end of the grid, or the last node is not responding
	endOwn     // a Section uses it, so nodes refuse to create a directory there; only a restore can add one
)

// checkDirectoryOverlap is called before a Section write that may overlap the directory area. It protects an existing directory, or else reserves the area for
// the Section.
func (g *Grid) checkDirectoryOverlap(ctx context.Context, address uint64, data []byte) error {
	reaches, end := g.overlapsDirectory(address, uint64(len(data))), g.end.Load()
	if end != endUnknown && !reaches {
		return nil
	}
	d, err := g.directory(ctx)
	if errors.Is(err, NotFound) {
		if end == endOwn || len(bytes.Trim(data, "\x00")) == 0 { // writing zeros may be meant to clear space for a directory
			return nil
		}
		g.end.Store(endOwn)
		client := g.newClient() // the reservation is sent in the handshake
		client.end.Store(endOwn)
		defer client.Close()
		ctx, cancel := g.withTimeout(ctx)
		defer cancel()
		return client.Read(ctx, g.directoryStart(), make([]byte, 1))
	}
	g.end.Store(endKnown)
	if err != nil || !reaches { // if the last node is down, the others are still writable
		return nil
	}
	for i := range d.entries {
		if d.entries[i].state == regionInUse {
			return failf(FailedPrecondition, "the grid has the names of its regions and locks from %#x on, and this would overwrite them: let the section end "+
				"there, or create a region", d.start()).of("write", nil, nil)
		}
	}
	return nil
}

// overlapsDirectory reports whether a range has bytes where a new directory would be.
func (g *Grid) overlapsDirectory(address, length uint64) bool {
	return address < g.Size() && address+length > g.directoryStart()
}

// directoryStart returns the address at which a new directory starts.
func (g *Grid) directoryStart() uint64 {
	return g.Size() - dirPage - uint64(initialSlots(g.config.SegmentSize))*dirEntry
}
