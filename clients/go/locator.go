// SPDX-License-Identifier: Apache-2.0

package mcomp

// This file finds nodes that have moved, by the rules in docs/reference/writing-a-client.md, "Finding nodes". Connections report their results. While a node
// keeps failing, a goroutine searches for it, and updates its addresses for the next attempt.

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	firstSearch        = time.Second // from the first failure to the first search
	searchPause        = 2 * time.Second
	processesPerSearch = 3
)

// A configOrigin says where the addresses in a Config came from.
type configOrigin struct {
	seeds     []string // the addresses by which the grid was discovered, or nil
	tunnel    string   // the seed that responded, if its reported addresses may be for another network
	path      string   // absolute path of the file, or ""
	addresses string   // listAddresses of that file; a program that has changed them overrides it
}

func (c *Config) listAddresses() string { return fmt.Sprint(c.Nodes, c.SecondAddresses, c.AddedNodes) }

// nodeAddresses holds the current addresses of a node. All its connections share it.
type nodeAddresses struct {
	config atomic.Pointer[NodeConfig]
	pair   atomic.Pointer[serverPair] // nil until the node has two server processes

	// The remaining fields are guarded by locator.mu.
	due               time.Time // earliest time of the next search; zero while the node works
	movedFrom         string    // the previous address, until the node is reached again
	wasReached        bool
	hasMismatch       bool // something other than the node has responded
	mismatchConfirmed bool // a search has failed since
}

func newNodeAddresses(config NodeConfig) *nodeAddresses {
	a := new(nodeAddresses)
	a.set(config)
	return a
}

func (a *nodeAddresses) set(config NodeConfig) {
	pair := newServerPair(config.Address, config.SecondAddress)
	if old := a.pair.Load(); old != nil {
		pair.serving.Store(old.serving.Load())
	}
	a.pair.Store(pair)
	a.config.Store(&config)
}

// config returns the node's current addresses.
func (n *node) config() NodeConfig {
	if n.addresses == nil {
		return NodeConfig{}
	}
	return *n.addresses.config.Load()
}

// address returns the current address of the node's home process.
func (n *node) address() string { return n.config().Address }

// pair returns the node's two server processes, or nil if it has one. A move replaces the result, but never with nil.
func (n *node) pair() *serverPair {
	if n.addresses == nil {
		return nil
	}
	return n.addresses.pair.Load()
}

// setAddress changes the address of the home (0) or second (1) process, and of its snapshot process unless that is "".
func (n *node) setAddress(side int, address, snapshot string) {
	n.grid.locator.mu.Lock()
	defer n.grid.locator.mu.Unlock()
	config := n.config()
	if previous := *config.fields()[2*side]; previous != "" {
		n.addresses.movedFrom = previous
	}
	*config.fields()[2*side] = address
	if snapshot != "" && config.SnapshotAddress != "" { // otherwise both are requested when they are needed
		*config.fields()[2*side+1] = snapshot
	}
	n.addresses.set(config)
}

// A locator schedules the searches of a grid.
type locator struct {
	firstHash   atomic.Uint32 // the first HelloResult.addresses_hash other than 0
	rotation    int           // selects the next process to query; belongs to the running search
	mu          sync.Mutex
	isSearching bool
	gridCheck   gridCheck
}

func (n *node) mayQueryGrid() bool {
	return n.number >= 0 && (n.grid.config.origin.seeds != nil || n.grid.locator.firstHash.Load() != 0)
}

// recordSuccess records that the node has accepted Hello, and adds its second process if that was unknown.
func (n *node) recordSuccess(hello *pbHelloResult) {
	l, a := &n.grid.locator, n.addresses
	n.grid.epochs.record(n.number, hello.RegionEpoch)
	n.grid.recordGrowth(int(hello.NodeCount), nil)
	l.firstHash.CompareAndSwap(0, hello.AddressesHash)
	if n.number >= 0 && hello.AddressesHash != 0 && n.pair() == nil && hello.Address == n.address() {
		if second, problem := parseAddress(hello.SecondAddress); problem == "" {
			n.setAddress(1, second, "")
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	a.due, a.wasReached, a.hasMismatch, a.mismatchConfirmed = time.Time{}, true, false, false
	a.movedFrom = ""
}

// recordFailure records a failed attempt to connect, and starts a search if one is due. Set isMismatch if something other than the node responded. The result
// is true if that is no reason to give up yet.
func (n *node) recordFailure(isMismatch bool) (retry bool) {
	l, a := &n.grid.locator, n.addresses
	l.mu.Lock()
	defer l.mu.Unlock()
	if isMismatch && !a.hasMismatch && (n.mayQueryGrid() || n.number >= 0 && n.pair() != nil) {
		a.hasMismatch, a.due = true, longAgo
	} else if a.due.IsZero() {
		a.due = time.Now().Add(firstSearch)
		if n.grid.config.origin.seeds != nil && !a.wasReached && n.pair() == nil { // the list may be outdated
			a.due = longAgo
		}
	}
	if n.number >= 0 && !l.isSearching && time.Now().After(a.due) {
		l.isSearching = true
		n.grid.work.Add(1) // Add cannot race with Wait: the connection attempt already holds a count
		go (&search{node: n, afterMismatch: a.hasMismatch}).run(n.grid.life)
	}
	return isMismatch && a.hasMismatch && !a.mismatchConfirmed
}

// remedy returns the end of an unreachable node's error: its previous address, or the setting to check.
func (n *node) remedy() string {
	n.grid.locator.mu.Lock()
	defer n.grid.locator.mu.Unlock()
	switch {
	case n.addresses.movedFrom != "":
		return "; attempts failed at " + n.addresses.movedFrom + ", from which the node has moved"
	case n.addresses.wasReached || !n.mayQueryGrid():
		return ""
	case n.grid.config.origin.seeds != nil:
		return "; if the node is running, check its address; a client in another network needs its outside_address"
	}
	return "; if the node is running, check its address in this client's mcomp.cfg, or set MCOMP_URL to an outside address"
}

// A search looks for one node. Its methods that try something report whether they have changed an address.
type search struct {
	*node
	afterMismatch bool
	hasReport     bool // a process has reported addresses that are valid in this network
	isInTunnel    bool // a process has reported addresses for another network
}

func (s *search) run(ctx context.Context) {
	defer s.grid.work.Done()
	l, a, pair := &s.grid.locator, s.addresses, s.pair()
	hasMoved := s.tryFile(ctx) || s.mayQueryGrid() && (s.tryProcesses(ctx) || s.trySeeds(ctx))
	// If exactly one of two addresses is right, that process may be about to take over.
	isConfirmed := !hasMoved && s.afterMismatch && (pair == nil || s.leadsTo(ctx, pair.addresses[0], 0) == s.leadsTo(ctx, pair.addresses[1], 1))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isSearching = false
	a.hasMismatch = a.hasMismatch && !hasMoved
	a.mismatchConfirmed = a.hasMismatch && isConfirmed
	if !a.due.IsZero() {
		a.due = time.Now().Add(searchPause)
	}
}

func (s *search) leadsTo(ctx context.Context, address string, side int) bool {
	status := s.grid.identify(ctx, address, s.number)
	return status != nil && int(status.Node) == s.number && status.SecondProcess == (side == 1)
}

// tryAddresses gives each process its new address if it responds there, unless its current one works.
func (s *search) tryAddresses(ctx context.Context, candidate NodeConfig) (hasMoved bool) {
	known := s.config()
	for side := range 2 {
		address, current := *candidate.fields()[2*side], *known.fields()[2*side]
		if address != current && s.leadsTo(ctx, address, side) && (s.afterMismatch || !s.leadsTo(ctx, current, side)) {
			s.setAddress(side, address, *candidate.fields()[2*side+1])
			hasMoved = true
		}
	}
	return hasMoved
}

func (s *search) tryFile(ctx context.Context) bool {
	origin := s.grid.config.origin
	if info, err := os.Stat(origin.path); err != nil || !info.Mode().IsRegular() || origin.addresses != s.grid.config.listAddresses() {
		return false
	}
	file, err := ReadConfig(origin.path)
	if err != nil {
		return false
	}
	if added := s.number - len(file.Nodes); added >= 0 {
		return added < len(file.AddedNodes) && s.tryAddresses(ctx, file.AddedNodes[added])
	}
	return s.tryAddresses(ctx, file.initialNode(s.number))
}

// tryReport tries the addresses that a process has reported. A file overrides them until the grid's addresses change.
func (s *search) tryReport(ctx context.Context, address string, status *pbStatusResult) bool {
	hash, a := status.Location.GetAddressesHash(), status.Location.GetAddresses()
	if hash == 0 || s.isInTunnel || s.grid.config.origin.seeds == nil && hash == s.grid.locator.firstHash.Load() {
		return false
	}
	s.hasReport = s.grid.compareProcesses(ctx, address, status, status.Location.OwnAddress) == matchSame
	s.isInTunnel = !s.hasReport
	return s.hasReport && a != nil && s.tryAddresses(ctx, NodeConfig{a.Address, a.SnapshotAddress, a.SecondAddress, a.SecondSnapshotAddress})
}

// tryProcesses queries known processes in rotation, until one responds.
func (s *search) tryProcesses(ctx context.Context) bool {
	count := s.grid.TotalNodes()
	for i := 0; i < processesPerSearch && i < count; i++ {
		turn := s.grid.locator.rotation
		s.grid.locator.rotation++
		other := s.grid.node((s.number + 1 + turn) % count).config()
		address := other.Address
		if turn/count%2 == 1 && other.SecondAddress != "" {
			address = other.SecondAddress
		}
		if status := s.grid.identify(ctx, address, s.number); status != nil {
			return s.tryReport(ctx, address, status)
		}
	}
	return false
}

func (s *search) trySeeds(ctx context.Context) bool {
	inUse := map[string]bool{}
	for _, n := range s.grid.joinedNodes() {
		inUse[n.address()], inUse[n.config().SecondAddress] = true, true
	}
	for _, seed := range s.grid.config.origin.seeds {
		if s.hasReport && inUse[seed] {
			continue
		}
		status, candidate := s.grid.identify(ctx, seed, s.number), NodeConfig{Address: seed}
		if status.GetSecondProcess() {
			candidate = NodeConfig{SecondAddress: seed}
		}
		if status != nil && (!s.hasReport && s.tryReport(ctx, seed, status) || int(status.Node) == s.number && s.tryAddresses(ctx, candidate)) {
			return true
		}
	}
	return false
}
