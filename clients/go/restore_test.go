// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
)

// roundMarginMs is the shortest time limit in a snapshot round.
const roundMarginMs = 250

// repeatIfLate returns the snapshot that take has taken. It calls take again if a stall made its round late.
func repeatIfLate(t *testing.T, take func() (*SnapshotFile, error)) (file *SnapshotFile) {
	t.Helper()
	repeatIfStalled(t, roundMarginMs, func(int) (err error) {
		file, err = take()
		if !errors.Is(err, Unavailable) && !errors.Is(err, Aborted) && !errors.Is(err, DeadlineExceeded) {
			check(t, err)
		}
		return err
	})
	return file
}

func takeSnapshot(t *testing.T, g *Grid) *SnapshotFile {
	t.Helper()
	return repeatIfLate(t, func() (*SnapshotFile, error) { return g.TakeSnapshot(patient(t)) })
}

// A snapshot is taken, listed, fetched and restored, as on the command line.
func TestSnapshots(t *testing.T) {
	g := openUnprotected(t)
	ctx, k := patient(t), g.config.SegmentSize
	pages := bytes.Repeat([]byte("a"), 3*pageBytes)
	copy(pages[pageBytes:], make([]byte, pageBytes))
	for _, address := range []uint64{5 * pageBytes, 2*k - 2*pageBytes} {
		if err := g.Write(ctx, address, pages); err != nil {
			t.Fatal(err)
		}
	}
	before, after := make([]byte, g.Size()), make([]byte, g.Size())
	if err := g.Read(ctx, 0, before); err != nil {
		t.Fatal(err)
	}
	discovered, err := Connect(ctx, g.config.Nodes[0])
	if err != nil {
		t.Fatal(err)
	}
	defer discovered.Close()
	taken := takeSnapshot(t, discovered)
	var files []SnapshotFile
	repeatIfStalled(t, roundMarginMs, func(int) error {
		var silent []error
		files, silent, err = g.Snapshots(ctx)
		return errors.Join(silent...)
	})
	if err != nil || len(files) == 0 || files[0].Name != taken.Name || files[0].Bytes != taken.Bytes || taken.Bytes == 0 ||
		files[0].Header.Round != taken.Header.Round {
		t.Fatalf("%+v, %v; want %+v", files, err, taken)
	}
	folder := t.TempDir()
	ours, theirs := filepath.Join(folder, "ours"), filepath.Join(folder, "theirs")
	if err = g.FetchSnapshot(ctx, taken.Name, ours); err != nil {
		t.Fatal(err)
	}
	shared.do(t, "mcomp", "snapshot", "fetch", taken.Name, theirs)
	first, _ := os.ReadFile(ours)
	if second, err := os.ReadFile(theirs); err != nil || !bytes.Equal(first, second) {
		t.Errorf("the file that was fetched differs from the one of mcomp snapshot fetch (%v)", err)
	}
	if err = g.FetchSnapshot(ctx, strings.Replace(taken.Name, "-0000", "-1111", 1), ours+"2"); !errors.Is(err, NotFound) {
		t.Error(err)
	}
	if left, _ := os.ReadDir(folder); len(left) != 2 {
		t.Error("files are left behind:", left)
	}

	snapshot, err := OpenSnapshot(ours)
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	rand.Read(after)
	if err = g.Write(ctx, 0, after); err != nil {
		t.Fatal(err)
	}
	stored := snapshot.Header().PagesStored * pageBytes
	done, err := g.RestoreSnapshot(ctx, snapshot)
	if err != nil || done.StoredBytes != stored || done.ZeroedBytes != g.Size()-stored || done.FinishedEarlierRun {
		t.Fatalf("%+v, %v", done, err)
	}
	if err = g.Read(ctx, 0, after); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the grid has other bytes than before (%v)", err)
	}

	abandoned, warning := takeSnapshot(t, g), ""
	g.AddHook(Hook{Warning: func(text string) { warning = text }})
	if _, err = g.RestoreSnapshot(ctx, snapshot); err == nil {
		err = g.FetchSnapshot(ctx, abandoned.Name, theirs)
	}
	if err != nil || !strings.Contains(warning, "is abandoned") {
		t.Errorf("fetching an abandoned snapshot: warning %q, error %v", warning, err)
	}
}

// writeArray writes a .npy file with one zero of four bytes, and returns its path.
func writeArray(t *testing.T, dtype, shape string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "array.npy")
	header := fmt.Sprintf("{'descr': '%s', 'fortran_order': False, 'shape': (%s), }", dtype, shape)
	check(t, os.WriteFile(path, fmt.Appendf(nil, "\x93NUMPY\x01\x00\x76\x00%-117s\n\x00\x00\x00\x00", header), 0o600))
	return path
}

// A node restores tables, or the whole grid, from a snapshot that the nodes have.
func TestRestoreOnNode(t *testing.T) {
	own, g := serveWith(t, `{"nodes": 2, "segment_size": "8MiB", "snapd": true}`)
	ctx := patient(t)
	own.do(t, "mcomp", "table", "load", "items", writeArray(t, "<i4", "1,"), writeArray(t, "<f4", "1, 1"))
	name := takeSnapshot(t, g).Name
	if rows, err := g.RestoreTables(ctx, name, Float16, TableToRestore{"items", "live"}); err != nil || len(rows) != 1 || rows[0] != 1 {
		t.Errorf("publishing: %v, %v", rows, err)
	}
	if _, err := g.RestoreTables(ctx, name, 0); !errors.Is(err, InvalidArgument) {
		t.Errorf("no tables: %v", err)
	}
	_, err := g.RestoreTables(ctx, name, 0, TableToRestore{Source: "missing"})
	if fail, ok := errors.AsType[*Error](err); !ok || fail.Status != NotFound || !fail.Unchanged() {
		t.Errorf("a missing table: %v", err)
	}
	if done, err := g.RestoreGrid(ctx, name); err != nil || done.StoredBytes == 0 {
		t.Errorf("the whole grid: %+v, %v", done, err)
	}
	if _, err = g.Region(ctx, "dict/live"); !errors.Is(err, NotFound) {
		t.Errorf("the newer table: %v", err)
	}
}

// Regions restored from a grid of another shape keep their names, and the directory ends up where the command line puts it.
func TestRestoreRegionsOfAnotherGrid(t *testing.T) {
	g := openUnprotected(t)
	ctx := patient(t)
	path, err := filepath.Abs("../../test/compat/golden/snapshot-regions.mcsnap")
	if err != nil {
		t.Fatal(err)
	}
	snapshot, err := OpenSnapshot(path)
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	ours, theirs, last := make([]byte, g.Size()), make([]byte, g.Size()), make([]byte, 10)
	rand.Read(ours)
	if err = g.Write(ctx, 0, ours); err != nil {
		t.Fatal(err)
	}
	if done, err := g.RestoreSnapshot(ctx, snapshot); err != nil || done.RegionsLost != "" {
		t.Fatalf("%+v, %v", done, err)
	}
	region, err := g.Region(ctx, "last")
	if err == nil {
		err = region.Read(ctx, 0, last)
	}
	if err != nil || string(last) != "last bytes" {
		t.Errorf("region last has %q (%v)", last, err)
	}
	if err = g.Read(ctx, 0, ours); err != nil {
		t.Fatal(err)
	}
	shared.do(t, "mcomp", "snapshot", "restore", "--yes", path)
	if err = g.Read(ctx, 0, theirs); err != nil || !bytes.Equal(ours, theirs) {
		t.Errorf("mcomp snapshot restore brings other bytes (%v)", err)
	}
	if err = g.Write(ctx, 0, make([]byte, g.Size())); err != nil {
		t.Fatal(err)
	}
	header := make([]byte, dirHeader)
	if _, err = snapshot.ReadAt(header, snapshot.Size()-dirPage); err != nil {
		t.Fatal(err)
	}
	d, fail := decodeDirectory(uint64(snapshot.Size()), snapshot.header.SegmentSize, header)
	if fail != nil {
		t.Fatal(fail)
	}
	if _, fail = d.relocate(64*dirPage, dirPage); fail == nil || fail.Status != FailedPrecondition {
		t.Error(fail)
	}
}

func TestStructureAcrossNodesIsRefused(t *testing.T) {
	d := &directory{entries: []regionEntry{{RegionInfo: RegionInfo{Name: "dict/a", Address: dirPage, Length: 2 * dirPage}, state: regionInUse}}}
	if fail := checkStructuresFit(d, 2*dirPage); fail == nil || fail.Status != FailedPrecondition {
		t.Errorf("on two nodes: %v", fail)
	}
	if fail := checkStructuresFit(d, 3*dirPage); fail != nil {
		t.Errorf("on one node: %v", fail)
	}
}

// A restore stops after all nodes are loaded but before any serves. A second run with the same file completes it.
func TestRestoreInTwoRuns(t *testing.T) {
	g := open(t, "")
	ctx := patient(t)
	snapshot, err := OpenSnapshot("../../test/compat/golden/snapshot-v1.mcsnap")
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	first := &restoreRun{snapshot: snapshot, id: 1}
	own := newGrid(g.config, g.identity)
	if fail := first.begin(ctx, own.nodes); fail != nil {
		t.Fatal(fail)
	}
	if fail := first.forEachNode(ctx, own.nodes, first.loadNode); fail != nil {
		t.Fatal(fail)
	}
	own.Close()
	done, err := g.RestoreSnapshot(ctx, snapshot)
	if err != nil || *done != (Restored{FinishedEarlierRun: true}) {
		t.Fatalf("%+v, %v", done, err)
	}
	want, got := make([]byte, g.Size()), make([]byte, g.Size())
	if _, err = snapshot.ReadAt(want[:snapshot.Size()], 0); err != nil {
		t.Fatal(err)
	}
	if err = g.Read(ctx, 0, got); err != nil || !bytes.Equal(want, got) {
		t.Errorf("the grid has other bytes than the snapshot (%v)", err)
	}

	config := g.Config()
	config.SegmentSize, config.SnapshotAddresses = pageBytes, nil
	small := newGrid(config, nil)
	if _, err = small.RestoreSnapshot(ctx, snapshot); !errors.Is(err, OutOfRange) || !strings.Contains(err.Error(), "nothing was changed") {
		t.Error(err)
	}
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	if _, err = g.RestoreSnapshot(cancelled, snapshot); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "nothing was changed") {
		t.Error(err)
	}
	if _, err = small.TakeSnapshot(ctx); !errors.Is(err, FailedPrecondition) {
		t.Error(err)
	}
}

// A server that restarts during a restore must be sent its data again.
func TestRestoreSurvivesServerRestart(t *testing.T) {
	g := open(t, "")
	ctx := patient(t)
	snapshot, err := OpenSnapshot("../../test/compat/golden/snapshot-v1.mcsnap")
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	r := &restoreRun{snapshot: snapshot}
	own := newGrid(g.config, g.identity)
	defer own.Close()
	if fail := r.findResumable(ctx, g); fail != nil {
		t.Fatal(fail)
	}
	r.id = 77
	if fail := r.begin(ctx, own.nodes); fail != nil {
		t.Fatal(fail)
	}
	if fail := r.sendSegment(ctx, own.nodes[1]); fail != nil {
		t.Fatal(fail)
	}
	shared.do(t, "kill", 1)
	shared.do(t, "start", 1)
	if fail := r.forEachNode(ctx, own.nodes, r.loadNode); fail != nil {
		t.Fatal(fail)
	}
	if fail := r.end(ctx, own.nodes, pbRestoreEnd_PHASE_SERVE); fail != nil {
		t.Fatal(fail)
	}
	want, got := make([]byte, g.Size()), make([]byte, g.Size())
	if _, err = snapshot.ReadAt(want[:snapshot.Size()], 0); err != nil {
		t.Fatal(err)
	}
	if err = g.Read(ctx, 0, got); err != nil || !bytes.Equal(want, got) {
		t.Errorf("the grid has other bytes than the snapshot (%v)", err)
	}
	r.previous[1], r.id = 78, 79
	if fail := r.loadNode(ctx, own.nodes[1]); fail == nil || !strings.Contains(fail.Text, "from another snapshot") {
		t.Error(fail)
	}
}

// runFakeSnapd runs a fake snapshot process. If the callback returns nil, it closes the connection.
func runFakeSnapd(t *testing.T, answer func(*snapRequest) *snapResponse) (address string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	serve := func(socket net.Conn) {
		defer socket.Close()
		for in := bufio.NewReader(socket); ; {
			request := new(snapRequest)
			if protodelim.UnmarshalFrom(in, request) != nil {
				return
			}
			response := answer(request)
			if response == nil {
				return
			}
			response.Id = request.Id
			protodelim.MarshalTo(socket, response)
		}
	}
	go func() {
		for {
			socket, err := listener.Accept()
			if err != nil {
				return
			}
			go serve(socket)
		}
	}()
	return listener.Addr().String()
}

// Leadership moves before the request arrives, and the new leader then disappears.
func TestSnapshotLeaderLost(t *testing.T) {
	defer func(usual time.Duration) { snapdPollInterval = usual }(snapdPollInterval)
	snapdPollInterval = time.Millisecond
	first := runFakeSnapd(t, func(request *snapRequest) *snapResponse {
		if request.GetRoundQuery() != nil {
			return &snapResponse{Status: snapStatus_STATUS_OK, Result: &snapResponse_RoundStatus{RoundStatus: &snapRoundStatus{Leader: 0}}}
		}
		moved := &snapResponse_TakeSnapshot{TakeSnapshot: &snapTakeSnapshotResult{Leader: 1}}
		return &snapResponse{Status: snapStatus_STATUS_ABORTED, Result: moved}
	})
	requested, over := make(chan bool), make(chan bool)
	defer close(over)
	second := runFakeSnapd(t, func(request *snapRequest) *snapResponse {
		if request.GetTakeSnapshot() != nil {
			close(requested)
			<-over
		}
		<-requested // the liveness check may arrive first
		return nil
	})
	g := newGrid(Config{Nodes: make([]string, 2), SnapshotAddresses: []string{first, second}}, nil)
	if _, err := g.TakeSnapshot(patient(t)); !errors.Is(err, Unavailable) {
		t.Error(err)
	}
	<-requested
}

// The leading node is served by its second process.
func TestSnapshotOfTwoCopies(t *testing.T) {
	s, g := serveWith(t, `{"nodes": 3, "segment_size": "1MiB", "copies": 2, "snapd": true}`)
	ctx, at, found := patient(t), g.config.SegmentSize-3, make([]byte, 6)
	if err := g.Write(ctx, at, []byte("before")); err != nil {
		t.Fatal(err)
	}
	s.do(t, "lose", 0, "SIGKILL")
	taken := takeSnapshot(t, g)
	files, _, err := g.Snapshots(ctx)
	if err != nil || len(files) == 0 || files[0].Name != taken.Name {
		t.Fatalf("%+v, %v; want %+v", files, err, taken)
	}
	if err = g.Write(ctx, at, []byte("behind")); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "copy")
	if err = g.FetchSnapshot(ctx, taken.Name, path); err != nil {
		t.Fatal(err)
	}
	snapshot, err := OpenSnapshot(path)
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	if _, err = g.RestoreSnapshot(ctx, snapshot); err == nil {
		err = g.Read(ctx, at, found)
	}
	if err != nil || string(found) != "before" {
		t.Errorf("%q, %v", found, err)
	}
}

// The journals of two nodes reproduce a point in time between two writes to both.
func TestFetchPast(t *testing.T) {
	_, g := serveWith(t, `{"nodes": 2, "segment_size": "1MiB", "journal": "always", "snapd": true}`)
	ctx := patient(t)
	path := filepath.Join(t.TempDir(), "past")
	write := func(text string) {
		if err := g.Multi(ctx, Write(100, []byte(text)), Write(1<<20+100, []byte(text))); err != nil {
			t.Fatal(err)
		}
	}
	open := func() *Snapshot {
		snapshot, err := OpenSnapshot(path)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { snapshot.Close() })
		return snapshot
	}
	known := func() time.Time { // returns a time, not before now, that both journals cover; each journal starts with a copy of the memory
		for begun := time.Now(); ; time.Sleep(100 * time.Millisecond) {
			if err := g.FetchPast(ctx, time.Now(), path); errors.Is(err, InvalidArgument) {
				continue
			} else if err != nil {
				t.Fatal(err)
			}
			if int64(open().Header().CutUtcNs) > begun.UnixNano() {
				return time.Now()
			}
		}
	}
	write("first")
	first := known()
	if since, err := g.PastSince(ctx); err != nil || !since.Before(first) {
		t.Errorf("%v, %v", since, err)
	}
	write("other")
	known()
	if err := g.FetchPast(ctx, first, path); err != nil {
		t.Fatal(err)
	}
	if _, err := g.RestoreSnapshot(ctx, open()); err != nil {
		t.Fatal(err)
	}
	for _, at := range []uint64{100, 1<<20 + 100} {
		found := make([]byte, 5)
		if err := g.Read(ctx, at, found); err != nil || string(found) != "first" {
			t.Errorf("%q, %v", found, err)
		}
	}
	if err := g.FetchPast(ctx, time.Unix(0, 0), path); err == nil {
		t.Error("there is no such moment")
	}
}

// Files are listed through the active process, through one that denies the status query, or through any reachable one if neither is active.
func TestSnapshotsOfTwoProcesses(t *testing.T) {
	play := func(round snapStatus, name string) string {
		return runFakeSnapd(t, func(request *snapRequest) *snapResponse {
			if request.GetRoundQuery() != nil {
				return &snapResponse{Status: round, Result: &snapResponse_RoundStatus{RoundStatus: &snapRoundStatus{}}}
			}
			list := &snapListResult{File: []*snapListResult_File{{Name: name}}}
			return &snapResponse{Status: snapStatus_STATUS_OK, Result: &snapResponse_List{List: list}}
		})
	}
	gone := runFakeSnapd(t, func(*snapRequest) *snapResponse { return nil })
	away, acts, denies := play(snapStatus_STATUS_UNAVAILABLE, "away"), play(snapStatus_STATUS_OK, "acts"), play(snapStatus_STATUS_PERMISSION_DENIED, "denies")
	for _, c := range [][3]string{{acts, away, "acts"}, {away, acts, "acts"}, {gone, acts, "acts"}, {away, denies, "denies"}, {away, gone, "away"}} {
		g := newGrid(Config{Nodes: make([]string, 1), SnapshotAddresses: c[:1], SecondSnapshotAddresses: c[1:2]}, nil)
		if files, _, err := g.Snapshots(patient(t)); err != nil || len(files) != 1 || files[0].Name != c[2] {
			t.Errorf("%v: %+v, %v", c, files, err)
		}
	}
}
