// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"math/bits"
	"os"
	"sort"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Of snapshot files, as docs/reference/snapshot-format.md has them.
const (
	snapshotMagic   = "MCSNAP1\n"
	trailerMagic    = "MCSEND1\n"
	trailerBytes    = 64
	snapshotFormat  = 1
	headerBytes     = 4096
	windowBytesMost = 262144
	blockChunks     = 1024
	recordBytesMost = windowBytesMost + 1024
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A Snapshot is a snapshot file (.mcsnap): the whole array as it was at one instant. All that is read is checked; what is damaged gives errors of the status
// DataLoss, and leaves the rest readable. Any number of goroutines may use it.
type Snapshot struct {
	path     string
	file     *os.File
	header   *SnapshotHeader
	index    *snapIndex
	identity uint64 // tells it from others: checksums of header and index
	end      uint64 // of the chunks and blocks in the file
	unpack   *zstd.Decoder
	block    atomic.Pointer[block]  // read last
	window   atomic.Pointer[window] // read last
}

// A block is an index block, by its number in the index.
type block struct {
	number int
	*snapIndexBlock
}

// A window is a range of the array with pages that are not all zero.
type window struct {
	address, pages uint64
	data           []byte // the pages whose bits are set
}

// stored is how many pages before this one are in data.
func (w *window) stored(page uint64) uint64 { return uint64(bits.OnesCount64(w.pages & (1<<page - 1))) }

// OpenSnapshot opens a file, and checks what it says of itself. The caller ends it with Close.
func OpenSnapshot(path string) (*Snapshot, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, &Error{Op: "snapshot", Status: NotFound, Node: -1, Text: err.Error(), Err: err}
	}
	s := &Snapshot{path: path, file: file}
	s.unpack, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(0), zstd.WithDecoderMaxMemory(windowBytesMost))
	if err == nil {
		err = s.open()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Close closes the file.
func (s *Snapshot) Close() error {
	if s.unpack != nil {
		s.unpack.Close()
	}
	return s.file.Close()
}

// Header says what the file is: of which grid and when, among others.
func (s *Snapshot) Header() *SnapshotHeader { return s.header }

// Size is the number of bytes of the array.
func (s *Snapshot) Size() int64 { return int64(s.header.SegmentSize * uint64(s.header.Nodes)) }

// initialSize returns the number of bytes of the initial nodes. The region directory ends at this address.
func (s *Snapshot) initialSize() uint64 {
	if s.header.InitialNodes == 0 {
		return uint64(s.Size())
	}
	return s.header.SegmentSize * uint64(s.header.InitialNodes)
}

// ReadAt is that of io.ReaderAt: the offset is an address of the grid.
func (s *Snapshot) ReadAt(p []byte, off int64) (n int, err error) {
	if off < 0 || off > s.Size() {
		return 0, failf(OutOfRange, "%s: %#x is outside the array of %d bytes", s.path, uint64(off), s.Size())
	}
	for n < len(p) && off < s.Size() {
		w, err := s.find(uint64(off))
		if err != nil {
			return n, err
		}
		in := uint64(off) - w.address
		page, at := in/pageBytes, in%pageBytes
		here := p[n:]
		if left := pageBytes - at; uint64(len(here)) > left {
			here = here[:left]
		}
		if w.pages>>page&1 == 1 {
			copy(here, w.data[w.stored(page)*pageBytes+at:])
		} else {
			for i := range here {
				here[i] = 0
			}
		}
		n += len(here)
		off += int64(len(here))
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Verify reads the whole file. It returns the first damage, and how much more there is.
func (s *Snapshot) Verify() error { return s.verify(context.Background()) }

func (s *Snapshot) verify(ctx context.Context) error {
	var first error
	more, chunks, bytes := 0, uint64(0), uint64(headerBytes)
	found := func(err error) {
		if err != nil && first != nil {
			more++
		} else if err != nil {
			first = err
		}
	}
	for i := range s.index.Offset {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		b, size, err := s.readBlock(i)
		found(err)
		bytes += size
		for j := range b.GetAddress() {
			_, size, err := s.readChunk(b, j)
			found(err)
			bytes += size
			chunks++
		}
	}
	if first == nil && (chunks != s.index.Chunks || bytes != s.end) {
		first = s.damage("index", "it lists %d chunks in %d bytes, but there are %d in %d", s.index.Chunks, s.end, chunks, bytes)
	}
	if more > 0 {
		return fmt.Errorf("%w; and %d more parts are damaged", first, more)
	}
	return first
}

func (s *Snapshot) damage(part, format string, args ...any) *Error {
	return &Error{Op: "snapshot", Status: DataLoss, Node: -1, Text: fmt.Sprintf("%s: damaged %s: %s", s.path, part, fmt.Sprintf(format, args...))}
}

// ---- opening ----

func (s *Snapshot) open() error {
	size, err := s.file.Seek(0, io.SeekEnd)
	if err != nil {
		return &Error{Op: "snapshot", Status: Unavailable, Node: -1, Text: err.Error(), Err: err}
	}
	first := make([]byte, headerBytes)
	s.file.ReadAt(first, 0)
	if string(first[:8]) != snapshotMagic {
		return s.damage("magic", "this is not a snapshot file")
	}
	trailer := make([]byte, trailerBytes)
	if _, err = s.file.ReadAt(trailer, size-trailerBytes); err != nil || size < headerBytes+trailerBytes {
		return s.damage("trailer", "the file ends before it")
	}
	number := func(at int) uint64 { return binary.LittleEndian.Uint64(trailer[at:]) }
	short := func(at int) uint32 { return binary.LittleEndian.Uint32(trailer[at:]) }
	if string(trailer[:8]) != trailerMagic || crc32.Checksum(trailer[:60], castagnoli) != short(60) {
		return s.damage("trailer", "it is missing, or its checksum is wrong: the file is incomplete")
	}
	if short(8) != snapshotFormat {
		return s.damage("version", "the file has format %d; this client reads %d", short(8), snapshotFormat)
	}
	s.end, s.identity = number(16), uint64(short(12))<<32|uint64(short(32))
	indexBytes := number(24)
	if number(40) != uint64(size) || s.end < headerBytes || s.end > uint64(size) || indexBytes != uint64(size)-trailerBytes-s.end {
		return s.damage("trailer", "it does not fit the file")
	}
	if crc32.Checksum(first, castagnoli) != short(12) {
		return s.damage("header", "its checksum is wrong")
	}
	s.header = decodeRecord(first[8:]).GetHeader()
	if s.header == nil || s.header.SegmentSize != number(48) || s.header.Nodes != short(36) || !soundHeader(s.header) {
		return s.damage("header", "it is invalid")
	}
	index := make([]byte, indexBytes)
	if _, err = s.file.ReadAt(index, int64(s.end)); err != nil || crc32.Checksum(index, castagnoli) != short(32) {
		return s.damage("index", "its checksum is wrong")
	}
	if s.index = decodeRecord(index).GetIndex(); s.index == nil || !s.soundIndex() {
		return s.damage("index", "it is invalid")
	}
	return nil
}

// decodeRecord returns nil unless the bytes are one record, its length included.
func decodeRecord(raw []byte) *snapRecord {
	record := new(snapRecord)
	body, n := protowire.ConsumeBytes(raw)
	if n != len(raw) || proto.Unmarshal(body, record) != nil {
		return nil
	}
	return record
}

func soundHeader(h *SnapshotHeader) bool {
	return h.FormatVersion == snapshotFormat && h.PageBytes == pageBytes && h.ChunkBytes == windowBytesMost && h.Nodes >= 1 && h.Nodes <= nodesMax &&
		h.InitialNodes <= h.Nodes && h.SegmentSize > 0 && h.SegmentSize%pageBytes == 0 && h.SegmentSize <= gridMax/uint64(h.Nodes)
}

func (s *Snapshot) soundIndex() bool {
	x := s.index
	count := len(x.Offset)
	if len(x.FirstAddress) != count || len(x.LastAddress) != count || len(x.Crc32C) != count {
		return false
	}
	for i := range x.Offset {
		if x.FirstAddress[i] > x.LastAddress[i] || (i > 0 && x.FirstAddress[i] <= x.LastAddress[i-1]) || x.Offset[i] < headerBytes || x.Offset[i] >= s.end {
			return false
		}
	}
	return count == 0 || x.LastAddress[count-1] < uint64(s.Size())
}

// ---- reading ----

// find returns the window that an address is in.
func (s *Snapshot) find(address uint64) (*window, error) {
	inNode := address % s.header.SegmentSize
	address -= inNode % windowBytesMost
	if w := s.window.Load(); w != nil && w.address == address {
		return w, nil
	}
	empty := &window{address: address}
	i := sort.Search(len(s.index.Offset), func(i int) bool { return s.index.LastAddress[i] >= address })
	if i == len(s.index.Offset) || s.index.FirstAddress[i] > address {
		return empty, nil
	}
	b := s.block.Load()
	if b == nil || b.number != i {
		read, _, err := s.readBlock(i)
		if err != nil {
			return nil, err
		}
		b = &block{i, read}
		s.block.Store(b)
	}
	j := sort.Search(len(b.Address), func(j int) bool { return b.Address[j] >= address })
	if j == len(b.Address) || b.Address[j] != address {
		return empty, nil
	}
	w, _, err := s.readChunk(b.snapIndexBlock, j)
	if err == nil {
		s.window.Store(w)
	}
	return w, err
}

// readRecord returns a record as it stands in the file, with its length in front; nil: there can be none.
func (s *Snapshot) readRecord(offset uint64) []byte {
	head := make([]byte, 8)
	if offset < headerBytes || offset >= s.end {
		return nil
	}
	s.file.ReadAt(head, int64(offset))
	size, n := protowire.ConsumeVarint(head)
	if n < 0 || size > recordBytesMost || size+uint64(n) > s.end-offset {
		return nil
	}
	raw := make([]byte, uint64(n)+size)
	if _, err := s.file.ReadAt(raw, int64(offset)); err != nil {
		return nil
	}
	return raw
}

// readBlock tells the length of its record, too.
func (s *Snapshot) readBlock(i int) (*snapIndexBlock, uint64, error) {
	raw := s.readRecord(s.index.Offset[i])
	damaged := func(how string) error {
		return s.damage("block", "at byte %d, which lists addresses %#x to %#x: %s", s.index.Offset[i], s.index.FirstAddress[i], s.index.LastAddress[i], how)
	}
	if raw == nil || crc32.Checksum(raw, castagnoli) != s.index.Crc32C[i] {
		return nil, uint64(len(raw)), damaged("its checksum is wrong")
	}
	b := decodeRecord(raw).GetIndexBlock()
	count := len(b.GetAddress())
	sound := count > 0 && count <= blockChunks && len(b.Offset) == count && len(b.Crc32C) == count && b.Address[0] == s.index.FirstAddress[i] &&
		b.Address[count-1] == s.index.LastAddress[i]
	for j := 0; sound && j < count; j++ {
		sound = b.Offset[j] >= headerBytes && b.Offset[j] < s.end && (j == 0 || b.Address[j-1] < b.Address[j])
	}
	if !sound {
		return nil, uint64(len(raw)), damaged("it is invalid")
	}
	return b, uint64(len(raw)), nil
}

// readChunk tells the length of its record, too.
func (s *Snapshot) readChunk(b *snapIndexBlock, j int) (*window, uint64, error) {
	address := b.Address[j]
	raw := s.readRecord(b.Offset[j])
	chunk := decodeRecord(raw).GetChunk()
	damaged := func(how string) (*window, uint64, error) {
		return nil, uint64(len(raw)), s.damage("chunk", "at byte %d, of the %d bytes from address %#x on: %s", b.Offset[j], s.windowBytes(address), address, how)
	}
	if chunk == nil || chunk.Address != address || chunk.Crc32C != b.Crc32C[j] {
		return damaged("it is missing")
	}
	data, how := unpackChunk(chunk, s.unpack, s.header.SegmentSize)
	if how != "" {
		return damaged(how)
	}
	return &window{address, chunk.Pages, data}, uint64(len(raw)), nil
}

// unpackChunk returns its pages, or what is wrong with it.
func unpackChunk(chunk *snapChunk, unpack *zstd.Decoder, segmentSize uint64) (data []byte, wrong string) {
	data = chunk.Data
	if chunk.Compression == snapCompression_COMPRESSION_ZSTD {
		var err error
		if data, err = unpack.DecodeAll(chunk.Data, nil); err != nil {
			return nil, err.Error()
		}
	} else if chunk.Compression != snapCompression_COMPRESSION_NONE {
		return nil, "its compression is unknown"
	}
	if len(data) != bits.OnesCount64(chunk.Pages)*pageBytes || uint64(bits.Len64(chunk.Pages)) > windowAt(chunk.Address, segmentSize)/pageBytes {
		return nil, "its pages are not those that it names"
	}
	head := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, chunk.Address), chunk.Pages)
	if crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, data) != chunk.Crc32C {
		return nil, "its checksum is wrong"
	}
	return data, ""
}

func (s *Snapshot) windowBytes(address uint64) uint64 { return windowAt(address, s.header.SegmentSize) }

// windowAt is the length of the window that begins at an address.
func windowAt(address, segmentSize uint64) uint64 {
	if left := segmentSize - address%segmentSize; left < windowBytesMost {
		return left
	}
	return windowBytesMost
}
