// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"sync"
)

const (
	restoreParts  = 6        // maximum requests in flight per node
	restoreStarts = 32       // maximum attempts to load one node
	zerosMax      = 16 << 20 // maximum bytes zeroed by one message
)

// Restored is the result of RestoreSnapshot and RestoreGrid.
type Restored struct {
	StoredBytes        uint64 // bytes sent
	ZeroedBytes        uint64 // bytes zeroed without being sent
	FinishedEarlierRun bool   // an earlier call had loaded all nodes, and this one only made them resume serving
	RegionsLost        string // why a damaged region directory could not be moved into a grid of another shape, or ""
}

// RestoreSnapshot verifies a snapshot and replaces the entire contents of the grid with it. The snapshot may come from another grid if it fits; the remainder
// of a larger grid is zeroed. It fails with FailedPrecondition, and changes nothing, if a structure would have to move to fit on this grid's nodes.
//
// All nodes must be up. During the restore they reject other clients with Unavailable and take no snapshots. If the restore fails partway, the error says so,
// and the nodes keep rejecting requests until it is run again.
func (g *Grid) RestoreSnapshot(ctx context.Context, snapshot *Snapshot) (*Restored, error) {
	defer g.near.invalidateAll()
	r := &restoreRun{snapshot: snapshot}
	if err := g.observed(ctx, "restore_snapshot", -1, func(ctx context.Context) error { return r.wrapError(ctx, g, r.run(ctx, g)) }); err != nil {
		return nil, err
	}
	return &r.result, nil
}

// wrapError adds the resulting state of the nodes to a restore error.
func (r *restoreRun) wrapError(ctx context.Context, g *Grid, fail *Error) error {
	if fail == nil {
		return nil
	}
	whole := fail.within(ctx).of("restore_snapshot", nil, nil)
	switch {
	case r.serving > 0:
		whole.Text += fmt.Sprintf("; %d of %d nodes serve the snapshot, the others refuse requests: restore it again to finish", r.serving, len(r.previous))
	case r.begun:
		whole.Text += "; the nodes refuse requests until a restore completes: restore it again"
	default:
		whole.Text += "; nothing was changed"
	}
	whole.changed = r.begun
	return whole
}

// A restoreRun is the state of a restore in progress. docs/reference/protocol.md describes the invariants between its phases.
type restoreRun struct {
	snapshot *Snapshot
	id       uint64
	begun    bool // the nodes' data may have been modified
	serving  int  // number of nodes that have resumed serving
	result   Restored
	previous []uint64 // id of the previous restore of each node that takes part
	patches  []patch  // patches that relocate the directory, sorted by address

	mu   sync.Mutex
	fail *Error // first error
}

func (r *restoreRun) run(ctx context.Context, g *Grid) *Error {
	fail := r.checkFit(g)
	if fail == nil || r.hasSameShape(g) { // added nodes help only if the shapes match
		fail = g.refreshNodes(ctx)
	}
	if fail == nil {
		fail = r.checkFit(g)
	}
	if fail == nil {
		fail = r.findResumable(ctx, g)
	}
	if fail != nil {
		return fail
	}
	if r.id == 0 {
		if err := r.snapshot.verify(ctx); ctx.Err() != nil {
			return failf(ended(ctx), "the snapshot was still being verified")
		} else if err != nil {
			return dataLossError(err)
		}
	}
	if fail = r.moveRegions(g); fail != nil {
		return fail
	}
	own := g.newClient() // a separate client: closing its connections reopens the nodes whose data is still unmodified
	own.hooks.Store(g.hooks.Load())
	defer own.Close()
	own.copyAddedNodes(g)
	nodes := own.joinedNodes()[:len(r.previous)]
	if r.id != 0 {
		r.begun, r.result.FinishedEarlierRun = true, true
		return r.end(ctx, nodes, pbRestoreEnd_PHASE_SERVE)
	}
	for r.id == 0 {
		var random [8]byte
		rand.Read(random[:])
		r.id = binary.LittleEndian.Uint64(random[:])
	}
	// Start with the first node alone, so that one of two concurrent restores is rejected there before it blocks any other node.
	if fail = r.begin(ctx, nodes[:1]); fail == nil {
		fail = r.begin(ctx, nodes[1:])
	}
	if fail != nil {
		return fail
	}
	r.begun = true
	if fail = r.forEachNode(ctx, nodes, r.loadNode); fail == nil {
		fail = r.end(ctx, nodes, pbRestoreEnd_PHASE_SERVE)
	}
	return fail
}

// hasSameShape reports whether the snapshot has the grid's segment size and initial nodes, so that the region directory stays in place.
func (r *restoreRun) hasSameShape(g *Grid) bool {
	return r.snapshot.header.SegmentSize == g.config.SegmentSize && r.snapshot.initialSize() == g.Size()
}

// checkFit fails if the snapshot is larger than the grid, or if regions would have to move to or from added nodes.
func (r *restoreRun) checkFit(g *Grid) *Error {
	size := uint64(r.snapshot.Size())
	if size > g.TotalSize() {
		return failf(OutOfRange, "%s: its array of %d bytes does not fit into this grid of %d: raise segment_size or nodes in mcomp.cfg, or add nodes",
			r.snapshot.path, size, g.TotalSize())
	}
	if !r.hasSameShape(g) && (size > r.snapshot.initialSize() || g.TotalSize() > g.Size()) {
		return failf(FailedPrecondition, "%s: its segment_size or nodes differ from this grid's, and there are added nodes: use 'mcomp snapshot restore'",
			r.snapshot.path)
	}
	return nil
}

// moveRegions relocates the region directory if the snapshot comes from a grid of another shape.
func (r *restoreRun) moveRegions(g *Grid) *Error {
	old := r.snapshot.header
	if r.id != 0 || r.hasSameShape(g) {
		return nil
	}
	size, header := uint64(r.snapshot.Size()), make([]byte, dirHeader)
	if _, err := r.snapshot.ReadAt(header, int64(size-dirPage)); err != nil {
		return dataLossError(err)
	}
	d, fail := decodeDirectory(size, old.SegmentSize, header)
	if fail == nil {
		data := make([]byte, int(d.used)*dirEntry)
		if _, err := r.snapshot.ReadAt(data, int64(d.headerAddress())-int64(len(data))); err != nil {
			return dataLossError(err)
		}
		fail = d.decode(data)
	}
	if fail == nil {
		if r.patches, fail = d.relocate(g.Size(), g.config.SegmentSize); fail != nil {
			return fail
		}
		return checkStructuresFit(d, g.config.SegmentSize)
	}
	if fail.Status != NotFound {
		r.result.RegionsLost = fail.Text
	}
	return nil
}

// checkStructuresFit fails if a structure would extend across two nodes of this size.
func checkStructuresFit(d *directory, segment uint64) *Error {
	for i := range d.entries {
		e := &d.entries[i]
		if first, last := e.Address/segment, (e.end()-1)/segment; first != last && e.state == regionInUse && e.Type == "" && holdsStructure(e.Name) {
			return failf(FailedPrecondition, "%s would extend from node %d to node %d, and be unusable: use 'mcomp snapshot restore', which moves it",
				e.Name, first, last)
		}
	}
	return nil
}

// forEachRun is like Snapshot.forEachRun, but applies the directory patches.
func (r *restoreRun) forEachRun(from, to uint64, put func(address uint64, data []byte, zeros uint64) error) error {
	for _, p := range r.patches {
		end := min(p.address+p.length, to)
		if p.length == 0 || from >= end || p.address >= to {
			continue
		}
		if from < p.address {
			if err := r.snapshot.forEachRun(from, p.address, put); err != nil {
				return err
			}
			from = p.address
		}
		data, zeros := []byte(nil), end-from
		if p.data != nil {
			data, zeros = p.data[from-p.address:end-p.address], 0
		}
		if err := put(from, data, zeros); err != nil {
			return err
		}
		from = end
	}
	return r.snapshot.forEachRun(from, to, put)
}

// findResumable detects an earlier restore of this file that lacks only the final serve phase. That phase starts only when all nodes are complete, so if each
// node is complete or serving, all were loaded.
func (r *restoreRun) findResumable(ctx context.Context, g *Grid) *Error {
	id, waiting, same := uint64(0), false, true
	for i, n := range g.joinedNodes() {
		response, fail := n.ask(ctx, &pbRequest{Op: &pbRequest_Status{Status: &pbStatusQuery{}}}, func(r *pbResponse) bool { return r.GetNodeStatus() != nil })
		if fail != nil {
			return fail
		}
		status := response.GetNodeStatus()
		r.previous = append(r.previous, status.RestoreId)
		if i == 0 {
			id = status.RestoreId
		}
		complete := status.RestoreState == RestoreStateComplete
		waiting = waiting || complete
		same = same && (complete || status.RestoreState == RestoreStateUnspecified) && status.RestoreId == id &&
			status.RestoreFile == r.snapshot.identity
	}
	if same && waiting {
		r.id = id
	}
	return nil
}

// forEachNode runs do for all nodes concurrently, and cancels the rest on the first error.
func (r *restoreRun) forEachNode(ctx context.Context, nodes []*node, do func(context.Context, *node) *Error) *Error {
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	var all sync.WaitGroup
	for _, n := range nodes {
		all.Go(func() {
			if fail := do(inner, n); fail != nil {
				r.mu.Lock()
				if r.fail == nil {
					r.fail = fail
				}
				r.mu.Unlock()
				cancel()
			}
		})
	}
	all.Wait()
	return r.fail
}

func (r *restoreRun) begin(ctx context.Context, nodes []*node) *Error {
	return r.forEachNode(ctx, nodes, r.beginOne)
}

func (r *restoreRun) beginOne(ctx context.Context, n *node) *Error {
	begin := &pbRestoreBegin{RestoreId: r.id, File: r.snapshot.identity, Round: r.snapshot.header.Round, NodeCount: uint32(len(r.previous))}
	request := &pbRequest{Op: &pbRequest_RestoreBegin{RestoreBegin: begin}}
	_, fail := n.ask(ctx, request, func(answer *pbResponse) bool { return answer.GetRestoreBegin() != nil })
	return fail
}

func (r *restoreRun) end(ctx context.Context, nodes []*node, phase pbRestoreEnd_Phase) *Error {
	return r.forEachNode(ctx, nodes, func(ctx context.Context, n *node) *Error { return r.endOne(ctx, n, phase) })
}

func (r *restoreRun) endOne(ctx context.Context, n *node, phase pbRestoreEnd_Phase) *Error {
	request := &pbRequest{Op: &pbRequest_RestoreEnd{RestoreEnd: &pbRestoreEnd{RestoreId: r.id, Phase: phase}}}
	_, fail := n.ask(ctx, request, func(answer *pbResponse) bool { return answer.GetRestoreEnd() != nil })
	if fail == nil && phase == pbRestoreEnd_PHASE_SERVE {
		r.mu.Lock()
		r.serving++
		r.mu.Unlock()
	}
	return fail
}

// loadNode loads a node and marks it complete. A single server process must store all the data, so the transfer starts over if the server restarts or the node
// fails over.
func (r *restoreRun) loadNode(ctx context.Context, n *node) *Error {
	for starts := 1; ; starts++ {
		fail := r.sendSegment(ctx, n)
		if fail == nil {
			fail = r.endOne(ctx, n, pbRestoreEnd_PHASE_COMPLETE)
		}
		if fail == nil || fail.Status != FailedPrecondition || starts == restoreStarts {
			return fail
		}
		if fail = r.restartNode(ctx, n); fail != nil {
			return fail
		}
	}
}

// restartNode restarts the restore on the node's current server, unless another snapshot was restored in the meantime.
func (r *restoreRun) restartNode(ctx context.Context, n *node) *Error {
	response, fail := n.ask(ctx, &pbRequest{Op: &pbRequest_Status{Status: &pbStatusQuery{}}}, func(r *pbResponse) bool { return r.GetNodeStatus() != nil })
	if fail != nil {
		return fail
	}
	status := response.GetNodeStatus()
	own := status.RestoreId == r.id && status.RestoreState != RestoreStateUnspecified
	lost := status.RestoreId == 0 && status.RestoreState == RestoreStateLost
	if !own && !lost && status.RestoreId != r.previous[n.number] {
		return failf(FailedPrecondition, "node %d has been restored from another snapshot meanwhile", n.number)
	}
	return r.beginOne(ctx, n)
}

// sendSegment sends a node all its data.
func (r *restoreRun) sendSegment(ctx context.Context, n *node) *Error {
	c, fail := n.connect(ctx)
	if fail != nil {
		return fail
	}
	longest := int(c.maxMessage / pageBytes * pageBytes)
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	inFlight := make(chan struct{}, restoreParts)
	fails := make(chan *Error, restoreParts)
	send := func(address uint64, data []byte, zeros uint64) error {
		select {
		case inFlight <- struct{}{}:
		case <-inner.Done():
			return inner.Err()
		}
		go func() {
			defer func() { <-inFlight }()
			if fail := r.send(inner, n, address, data, zeros); fail != nil {
				select {
				case fails <- fail:
				default:
				}
				cancel()
			}
		}()
		return nil
	}
	size := n.grid.config.SegmentSize
	err := r.forEachRun(uint64(n.number)*size, uint64(n.number+1)*size, func(address uint64, data []byte, zeros uint64) error {
		for ; len(data) > longest; address, data = address+uint64(longest), data[longest:] {
			if err := send(address, data[:longest], 0); err != nil {
				return err
			}
		}
		return send(address, data, zeros)
	})
	for range restoreParts { // wait for all requests to finish
		inFlight <- struct{}{}
	}
	select {
	case fail = <-fails:
		return fail
	default:
	}
	if ctx.Err() != nil {
		return n.over(ctx, DeadlineExceeded, "the deadline passed before it had all its bytes", " before it had all its bytes")
	}
	if err != nil {
		return dataLossError(err)
	}
	return nil
}

func dataLossError(err error) *Error {
	return &Error{Status: DataLoss, Node: -1, Text: err.Error(), Err: err}
}

func (r *restoreRun) send(ctx context.Context, n *node, address uint64, data []byte, zeros uint64) *Error {
	head := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, address), zeros)
	request := &pbRequest{Op: &pbRequest_RestoreData{RestoreData: &pbRestoreData{RestoreId: r.id, Address: address, Zeros: zeros, Data: data,
		Crc32C: crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, data)}}}
	_, fail := n.ask(ctx, request, func(answer *pbResponse) bool { return answer.GetRestoreData() != nil })
	if fail == nil {
		r.mu.Lock()
		r.result.StoredBytes += uint64(len(data))
		r.result.ZeroedBytes += zeros
		r.mu.Unlock()
	}
	return fail
}

// forEachRun calls put, in address order, for each run of non-zero pages in [from, to), with the number of zero bytes that follow the run.
func (s *Snapshot) forEachRun(from, to uint64, put func(address uint64, data []byte, zeros uint64) error) error {
	at := from
	zerosUpTo := func(end uint64) error {
		for at < end {
			zeros := min(end-at, zerosMax)
			if err := put(at, nil, zeros); err != nil {
				return err
			}
			at += zeros
		}
		return nil
	}
	for i := range s.index.Offset {
		if s.index.LastAddress[i]+windowBytesMost <= from || s.index.FirstAddress[i] >= to {
			continue
		}
		b, _, err := s.readBlock(i)
		if err != nil {
			return err
		}
		for j, begin := range b.Address {
			end := begin + s.windowBytes(begin)
			if end <= from || begin >= to {
				continue
			}
			w, _, err := s.readChunk(b, j)
			if err == nil && begin > at {
				err = zerosUpTo(begin)
			}
			end = min(end, to)
			for err == nil && at < end {
				data, zeros := w.nextRun(at, end)
				err = put(at, data, zeros)
				at += uint64(len(data)) + zeros
			}
			if err != nil {
				return err
			}
		}
	}
	return zerosUpTo(to)
}

// nextRun returns the consecutive stored pages starting at `at`, and the number of zero bytes that follow them.
func (w *window) nextRun(at, end uint64) (data []byte, zeros uint64) {
	page, last := (at-w.address)/pageBytes, (end-w.address)/pageBytes
	first := w.stored(page)
	for page < last && w.pages>>page&1 == 1 {
		page++
	}
	data = w.data[first*pageBytes : w.stored(page)*pageBytes]
	for ; page < last && w.pages>>page&1 == 0; page++ {
		zeros += pageBytes
	}
	return data, zeros
}
