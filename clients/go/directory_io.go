// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
)

// Reads and changes the region directory of a running grid.

const scanBytes = 1 << 20 // read size when scanning for bytes in use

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
			end := at + piece
			if end > len(data) {
				end = len(data)
			}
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

// learnNodes makes sure that the nodes of all entries are known, and lets the directory place regions on the added nodes.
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
	d.addedBytes = g.TotalSize() - d.size
	return nil
}

// ensureDirectory reads the directory, creating it if the grid has none.
func (g *Grid) ensureDirectory(ctx context.Context) (*directory, error) {
	d, err := g.directory(ctx)
	for errors.Is(err, NotFound) {
		if err = g.createDirectory(ctx); err == nil {
			d, err = g.directory(ctx)
		}
	}
	return d, err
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

// commit runs a transaction, and reports whether its compares succeeded.
func (g *Grid) commit(ctx context.Context, items ...Item) (bool, error) {
	err := g.Transact(ctx, items...)
	if failedCompares(err) != nil {
		return false, nil
	}
	return err == nil, err
}

// storeEntries atomically writes entries to their slots. It returns false, and changes nothing, if the directory was modified since d was read.
func (g *Grid) storeEntries(ctx context.Context, d *directory, entries ...*regionEntry) (bool, error) {
	defer g.layouts.clear()
	next := *d
	next.generation++
	var items []Item
	for _, e := range entries {
		if e.slot >= next.used {
			next.used = e.slot + 1
		}
		if e.ID >= next.nextID {
			next.nextID = e.ID + 1
		}
		items = append(items, Write(d.entryAddress(e.slot), e.encode()))
	}
	return g.commit(ctx, append([]Item{Compare(d.headerAddress(), d.header), Write(d.headerAddress(), next.encodeHeader())}, items...)...)
}

// createDirectory creates an empty directory if there is none. Other clients may do so concurrently.
func (g *Grid) createDirectory(ctx context.Context) error {
	places := initialSlots(g.config.SegmentSize)
	if g.config.SegmentSize < uint64(places)*dirEntry+dirPage {
		fail := failf(FailedPrecondition, "the grid has no space for a region directory: its nodes need a segment_size of 8 KiB or more")
		return fail.of("create region", nil, nil)
	}
	d := &directory{size: g.Size(), slots: places, generation: 1, nextID: 1}
	used, err := g.findUsed(ctx, d.start(), g.Size())
	if err != nil {
		return err
	}
	if used < g.Size() {
		if _, err = g.directory(ctx); !errors.Is(err, NotFound) {
			return err
		}
		return failf(FailedPrecondition, "the region directory needs the grid from %#x on, and the byte at %#x there is not zero: move what is in use, "+
			"and overwrite it with zeros", d.start(), used).of("create region", nil, nil)
	}
	_, err = g.commit(ctx, Compare(d.headerAddress(), make([]byte, dirHeader)), Write(d.headerAddress(), d.encodeHeader()))
	return err
}

func (d *directory) hasDropped() bool {
	for _, e := range d.entries {
		if e.state == regionDropped {
			return true
		}
	}
	return false
}

// clearDropped completes pending drops: it zeroes the dropped region with this id, or all of them if id is 0, and frees their slots.
func (g *Grid) clearDropped(ctx context.Context, d *directory, id uint64) error {
	most := g.config.MaxMessage / 2
	if most > scanBytes {
		most = scanBytes
	}
	zeros := make([]byte, most)
	for i := range d.entries {
		e := &d.entries[i]
		if e.state != regionDropped || (id != 0 && e.ID != id) {
			continue
		}
		at, err := uint64(0), g.advanceEpochs(ctx, e.Address, e.end())
		if err == nil {
			at, err = g.findUsed(ctx, e.Address, e.end())
		}
		for there := true; there && err == nil && at < e.end(); {
			length := most
			for _, limit := range []uint64{e.end() - at, d.segment - at%d.segment} {
				if limit < length {
					length = limit
				}
			}
			there, err = g.commit(ctx, Compare(d.entryAddress(e.slot), e.encode()[:dirID]), Write(at, zeros[:length]))
			if there {
				at, err = g.findUsed(ctx, at+length, e.end())
			}
		}
		if err == nil {
			err = g.removeEntry(ctx, e.ID)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (g *Grid) removeEntry(ctx context.Context, id uint64) error {
	for {
		d, err := g.directory(ctx)
		if err != nil {
			return err
		}
		done := true
		for i := range d.entries {
			if e := &d.entries[i]; e.ID == id {
				e.state = regionFree
				done, err = g.storeEntries(ctx, d, e)
			}
		}
		if done || err != nil {
			return err
		}
	}
}

// findUsed returns the address of the first non-zero byte in [at, end), or end.
func (g *Grid) findUsed(ctx context.Context, at, end uint64) (uint64, error) {
	return g.scanRange(ctx, at, end, func(data []byte) int { return len(data) - len(bytes.TrimLeft(data, "\x00")) })
}

// findUnused returns the start of the first run of zero pages that is long enough for length bytes, or end.
func (g *Grid) findUnused(ctx context.Context, at, end, length uint64) (uint64, error) {
	zeros := make([]byte, dirPage)
	at = (at + dirPage - 1) / dirPage * dirPage
	first, next := at, at
	stopped, err := g.scanRange(ctx, at, end, func(data []byte) int {
		for page := 0; page < len(data); page += dirPage {
			next += dirPage
			if !bytes.HasPrefix(zeros, data[page:page+dirPage]) {
				first = next
			} else if next-first >= length/dirPage*dirPage {
				return page
			}
		}
		return len(data)
	})
	if err != nil || stopped == end {
		return end, err
	}
	return first, nil
}

// scanRange reads the range in chunks until find returns an offset within a chunk. It returns the corresponding address, or end.
func (g *Grid) scanRange(ctx context.Context, at, end uint64, find func([]byte) int) (uint64, error) {
	buffer := make([]byte, scanBytes)
	for at < end {
		data := buffer
		if end-at < scanBytes {
			data = buffer[:end-at]
		}
		if err := g.Read(ctx, at, data); err != nil {
			return 0, err
		}
		found := find(data)
		at += uint64(found)
		if found < len(data) {
			return at, nil
		}
	}
	return end, nil
}
