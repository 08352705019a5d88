// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"time"
)

const scanBytes = 1 << 20 // read size when scanning for bytes in use

// A Region is a named range of the grid. Accesses beyond its end fail with OutOfRange. If the region is dropped, or an older snapshot without it is restored,
// calls fail with NotFound and change nothing, since its bytes may belong to another region. Addresses returned by At do not have this protection.
type Region struct {
	RegionInfo
	bytes  atomic.Uint64 // current length; less than Length if a restored snapshot had a shorter region
	grid   *Grid
	slot   uint32 // slot of the region's directory entry
	epochs epochs // node epochs when the region was last seen in the directory (see epochs.go)
}

// A NewRegion specifies a region to create.
type NewRegion struct {
	Name      string
	Length    uint64   // length in bytes; with a Type, either 0 or the size of the array
	Type      string   // array element type in numpy notation: "<f8", "f8" or "float64"
	Shape     []uint64 // array dimensions
	Alignment uint64   // a power of 2. Default 64, or 4096 for regions of at least 4096 bytes
	OnNode    bool     // confine the region to Node; otherwise any node with space is used, or several if necessary
	Node      int
	InPlace   bool // name the existing bytes at At; they are preserved, even when the region is dropped
	At        uint64
	OrOpen    bool // open an existing region of this name if its length, type and shape match
}

// Region opens the named region. A NotFound error suggests the closest existing name.
func (g *Grid) Region(ctx context.Context, name string) (*Region, error) {
	d, err := g.directory(ctx)
	if err != nil {
		return nil, err
	}
	e, fail := d.find(name)
	if fail != nil {
		return nil, fail.of("region", nil, nil)
	}
	return g.regionOf(e), nil
}

// regionOf returns a Region for a directory entry.
func (g *Grid) regionOf(e *regionEntry) *Region {
	r := &Region{RegionInfo: e.RegionInfo, grid: g, slot: e.slot, epochs: make(epochs, len(g.nodes))}
	r.bytes.Store(r.Length)
	return r
}

// Regions returns all regions, sorted by address.
func (g *Grid) Regions(ctx context.Context) (all []RegionInfo, err error) {
	d, err := g.directory(ctx)
	if errors.Is(err, NotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, e := range d.entries {
		if e.state == regionInUse {
			all = append(all, e.RegionInfo)
		}
	}
	return all, nil
}

// CreateRegion allocates and names a range of unnamed, zero bytes. Errors: AlreadyExists, InvalidArgument, and ResourceExhausted if there is no space.
func (g *Grid) CreateRegion(ctx context.Context, spec NewRegion) (*Region, error) {
	return g.createRegion(ctx, spec, nil)
}

// createRegion implements CreateRegion. For a later part of a dictionary, first is the first part, and errMoved is returned if that was dropped.
func (g *Grid) createRegion(ctx context.Context, spec NewRegion, first *partRegion) (*Region, error) {
	e, fail := g.newEntry(&spec)
	if fail != nil {
		return nil, fail.of("create region", nil, nil)
	}
	var used [][2]uint64
	for {
		d, err := g.directory(ctx)
		if errors.Is(err, NotFound) {
			if err = g.createDirectory(ctx); err == nil {
				continue
			}
		}
		if err != nil {
			return nil, err
		}
		if first != nil {
			if there, _ := d.find(first.region); there == nil || there.ID != first.id {
				return nil, errMoved
			}
		}
		if there, _ := d.find(e.Name); there != nil {
			if spec.OrOpen && there.Length == e.Length && there.Type == e.Type && sameShape(there.Shape, e.Shape) {
				return g.regionOf(there), nil
			}
			return nil, failf(AlreadyExists, "region %s exists already, with %d bytes", e.Name, there.Length).of("create region", nil, nil)
		}
		if done, err := g.tryCreate(ctx, d, &spec, e, &used); err != nil || done {
			return g.regionOf(e), err
		}
	}
}

// tryCreate makes one attempt to create the region, based on directory d.
func (g *Grid) tryCreate(ctx context.Context, d *directory, spec *NewRegion, e *regionEntry, used *[][2]uint64) (done bool, err error) {
	place, found := d.freeSlot()
	e.slot = place
	if spec.InPlace {
		other := d.firstOverlap(e.Address, e.end())
		if e.Address >= d.start() || e.Length > d.start()-e.Address {
			return false, failf(OutOfRange, "a region may extend up to %#x: only the region directory follows", d.start()).of("create region", nil, nil)
		}
		if other != nil && other.state == regionInUse {
			return false, failf(AlreadyExists, "region %s has bytes of this range", other.Name).of("create region", nil, nil)
		}
		found = found && other == nil
	} else if found {
		node := -1
		if spec.OnNode {
			node = spec.Node
		}
		e.Address, found = d.chooseAddress(e.Length, e.Alignment, node, *used)
	}
	if !found {
		if !d.hasDropped() {
			hint := ""
			if len(*used) > 0 {
				hint = " (bytes that are not zero count as in use, also where they have no name)"
			}
			fail := failf(ResourceExhausted, "there are no %d bytes in a row that are free%s, or the directory is full: drop a region that is not needed",
				e.Length, hint)
			return false, fail.of("create region", nil, nil)
		}
		return false, g.clearDropped(ctx, d, 0)
	}
	if err = g.advanceEpochs(ctx, e.Address, e.end()); err != nil {
		return false, err
	}
	if !spec.InPlace {
		at, err := g.findUsed(ctx, e.Address, e.end())
		if err != nil {
			return false, err
		}
		if at < e.end() { // the range has unnamed data
			to, err := g.findUnused(ctx, at+1, d.start(), e.Length)
			*used = append(*used, [2]uint64{at / dirPage * dirPage, to})
			return false, err
		}
	}
	e.ID = d.nextID
	return g.storeEntries(ctx, d, e)
}

// newEntry validates a region's specification and builds its directory entry.
func (g *Grid) newEntry(spec *NewRegion) (*regionEntry, *Error) {
	e := &regionEntry{state: regionInUse, RegionInfo: RegionInfo{Name: spec.Name, Address: spec.At, Length: spec.Length, Type: spec.Type,
		Shape: append([]uint64(nil), spec.Shape...), Alignment: spec.Alignment, Created: time.Now(), InPlace: spec.InPlace, OneNode: spec.OnNode}}
	if !regionName.MatchString(e.Name) {
		return nil, failf(InvalidArgument, "%q is not a name for a region: use 1 to 64 letters, digits and characters of '._-/', beginning with a letter", e.Name)
	}
	if e.Type != "" || len(e.Shape) > 0 {
		e.Type = canonicalType(e.Type)
		taken := arrayBytes(e.Type, e.Shape)
		if taken == 0 || (e.Length != 0 && e.Length != taken) {
			return nil, failf(InvalidArgument, "an array of type %q and shape %v takes %d bytes", e.Type, e.Shape, taken)
		}
		e.Length = taken
	}
	if e.Length == 0 {
		return nil, failf(InvalidArgument, "a region needs a length, or type and shape of an array")
	}
	if e.Alignment == 0 {
		switch {
		case e.InPlace:
			e.Alignment = 1
		case e.Length >= dirPage:
			e.Alignment = dirPage
		default:
			e.Alignment = 64
		}
	}
	if e.Alignment&(e.Alignment-1) != 0 || e.Address%e.Alignment != 0 {
		return nil, failf(InvalidArgument, "the alignment of %d is not a power of 2, or the address %#x no multiple of it", e.Alignment, e.Address)
	}
	k := g.config.SegmentSize
	if spec.OnNode && (spec.Node < 0 || spec.Node >= len(g.nodes) ||
		(e.InPlace && (e.Address/k != uint64(spec.Node) || e.Length > k-e.Address%k))) {
		return nil, failf(InvalidArgument, "there is no node %d, or the bytes do not all lie there", spec.Node)
	}
	return e, nil
}

// GrowRegion extends a region to length bytes. If the bytes after it are not free, it fails with ResourceExhausted and reports the maximum length. The data
// does not move and remains usable throughout. An array grows along its first dimension.
func (g *Grid) GrowRegion(ctx context.Context, name string, length uint64) (*Region, error) {
	for {
		d, err := g.directory(ctx)
		if err != nil {
			return nil, err
		}
		there, fail := d.find(name)
		if fail != nil {
			return nil, fail.of("grow region", nil, nil)
		}
		e := *there
		row := uint64(1)
		if e.Type != "" {
			row = 0
			if len(e.Shape) > 0 {
				row = e.Length / e.Shape[0]
			}
		}
		if length < e.Length || row == 0 || length%row != 0 {
			return nil, failf(InvalidArgument, "region %s has %d bytes and cannot have %d: only more, in whole rows", name, e.Length, length).of("grow region", nil, nil)
		}
		if length == e.Length {
			return g.regionOf(&e), nil
		}
		limit := d.start()
		next := d.firstOverlap(e.end(), limit)
		if next != nil {
			limit = next.Address
		}
		if border := (e.Address/d.segment + 1) * d.segment; border < limit {
			stays, head := e.OneNode, make([]byte, 5)
			// check the contents too: an application may use such a name for its own data
			if !stays && e.end() <= border && holdsStructure(e.Name) && e.Type == "" {
				if err = g.Read(ctx, e.Address, head); err != nil {
					return nil, err
				}
				stays = string(head) == "mcomp"
			}
			if stays {
				limit = border
			}
		}
		fits := length <= limit-e.Address
		if !fits && next != nil && next.state == regionDropped {
			if err = g.clearDropped(ctx, d, next.ID); err != nil {
				return nil, err
			}
			continue
		}
		if fits {
			if err = g.advanceEpochs(ctx, e.end(), e.Address+length); err != nil {
				return nil, err
			}
			if limit, err = g.findUsed(ctx, e.end(), e.Address+length); err != nil {
				return nil, err
			}
		}
		if length > limit-e.Address {
			return nil, failf(ResourceExhausted, "region %s cannot have more than %d bytes where it is, since the bytes after it are in use or on another node", name,
				limit-e.Address).of("grow region", nil, nil)
		}
		e.Length = length
		if e.Type != "" {
			e.Shape = append([]uint64{length / row}, e.Shape[1:]...)
		}
		if done, err := g.storeEntries(ctx, d, &e); err != nil || done {
			return g.regionOf(&e), err
		}
	}
}

// DropRegion removes a region and zeroes its bytes, unless it was created InPlace. The name can be reused immediately. Dropping "dict/NAME" also drops the
// dictionary's regions on other nodes.
func (g *Grid) DropRegion(ctx context.Context, name string) error {
	for {
		d, err := g.directory(ctx)
		if err != nil {
			return err
		}
		all, fail := d.markDropped(name)
		if fail != nil {
			return fail.of("drop region", nil, nil)
		}
		done, err := g.storeEntries(ctx, d, all...)
		if err != nil {
			return err
		}
		for i := 0; done && i < len(all) && err == nil; i++ {
			if e := all[i]; e.InPlace {
				err = g.advanceEpochs(ctx, e.Address, e.end())
			} else {
				err = g.clearDropped(ctx, d, e.ID)
			}
		}
		if done {
			return err
		}
	}
}

// markDropped marks the entries of a region and of its other parts as dropped, and returns them.
func (d *directory) markDropped(name string) (all []*regionEntry, fail *Error) {
	found, fail := d.find(name)
	if fail != nil {
		return nil, fail
	}
	if whole := found.partOf(); whole != "" {
		if there, _ := d.find(whole); there != nil {
			return nil, failf(FailedPrecondition, "region %s is a part of the dictionary in %s: drop that", name, whole)
		}
	}
	for i := range d.entries {
		if e := &d.entries[i]; e.state == regionInUse && (e.Name == name || e.partOf() == name) {
			if e.state = regionDropped; e.InPlace {
				e.state = regionFree
			}
			all = append(all, e)
		}
	}
	return all, nil
}

// ---- accessing a region ----

// At returns the grid address of a range within the region, for calls that take addresses. A transaction that spans regions should include the Fence of each.
func (r *Region) At(offset, length uint64) (uint64, error) {
	if has := r.bytes.Load(); offset > has || length > has-offset {
		return 0, failf(OutOfRange, "%d bytes from byte %d on are not within region %s, which has %d bytes", length, offset, r.Name, has).of("region", nil, nil)
	}
	return r.Address + offset, nil
}

// Read fills into with the region's bytes starting at offset.
func (r *Region) Read(ctx context.Context, offset uint64, into []byte) error {
	address, err := r.At(offset, uint64(len(into)))
	if err != nil {
		return err
	}
	return r.transfer(ctx, "read", Read(address, into))
}

// Write writes data to the region starting at offset.
func (r *Region) Write(ctx context.Context, offset uint64, data []byte) error {
	address, err := r.At(offset, uint64(len(data)))
	if err != nil {
		return err
	}
	return r.transfer(ctx, "write", Write(address, data))
}

// Watch is like Grid.Watch for a range within the region. It stops with NotFound as soon as the region no longer exists.
func (r *Region) Watch(ctx context.Context, offset, length uint64) func(yield func(Change, error) bool) {
	address, err := r.At(offset, length)
	if err != nil {
		return func(yield func(Change, error) bool) { yield(Change{}, err) }
	}
	return r.grid.watch(ctx, address, length, r)
}

// Section returns the region as an io.ReaderAt and io.WriterAt.
func (r *Region) Section(ctx context.Context) *Section {
	section := r.grid.Section(ctx, r.Address, int64(r.Length))
	section.bytes = regionBytes{r}
	return section
}

// ---- directory I/O ----

// directory reads a consistent copy of the region directory.
func (g *Grid) directory(ctx context.Context) (*directory, error) {
	header, again := make([]byte, dirHeader), make([]byte, dirHeader)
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
			return d, nil
		}
		header, again = again, make([]byte, dirHeader)
	}
}

// Values of Grid.end: what the end of the grid is known to be used for.
const (
	endUnknown = iota
	endKnown   // the directory is there, or the last node is not responding
	endOwn     // a Section uses it, so nodes refuse to create a directory there; only a restore can add one
)

// checkDirectoryOverlap is called before a Section write that may overlap the directory area. It protects an existing directory, or else reserves the area for
// the Section.
func (g *Grid) checkDirectoryOverlap(ctx context.Context, address uint64, data []byte) error {
	reaches, end := address+uint64(len(data)) > g.directoryStart(), g.end.Load()
	if end != endUnknown && !reaches {
		return nil
	}
	d, err := g.directory(ctx)
	if errors.Is(err, NotFound) {
		if end == endOwn || len(bytes.Trim(data, "\x00")) == 0 { // writing zeros may be meant to clear space for a directory
			return nil
		}
		g.end.Store(endOwn)
		client := newGrid(g.config, g.identity) // the reservation is sent in the handshake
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

func sameShape(a, b []uint64) bool {
	for i := range a {
		if len(a) != len(b) || a[i] != b[i] {
			return false
		}
	}
	return len(a) == len(b)
}
