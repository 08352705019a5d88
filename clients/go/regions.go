// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
)

// A Region is a named range of the grid. Accesses beyond its end fail with OutOfRange. If the region is dropped, or an older snapshot without it is restored,
// calls fail with NotFound and change nothing, since its bytes may belong to another region. Addresses returned by At do not have this protection.
type Region struct {
	RegionInfo
	bytes  atomic.Uint64 // current length; less than Length if a restored snapshot had a shorter region
	grid   *Grid
	entry  regionEntry // the directory entry when the region was opened
	epochs epochs      // node epochs when the region was last seen in the directory (see epochs.go)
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
	OrOpen    bool // open an existing region of this name if its length, type and shape match, or have grown from these
}

// Region opens the named region. A NotFound error suggests the closest existing name. In a secured grid, a name that the user may not use fails with
// PermissionDenied, whether or not the region exists.
func (g *Grid) Region(ctx context.Context, name string) (*Region, error) {
	return g.openRegion(ctx, name, g.anyNode()...)
}

// openRegion is like Region, but asks only the directory's node and the fallback nodes.
func (g *Grid) openRegion(ctx context.Context, name string, fallback ...int) (*Region, error) {
	_, e, err := g.findEntry(ctx, "region", name, fallback...)
	if err != nil {
		return nil, err
	}
	return g.regionOf(e), nil
}

// findEntry returns the result of search, and the entry of a region. If there is none, the error is PermissionDenied for a name that the user may not
// see, and otherwise NotFound.
func (g *Grid) findEntry(ctx context.Context, op, name string, fallback ...int) (d *directory, e *regionEntry, err error) {
	if d, err = g.search(ctx, name, fallback...); err == nil && d.lookUp(name) == nil {
		if all, problem := g.search(ctx, ""); problem == nil && all.lookUp(name) == nil {
			d = all // for suggesting a similar name
		}
	}
	if err == nil {
		var fail *Error
		if e, fail = d.find(name); fail != nil {
			err = fail.of(op, nil, nil)
		}
	}
	if errors.Is(err, NotFound) {
		if problem := g.checkName(ctx, op, name); problem != nil {
			err = problem
		}
	}
	return d, e, err
}

// lookUpRegion returns the entry of a region, or nil if the user sees none of this name.
func (g *Grid) lookUpRegion(ctx context.Context, name string, fallback ...int) (*regionEntry, error) {
	d, err := g.search(ctx, name, fallback...)
	if errors.Is(err, NotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return d.lookUp(name), nil
}

// regionOf returns a Region for a directory entry.
func (g *Grid) regionOf(e *regionEntry) *Region {
	r := &Region{RegionInfo: e.RegionInfo, grid: g, entry: *e, epochs: make(epochs, g.listedNodes())}
	r.bytes.Store(r.Length)
	return r
}

// Regions returns all regions that the user may see, sorted by address.
func (g *Grid) Regions(ctx context.Context) (all []RegionInfo, err error) {
	if all, err = g.listRegions(ctx); err != nil {
		return nil, err
	}
	return g.withFullNames(ctx, all), nil
}

// listRegions is like Regions, but leaves long names hashed.
func (g *Grid) listRegions(ctx context.Context) (all []RegionInfo, err error) {
	d, err := g.search(ctx, "")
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

// CreateRegion allocates and names a range of unnamed, zero bytes. Errors: AlreadyExists, InvalidArgument, and ResourceExhausted if there is no space or
// the user's quota is used up.
func (g *Grid) CreateRegion(ctx context.Context, spec NewRegion) (*Region, error) {
	if fail := firstError(g.checkNewRegionName(spec.Name), checkPlacement(&spec)); fail != nil {
		return nil, fail.of("create region", nil, nil)
	}
	region, err := g.createWithAnyName(ctx, spec)
	if err == nil && spec.InPlace && region.Address != spec.At {
		return nil, failf(AlreadyExists, "region %s exists already, but at %#x: drop it, or omit InPlace and use its own address", region.Name,
			region.Address).of("create region", nil, nil)
	}
	return region, err
}

// createWithAnyName is like CreateRegion, but also accepts reserved names and stored spellings.
func (g *Grid) createWithAnyName(ctx context.Context, spec NewRegion) (*Region, error) {
	e, fail := g.newEntry(&spec)
	if fail != nil {
		return nil, fail.of("create region", nil, nil)
	}
	if (spec.OnNode && spec.Node >= len(g.nodes)) || (spec.InPlace && spec.At >= g.Size()) {
		if err := g.RefreshNodes(ctx); err != nil {
			return nil, err
		}
	}
	if spec.OnNode && spec.Node >= g.TotalNodes() {
		return nil, failf(InvalidArgument, "there is no node %d: the grid has %d", spec.Node, g.TotalNodes()).of("create region", nil, nil)
	}
	return g.requestRegion(ctx, &spec, e)
}

// openExisting returns the region that has the name of the new entry e, if it matches e or has grown from it.
func (g *Grid) openExisting(there, e *regionEntry) (*Region, error) {
	remedy := "drop"
	if there.Type == e.Type && sameRows(there.Shape, e.Shape) {
		if there.Length >= e.Length {
			return g.regionOf(there), nil
		}
		remedy = "grow"
	}
	return nil, failf(AlreadyExists, "region %s exists already, with %s, not %s: %s it, or choose another name", e.Name, there.formatLayout(),
		e.formatLayout(), remedy).of("create region", nil, nil)
}

func (e *regionEntry) formatLayout() string {
	if e.Type == "" {
		return fmt.Sprintf("%d bytes", e.Length)
	}
	return fmt.Sprintf("type %s and shape %v", e.Type, e.Shape)
}

// newEntry validates a region's specification and returns it as a directory entry.
func (g *Grid) newEntry(spec *NewRegion) (*regionEntry, *Error) {
	e := &regionEntry{state: regionInUse, Name: shownName(spec.Name), Address: spec.At, Length: spec.Length, Type: spec.Type,
		Shape: append([]uint64(nil), spec.Shape...), Alignment: spec.Alignment, Created: uniqueCreationTime(), InPlace: spec.InPlace, OneNode: spec.OnNode}
	if fail := checkRegionName(spec.Name); fail != nil {
		return nil, fail
	}
	if e.Type != "" || len(e.Shape) > 0 {
		if e.Type = canonicalType(e.Type); e.Type == "" {
			return nil, failf(InvalidArgument, "%q is not the type of an array's elements: write it as numpy does, such as f8, uint8 or >i4", spec.Type)
		}
		taken := arrayBytes(e.Type, e.Shape)
		if taken == 0 || (e.Length != 0 && e.Length != taken) {
			return nil, failf(InvalidArgument, "an array of type %q and shape %v takes %d bytes", e.Type, e.Shape, taken)
		}
		e.Length = taken
	}
	if e.Length == 0 {
		return nil, failf(InvalidArgument, "a region needs a length, or type and shape of an array")
	}
	if e.Alignment != 0 && (e.Alignment&(e.Alignment-1) != 0 || e.Address%e.Alignment != 0) {
		return nil, failf(InvalidArgument, "the alignment of %d is not a power of 2, or the address %#x no multiple of it", e.Alignment, e.Address)
	}
	k := g.config.SegmentSize
	if spec.OnNode && (spec.Node < 0 || (e.InPlace && (e.Address/k != uint64(spec.Node) || e.Length > k-e.Address%k))) {
		return nil, failf(InvalidArgument, "there is no node %d, or the bytes do not all lie there", spec.Node)
	}
	return e, nil
}

// GrowRegion extends a region to length bytes. An array grows along its first dimension. The data remains usable throughout. If the bytes after the region are
// not free, the servers move a dictionary, queue or log to where it fits. Other regions never move: the call fails with ResourceExhausted and reports the
// maximum length.
func (g *Grid) GrowRegion(ctx context.Context, name string, length uint64) (*Region, error) {
	return g.growOrMigrate(ctx, name, length, false)
}

// growInPlace extends a region without moving it.
func (g *Grid) growInPlace(ctx context.Context, name string, length uint64) (*Region, error) {
	for {
		_, e, err := g.findEntry(ctx, "grow region", name)
		if err != nil {
			return nil, err
		}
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
			return g.regionOf(e), nil
		}
		if region, err := g.requestGrowth(ctx, e, length); !errors.Is(err, errMoved) {
			return region, err
		}
	}
}

// holdsStructure reports whether a region holds a dictionary, queue or log. It checks the contents too: an application may use such a name for its own data.
func (g *Grid) holdsStructure(ctx context.Context, e *regionEntry) (bool, error) {
	magic := make([]byte, 5)
	if !holdsStructure(e.Name) || e.Type != "" || e.Length < uint64(len(magic)) {
		return false, nil
	}
	err := g.Read(ctx, e.Address, magic)
	return err == nil && string(magic) == "mcomp", err
}

// DropRegion removes a region and zeroes its bytes, unless it was created InPlace. The name can be reused immediately. Dropping "dict/NAME" also drops the
// dictionary's regions on other nodes.
func (g *Grid) DropRegion(ctx context.Context, name string) error {
	defer g.near.invalidateRegion(shownName(name))
	d, found, err := g.findEntry(ctx, "drop region", name)
	if err != nil {
		return err
	}
	return g.requestDrop(ctx, d, found, &pbDropRegion{Region: found.key()})
}

// sameRows reports whether two shapes differ at most in their first dimension.
func sameRows(a, b []uint64) bool {
	if len(a) != len(b) {
		return false
	}
	for i := 1; i < len(a); i++ {
		if a[i] != b[i] {
			return false
		}
	}
	return true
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
func (r *Region) Watch(ctx context.Context, offset, length uint64) iter.Seq2[Change, error] {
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
