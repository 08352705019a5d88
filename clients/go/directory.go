// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"math/bits"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Binary format of the region directory, as described in docs/internals/regions.md. This file does no I/O.

const (
	dirPage       = 4096
	dirHeader     = 40
	dirEntry      = 256
	dirSlotsMax   = 1008
	dirMagic      = "mcompdir"
	dirVersion    = 1
	dimensionsMax = 8

	extendedAddressAt = 208 // offset of the address in an extended entry

	regionFree    = 0
	regionInUse   = 1
	regionDropped = 2 // dropped, but not yet zeroed

	flagInPlace   = 1
	flagOneNode   = 2
	flagProtected = 4
	flagExtended  = 8
	flagSuspect   = 16

	dictPrefix = "dict/" // name prefix of regions that hold dictionaries
	jobsPrefix = "jobs/" // name prefix of regions that hold job queues
	logPrefix  = "log/"  // name prefix of regions that hold event logs
)

// laterPart matches the region names "dict-1/NAME", "dict-2/NAME" and so on of a sharded dictionary, whose first part is "dict/NAME".
var laterPart = regexp.MustCompile(`^dict-(?:[1-9][0-9]?|1[0-9][0-9]|2[0-4][0-9]|25[0-5])/(.+)$`)

// partName returns the region name of a part, given the region name of the first part.
func partName(whole string, number int) string {
	if number == 0 {
		return whole
	}
	return fmt.Sprintf("dict-%d/%s", number, strings.TrimPrefix(whole, dictPrefix))
}

// firstPartName returns the region name of the first part if name is that of a later part, or "" otherwise.
func firstPartName(name string) string {
	if match := laterPart.FindStringSubmatch(name); match != nil {
		return dictPrefix + match[1]
	}
	return ""
}

// partOf is like firstPartName, but also checks the region's attributes, because an application may have chosen such a name for its own data.
func (r *RegionInfo) partOf() string {
	if r.OneNode && !r.InPlace && r.Type == "" && r.Alignment >= partAlignment {
		return firstPartName(r.Name)
	}
	return ""
}

// holdsStructure reports whether a region name denotes a dictionary, queue or log. Such a region is confined to one node.
func holdsStructure(name string) bool {
	return strings.HasPrefix(name, dictPrefix) || strings.HasPrefix(name, jobsPrefix) || strings.HasPrefix(name, logPrefix) || firstPartName(name) != ""
}

var (
	regionName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9._/-]{0,63}$`)
	regionType = regexp.MustCompile(`^[<>|](?:[biufcSV]([1-9][0-9]*)|U([1-9][0-9]*)|[mM]([1-9][0-9]*)(?:\[[A-Za-z0-9]+\])?)$`)
)

// A RegionInfo describes a region as recorded in the directory.
type RegionInfo struct {
	Name      string
	Address   uint64 // address of the first byte
	Length    uint64 // length in bytes
	Type      string // array element type in numpy notation, such as "<f8", or "" if the region is not an array
	Shape     []uint64
	ID        uint64 // region id, never reused within a grid
	Alignment uint64
	Created   time.Time // creation time, by the creating client's clock
	InPlace   bool      // created with InPlace: dropping the region preserves its bytes
	OneNode   bool      // created with OnNode: the region never extends beyond that node
}

func (r *RegionInfo) end() uint64 { return r.Address + r.Length }

type regionEntry struct {
	RegionInfo
	slot, state uint32
	hashes      hashRange // set for a part of a split dictionary
	protected   bool      // the hash range is valid, and the entry may be extended
	extended    bool      // the region is on added nodes
	suspect     bool      // a recovery could not verify whose data the region holds, so it grants no rights by name
	placeholder uint64    // if extended, the address of the placeholder
}

// An entryLayout has the offsets of the fields that an extended entry stores elsewhere.
type entryLayout struct{ address, length, elementType, dimensions int }

func (e *regionEntry) layout() entryLayout {
	if e.extended {
		return entryLayout{extendedAddressAt, 216, 224, 76}
	}
	return entryLayout{16, 24, 48, 72}
}

type directory struct {
	size, segment      uint64
	slots, used        uint32
	generation, nextID uint64
	entries            []regionEntry // entries that are not free, sorted by address
	isCached           bool          // the entries come from the name table of another node than the directory's
}

// typeBytes returns the element size of a type, or 0 if the type is invalid.
func typeBytes(name string) uint64 {
	match := regionType.FindStringSubmatch(name)
	if match == nil || len(name) > 24 {
		return 0
	}
	n, err := strconv.ParseUint(match[1]+match[2]+match[3], 10, 31)
	if err != nil {
		return 0
	}
	if match[2] != "" { // Unicode strings have 4 bytes per character
		n *= 4
	}
	return n
}

// numberNames maps numeric type codes to their numpy aliases on 64-bit Linux.
var numberNames = map[string]string{
	"b1": "? bool", "i1": "b byte int8", "u1": "B ubyte uint8", "i2": "h short int16", "u2": "H ushort uint16", "i4": "i intc int32",
	"u4": "I uintc uint32", "i8": "l q p int long longlong intp int64", "u8": "L Q P uint ulong ulonglong uintp uint64", "f2": "e half float16",
	"f4": "f single float32", "f8": "d double float float64", "f16": "g longdouble float128", "c8": "F csingle complex64",
	"c16": "D cdouble complex complex128", "c32": "G clongdouble complex256",
}

var (
	typeParts = regexp.MustCompile(`^([<>=|]?)(.*)$`)
	timeType  = regexp.MustCompile(`^(?:(datetime64|M8)|timedelta64|m8)(.*)$`)
	// numpyType matches the types that numpy has. The directory's format also allows others, such as "<f1".
	numpyType = regexp.MustCompile(`^[<>|](?:b1|[iu][1248]|f(?:[248]|16)|c(?:8|16|32)|[SUV]\d+|[mM]8(?:\[\d{0,9}(?:[YMWDhm]|[munpfa]?s)\])?)$`)
)

func isNumpyType(name string) bool {
	return typeBytes(name) != 0 && numpyType.MatchString(name)
}

// canonicalType converts a numpy alias such as "f8", "float64" or "double" to its canonical form, "<f8". It returns "" for an unknown name.
func canonicalType(name string) string {
	if isNumpyType(name) {
		return name
	}
	parts := typeParts.FindStringSubmatch(name)
	if parts == nil {
		return ""
	}
	order, code, known := "<", parts[2], strings.HasPrefix(parts[2], "U")
	for number, names := range numberNames {
		for one := range strings.FieldsSeq(names + " " + number) {
			if one == parts[2] {
				code, known = number, true
			}
		}
	}
	if unit := timeType.FindStringSubmatch(code); unit != nil {
		known = true
		if code = "m8" + unit[2]; unit[1] != "" {
			code = "M8" + unit[2]
		}
	}
	if isBytes := strings.HasPrefix(code, "S") || strings.HasPrefix(code, "V"); isBytes || code == "b1" || code == "i1" || code == "u1" {
		order, known = "|", true
	} else if parts[1] == ">" {
		order = ">"
	}
	if !known || !isNumpyType(order+code) {
		return ""
	}
	return order + code
}

// arrayBytes returns the size of an array, or 0 if its type or shape is invalid.
func arrayBytes(name string, shape []uint64) uint64 {
	all := typeBytes(name)
	for _, n := range shape {
		high, low := bits.Mul64(all, n)
		if high != 0 {
			return 0
		}
		all = low
	}
	if len(shape) > dimensionsMax {
		return 0
	}
	return all
}

func (d *directory) headerAddress() uint64 { return d.size - dirPage }

func (d *directory) start() uint64 {
	return (d.headerAddress() - uint64(d.slots)*dirEntry) / dirPage * dirPage
}

func (d *directory) entryAddress(place uint32) uint64 {
	return d.headerAddress() - (uint64(place)+1)*dirEntry
}

// initialSlots returns the number of entry slots in a new directory.
func initialSlots(segment uint64) uint32 {
	pages := min(max(segment/16/dirPage, 2), dirSlotsMax*dirEntry/dirPage+1)
	return uint32((pages - 1) * dirPage / dirEntry)
}

// A patch replaces a range of a snapshot during a restore. If data is nil, the range is zeroed.
type patch struct {
	address, length uint64
	data            []byte
}

// relocate returns the patches that move the directory to the end of a grid with a different size or segment size.
func (d *directory) relocate(size, segment uint64) ([]patch, *Error) {
	m := *d
	m.size, m.segment, m.slots, m.generation = size, segment, initialSlots(segment), d.generation+1
	if m.slots < d.slots || m.start() < d.start() { // a larger directory might overlap a region
		m.slots = d.slots
	}
	m.slots = min(m.slots, uint32((segment-dirPage)/dirEntry))
	if m.slots < d.used {
		return nil, failf(FailedPrecondition, "the region directory has %d entries, and a node of this grid has space for only %d", d.used, m.slots)
	}
	if size == d.size && m.slots == d.slots {
		return nil, nil
	}
	data, end := make([]byte, size-m.start()), d.size
	for i := range d.entries {
		copy(data[m.entryAddress(d.entries[i].slot)-m.start():], d.entries[i].encode())
	}
	copy(data[m.headerAddress()-m.start():], m.encodeHeader())
	end = min(end, m.start())
	return []patch{{d.start(), end - d.start(), nil}, {m.start(), uint64(len(data)), data}}, nil
}

func decodeDirectory(size, segment uint64, header []byte) (*directory, *Error) {
	le := binary.LittleEndian
	if !bytes.HasPrefix(header, []byte(dirMagic)) {
		return nil, failf(NotFound, "the grid has no regions yet")
	}
	if version := le.Uint32(header[8:]); version != dirVersion {
		return nil, failf(FailedPrecondition, "the grid's region directory has format %d, and this package knows only format %d: update it", version, dirVersion)
	}
	d := &directory{size: size, segment: segment, slots: le.Uint32(header[12:]), generation: le.Uint64(header[16:]), nextID: le.Uint64(header[24:]),
		used: le.Uint32(header[32:])}
	if d.slots == 0 || d.used > d.slots || d.nextID == 0 || uint64(d.slots)*dirEntry+dirPage > segment {
		return nil, failf(DataLoss, "the region directory is damaged: a program wrote over its header, the last 4096 bytes of the grid")
	}
	return d, nil
}

func (d *directory) encodeHeader() []byte {
	le, out := binary.LittleEndian, make([]byte, dirHeader)
	copy(out, dirMagic)
	le.PutUint32(out[8:], dirVersion)
	le.PutUint32(out[12:], d.slots)
	le.PutUint64(out[16:], d.generation)
	le.PutUint64(out[24:], d.nextID)
	le.PutUint32(out[32:], d.used)
	return out
}

// decode parses the entries of all slots that have ever been used. data holds the last slot first.
func (d *directory) decode(data []byte) *Error {
	d.entries = nil
	for place := uint32(0); place < d.used; place++ {
		at := len(data) - (int(place)+1)*dirEntry
		e, valid := d.decodeEntry(data[at : at+dirEntry])
		if !valid {
			return failf(DataLoss, "entry %d of the region directory is damaged: a program wrote over it", place)
		}
		if e.slot = place; e.state != regionFree {
			d.entries = append(d.entries, e)
		}
	}
	slices.SortFunc(d.entries, func(a, b regionEntry) int { return cmp.Compare(a.Address, b.Address) })
	return nil
}

// decodeString returns the content of a NUL-padded field, and reports whether the padding is valid.
func decodeString(field []byte) (string, bool) {
	trimmed := bytes.TrimRight(field, "\x00")
	return string(trimmed), bytes.IndexByte(trimmed, 0) < 0
}

func (d *directory) decodeEntry(data []byte) (e regionEntry, valid bool) {
	le := binary.LittleEndian
	e.ID, e.state = le.Uint64(data), le.Uint32(data[8:])
	if e.ID == 0 && e.state == regionFree {
		return e, true
	}
	flags := le.Uint32(data[12:])
	e.protected, e.extended, e.suspect = flags&flagProtected != 0, flags&flagExtended != 0, flags&flagSuspect != 0
	at := e.layout()
	dimensions := le.Uint32(data[at.dimensions:])
	e.Address, e.Length, e.Alignment = le.Uint64(data[at.address:]), le.Uint64(data[at.length:]), le.Uint64(data[32:])
	if e.protected {
		e.hashes = hashRange{le.Uint32(data[248:]), le.Uint32(data[252:])}
	}
	placed := e.Address < d.start() && e.Length <= d.start()-e.Address
	if e.extended {
		e.placeholder = le.Uint64(data[16:])
		placed = e.protected && e.placeholder < d.start() && e.Address >= d.size && e.end() > e.Address && (e.end()-1)/d.segment < nodesMax
	}
	e.Created = time.Unix(0, int64(le.Uint64(data[40:])))
	e.InPlace, e.OneNode = flags&flagInPlace != 0, flags&flagOneNode != 0
	var named, typed bool
	e.Type, typed = decodeString(data[at.elementType:][:24])
	e.Name, named = decodeString(data[80:144])
	if e.ID == 0 || (e.state != regionInUse && e.state != regionDropped) || !named || !typed || !regionName.MatchString(e.Name) || dimensions > dimensionsMax ||
		e.Length == 0 || !placed || (e.hashes.isSet() && e.hashes.first >= e.hashes.last) {
		return e, false
	}
	e.Name = shownName(e.Name)
	for i := 0; i < int(dimensions); i++ {
		e.Shape = append(e.Shape, le.Uint64(data[144+8*i:]))
	}
	return e, (e.Type == "" && dimensions == 0) || arrayBytes(e.Type, e.Shape) == e.Length
}

func (e *regionEntry) encode() []byte {
	le, out := binary.LittleEndian, make([]byte, dirEntry)
	if e.state == regionFree {
		return out
	}
	flags := uint32(0)
	if e.InPlace {
		flags |= flagInPlace
	}
	if e.OneNode {
		flags |= flagOneNode
	}
	if e.protected {
		flags |= flagProtected
	}
	if e.suspect {
		flags |= flagSuspect
	}
	if e.extended { // the usual fields describe one byte of the placeholder
		flags |= flagExtended
		le.PutUint64(out[16:], e.placeholder)
		le.PutUint64(out[24:], 1)
	}
	at := e.layout()
	le.PutUint64(out, e.ID)
	le.PutUint32(out[8:], e.state)
	le.PutUint32(out[12:], flags)
	le.PutUint64(out[at.address:], e.Address)
	le.PutUint64(out[at.length:], e.Length)
	le.PutUint64(out[32:], e.Alignment)
	le.PutUint64(out[40:], uint64(e.Created.UnixNano()))
	copy(out[at.elementType:][:24], e.Type)
	le.PutUint32(out[at.dimensions:], uint32(len(e.Shape)))
	copy(out[80:144], storedName(e.Name))
	le.PutUint32(out[248:], e.hashes.first)
	le.PutUint32(out[252:], e.hashes.last)
	for i, n := range e.Shape {
		le.PutUint64(out[144+8*i:], n)
	}
	return out
}

// find returns the named region, or an error that suggests the closest existing name.
func (d *directory) find(name string) (*regionEntry, *Error) {
	if e := d.lookUp(name); e != nil {
		return e, nil
	}
	nearest, least := "", len(name)/3+2
	for i := range d.entries {
		e := &d.entries[i]
		if e.state != regionInUse {
			continue
		}
		if far := editDistance(name, e.Name); far < least {
			nearest, least = ": did you mean "+e.Name+"?", far
		}
	}
	return nil, failf(NotFound, "there is no region %q%s", name, nearest)
}

// lookUp returns the named region, or nil. The name may have either spelling.
func (d *directory) lookUp(name string) *regionEntry {
	name = shownName(name)
	for i := range d.entries {
		if e := &d.entries[i]; e.state == regionInUse && e.Name == name {
			return e
		}
	}
	return nil
}

// has reports whether the directory has this entry, unchanged.
func (d *directory) has(e *regionEntry) bool {
	there := d.lookUp(e.Name)
	return there != nil && bytes.Equal(there.encode(), e.encode())
}

// editDistance returns the number of insertions, deletions, substitutions and adjacent transpositions that turn a into b.
func editDistance(a, b string) int {
	rows := make([][]int, len(a)+1)
	for i := range rows {
		rows[i] = make([]int, len(b)+1)
		rows[i][0] = i
	}
	for j := range rows[0] {
		rows[0][j] = j
	}
	for i := 1; i <= len(a); i++ {
		for j := 1; j <= len(b); j++ {
			best := rows[i-1][j-1]
			if a[i-1] != b[j-1] {
				best++
			}
			for _, other := range []int{rows[i-1][j] + 1, rows[i][j-1] + 1} {
				best = min(best, other)
			}
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] && rows[i-2][j-2]+1 < best {
				best = rows[i-2][j-2] + 1
			}
			rows[i][j] = best
		}
	}
	return rows[len(a)][len(b)]
}
