// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"math"
	"math/bits"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"
)

// FetchSnapshot downloads a snapshot, given by its name or label. The file appears at path only when it is complete. If a node fails, the download resumes
// from the next node that has the file.
func (g *Grid) FetchSnapshot(ctx context.Context, name, path string) error {
	return g.observed(ctx, "fetch_snapshot", -1, func(ctx context.Context) error {
		if fail := g.fetch(ctx, name, path); fail != nil {
			return fail.within(ctx).of("fetch_snapshot", nil, nil)
		}
		return nil
	})
}

// FetchPast writes a snapshot of an earlier point in time to path: the latest point, at or before moment, that the journals of all nodes contain. The grid must
// have a journal. PastSince returns the earliest available time, and RestoreSnapshot restores the file.
func (g *Grid) FetchPast(ctx context.Context, moment time.Time, path string) error {
	return g.observed(ctx, "fetch_snapshot", -1, func(ctx context.Context) error {
		if fail := g.fetchPast(ctx, moment.UnixNano(), path); fail != nil {
			return fail.within(ctx).of("fetch_snapshot", nil, nil)
		}
		return nil
	})
}

// newPullRequest builds a request for a file's header, or for its chunks starting at address.
func newPullRequest(name string, address uint64, header bool) *snapRequest {
	return &snapRequest{Op: &snapRequest_PullFile{PullFile: &snapPullFile{Name: name, Address: address, Header: header}}}
}

func (g *Grid) fetch(ctx context.Context, name, path string) *Error {
	if labelPattern.MatchString(name) {
		var fail *Error
		if name, fail = g.requestLabel(ctx, newResolveRequest(name)); fail != nil {
			return fail
		}
	}
	responses, _, fails := g.callAllSnapd(ctx, func() *snapRequest { return newPullRequest(name, 0, true) },
		func(r *snapResponse) bool { return r.GetPull().GetHeader() != nil })
	var holders []int
	fail := failf(NotFound, "no node has a snapshot %q: Snapshots lists all", name)
	for i, answer := range responses {
		if answer != nil {
			holders = append(holders, i)
		} else if fails[i].Status != NotFound {
			fail = fails[i]
		}
	}
	if len(holders) == 0 {
		return fail
	}
	g.warn(responses[holders[0]].GetPull().Warning)
	header := responses[holders[0]].GetPull().Header
	if !soundHeader(header) {
		return g.node(holders[0]).failf(DataLoss, nil, "its snapshot %s has an invalid header", name)
	}
	return writeSnapshot(path, name, header, func(w *snapshotWriter) *Error {
		for address, complete := uint64(0), false; !complete; holders = holders[1:] {
			if len(holders) == 0 {
				return fail
			}
			if address, complete, fail = g.pullChunks(ctx, holders[0], w, name, address); fail != nil && fail.Node < 0 {
				return fail
			}
		}
		return nil
	})
}

// writeSnapshot writes a snapshot file, calling fill to supply its chunks.
func writeSnapshot(path, name string, header *SnapshotHeader, fill func(w *snapshotWriter) *Error) *Error {
	w, err := newSnapshotWriter(path, header)
	if err != nil {
		return localError(err)
	}
	defer w.discard()
	if fail := fill(w); fail != nil {
		return fail
	}
	if w.pages != header.PagesStored {
		return failf(DataLoss, "%d pages of %s came, and it has %d", w.pages, name, header.PagesStored)
	}
	if err = w.commit(); err != nil {
		return localError(err)
	}
	return nil
}

// pullChunks downloads chunks from a node until its file ends or an error occurs. next is the address at which to resume. It also returns,
// without an error, if the node has to reconstruct a past state first, or has reconstructed that of another moment.
func (g *Grid) pullChunks(ctx context.Context, number int, w *snapshotWriter, name string, from uint64) (next uint64, complete bool, fail *Error) {
	x, fail := g.openSnapd(ctx, number, 0)
	if fail != nil {
		return from, false, fail
	}
	defer x.close()
	for next = from; !complete; {
		response, fail := x.call(ctx, newPullRequest(name, next, false))
		if fail != nil {
			return next, false, fail
		}
		part := response.GetPull()
		otherMoment := part.GetHeader() != nil && part.Header.CutUtcNs != w.header.CutUtcNs
		if strings.HasPrefix(name, "@") && (part.GetMadePercent() != 0 || otherMoment) {
			return next, false, nil
		}
		if fail = x.checkResponse(response, part != nil && (part.Complete || part.NextOffset > next)); fail != nil {
			return next, false, fail
		}
		if problem, err := w.addChunks(part.Chunk); err != nil {
			return next, false, localError(err)
		} else if problem != "" {
			return w.last, false, x.node.failf(DataLoss, nil, "its snapshot %s: damaged chunk: %s", name, problem)
		}
		next, complete = part.NextOffset, part.Complete
	}
	return next, true, nil
}

// preparePast has a node reconstruct its data at an earlier time from its journal. The returned header has the actual time.
func (g *Grid) preparePast(ctx context.Context, number int, name string) (*SnapshotHeader, *Error) {
	for {
		response, fail := g.callSnapd(ctx, number, newPullRequest(name, 0, true), func(r *snapResponse) bool { return r.GetPull() != nil })
		if fail != nil {
			return nil, fail
		}
		if header := response.GetPull().Header; header != nil {
			if header.FormatVersion = snapshotFormat; !soundHeader(header) { // the version is unset because the header does not come from a file
				return nil, g.node(number).failf(DataLoss, nil, "its data of %s has an invalid header", name)
			}
			return header, nil
		}
		select {
		case <-ctx.Done():
			return nil, localError(ctx.Err())
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// pullPast downloads a node's past state. A node drops a state that nobody has read for a while, so it may have to reconstruct it again.
func (g *Grid) pullPast(ctx context.Context, number int, w *snapshotWriter, name string) *Error {
	for address, complete := uint64(number)*g.config.SegmentSize, false; !complete; {
		header, fail := g.preparePast(ctx, number, name)
		if fail != nil {
			return fail
		}
		if header.CutUtcNs != w.header.CutUtcNs {
			return g.node(number).failf(Unavailable, nil, "its journal now gives another moment for this time: try again")
		}
		if address, complete, fail = g.pullChunks(ctx, number, w, name, address); fail != nil {
			return fail
		}
	}
	return nil
}

func (g *Grid) fetchPast(ctx context.Context, moment int64, path string) *Error {
	g.tryRefreshNodes(ctx)
	nodes := g.joinedNodes()
	for {
		name, earliest, pages := fmt.Sprintf("@%d", moment), int64(math.MaxInt64), uint64(0)
		var header *SnapshotHeader
		same := true
		for i := range nodes {
			created, fail := g.preparePast(ctx, i, name)
			if fail != nil {
				return fail
			}
			same = same && (i == 0 || int64(created.CutUtcNs) == earliest)
			earliest = min(earliest, int64(created.CutUtcNs))
			pages += created.PagesStored
			header = created
		}
		if !same { // all nodes must use the same point in time
			moment = earliest
			continue
		}
		if int(header.Nodes) > len(nodes) {
			return failf(Unavailable, "the grid has %d nodes, and no server has said where the added ones are: try again when one is up", header.Nodes)
		}
		header.PagesStored = pages
		return writeSnapshot(path, name, header, func(w *snapshotWriter) *Error {
			for i := range nodes { // each node supplies its own segment
				if fail := g.pullPast(ctx, i, w, name); fail != nil {
					return fail
				}
			}
			return nil
		})
	}
}

func localError(err error) *Error {
	return &Error{Status: Unknown, Node: -1, Text: err.Error(), Err: err}
}

// A snapshotWriter writes a file in the format of docs/reference/snapshot-format.md. Chunks must be added in address order.
type snapshotWriter struct {
	path, unfinished string
	header           *SnapshotHeader
	file             *os.File
	out              *bufio.Writer
	offset           uint64
	open             map[uint32]*snapIndexBlock // each node's partially filled index block
	blocks           []writtenBlock
	chunks, pages    uint64
	last             uint64 // end address of the last chunk
	unpack           *zstd.Decoder
}

type writtenBlock struct {
	first, last, offset uint64
	crc                 uint32
}

func newSnapshotWriter(path string, header *SnapshotHeader) (*snapshotWriter, error) {
	w := &snapshotWriter{path: path, header: header, open: map[uint32]*snapIndexBlock{}, offset: headerBytes}
	w.unfinished = fmt.Sprintf("%s.%d.tmp", path, time.Now().UnixNano())
	var err error
	if w.unpack, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(windowBytesMost)); err != nil {
		return nil, err
	}
	if w.file, err = os.OpenFile(w.unfinished, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err != nil {
		w.unpack.Close()
		return nil, err
	}
	w.out = bufio.NewWriterSize(w.file, 1<<20)
	_, err = w.out.Write(make([]byte, headerBytes))
	return w, err
}

// addChunks validates and appends encoded chunks. It stops at the first invalid chunk and describes the problem; earlier chunks remain written.
func (w *snapshotWriter) addChunks(chunks []*snapChunk) (problem string, err error) {
	for _, chunk := range chunks {
		if chunk.Address < w.last || chunk.Address >= w.header.SegmentSize*uint64(w.header.Nodes) {
			return "its address is invalid", nil
		}
		if _, problem = unpackChunk(chunk, w.unpack, w.header.SegmentSize); problem != "" {
			return problem, nil
		}
		node := uint32(chunk.Address / w.header.SegmentSize)
		b := w.open[node]
		if b == nil {
			b = &snapIndexBlock{Node: node}
			w.open[node] = b
		}
		b.Address, b.Offset, b.Crc32C = append(b.Address, chunk.Address), append(b.Offset, w.offset), append(b.Crc32C, chunk.Crc32C)
		if _, err = w.write(&snapRecord{Kind: &snapRecord_Chunk{Chunk: chunk}}); err != nil {
			return "", err
		}
		w.last = chunk.Address + windowAt(chunk.Address, w.header.SegmentSize)
		w.pages += uint64(bits.OnesCount64(chunk.Pages))
		w.chunks++
		if len(b.Address) == blockChunks {
			if err = w.flushBlock(b); err != nil {
				return "", err
			}
		}
	}
	return "", nil
}

// write appends a record and returns its checksum.
func (w *snapshotWriter) write(record *snapRecord) (crc uint32, err error) {
	var raw bytes.Buffer
	if _, err = protodelim.MarshalTo(&raw, record); err == nil {
		w.offset += uint64(raw.Len())
		_, err = w.out.Write(raw.Bytes())
	}
	return crc32.Checksum(raw.Bytes(), castagnoli), err
}

func (w *snapshotWriter) flushBlock(b *snapIndexBlock) error {
	delete(w.open, b.Node)
	offset := w.offset
	crc, err := w.write(&snapRecord{Kind: &snapRecord_IndexBlock{IndexBlock: b}})
	w.blocks = append(w.blocks, writtenBlock{b.Address[0], b.Address[len(b.Address)-1], offset, crc})
	return err
}

// commit writes the index and trailer, syncs the file, and renames it to its final path.
func (w *snapshotWriter) commit() error {
	for _, node := range slices.Sorted(maps.Keys(w.open)) {
		if err := w.flushBlock(w.open[node]); err != nil {
			return err
		}
	}
	slices.SortFunc(w.blocks, func(a, b writtenBlock) int { return cmp.Compare(a.first, b.first) })
	x := &snapIndex{Chunks: w.chunks}
	for _, b := range w.blocks {
		x.FirstAddress, x.LastAddress = append(x.FirstAddress, b.first), append(x.LastAddress, b.last)
		x.Offset, x.Crc32C = append(x.Offset, b.offset), append(x.Crc32C, b.crc)
	}
	end := w.offset
	crc, err := w.write(&snapRecord{Kind: &snapRecord_Index{Index: x}})
	if err != nil {
		return err
	}
	first := w.encodeHeader()
	trailer := append(make([]byte, 0, trailerBytes), trailerMagic...)
	short, long := binary.LittleEndian.AppendUint32, binary.LittleEndian.AppendUint64
	trailer = long(short(short(trailer, snapshotFormat), crc32.Checksum(first, castagnoli)), end)
	trailer = short(short(long(trailer, w.offset-end), crc), w.header.Nodes)
	trailer = short(long(long(trailer, w.offset+trailerBytes), w.header.SegmentSize), 0)
	trailer = short(trailer, crc32.Checksum(trailer, castagnoli))
	if _, err = w.out.Write(trailer); err == nil {
		err = w.out.Flush()
	}
	if err == nil {
		_, err = w.file.WriteAt(first, 0)
	}
	if err == nil {
		err = w.file.Sync()
	}
	if err == nil {
		err = os.Rename(w.unfinished, w.path)
	}
	if err == nil {
		err = syncDir(filepath.Dir(w.path))
	}
	return err
}

// syncDir syncs a directory, so that a rename in it survives a power failure.
func syncDir(path string) error {
	dir, err := os.Open(path)
	if errors.Is(err, fs.ErrPermission) { // the directory is writable but not readable
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	if err = dir.Sync(); errors.Is(err, syscall.EINVAL) { // the file system cannot sync directories
		return nil
	}
	return err
}

// encodeHeader returns the magic string and the header record, padded to headerBytes.
func (w *snapshotWriter) encodeHeader() []byte {
	header := proto.Clone(w.header).(*SnapshotHeader)
	for {
		var raw bytes.Buffer
		raw.WriteString(snapshotMagic)
		protodelim.MarshalTo(&raw, &snapRecord{Kind: &snapRecord_Header{Header: header}})
		missing := headerBytes - raw.Len()
		if missing <= 0 {
			return raw.Bytes()
		}
		if missing > 16 { // leave space for the length prefixes to grow
			missing -= 8
		} else {
			missing = 1
		}
		header.Padding = append(header.Padding, make([]byte, missing)...)
	}
}

// discard releases the writer's resources, and removes the file unless it was committed.
func (w *snapshotWriter) discard() {
	w.unpack.Close()
	w.file.Close()
	os.Remove(w.unfinished)
}
