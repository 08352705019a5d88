// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sort"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
)

const (
	snapdTimeout       = 10 * time.Second // response timeout of a snapshot process
	stragglerTimeout   = 2 * time.Second  // how long to wait for the remaining nodes if some have responded
	activeQueryTimeout = time.Second      // time for each of a node's two snapshot processes to report whether it is active
	failoverTimeout    = 4 * time.Second  // how long to wait for a node to fail over
	redirectsMax       = 8                // maximum number of redirects to a new leader
	snapdResponseMax   = 8 << 20          // maximum response size in bytes
)

var snapdPollInterval = time.Second // interval between liveness checks of a busy leader

// A SnapshotFile describes a snapshot stored on one or more nodes.
type SnapshotFile struct {
	Name    string
	Bytes   uint64 // file size, or 0 if unknown
	Nodes   []int  // nodes on whose home machines the file is
	Header  *SnapshotHeader
	Problem string   // why the file is unusable; if set, Header is nil
	Labels  []string // the caller's labels for it; an administrator also sees those of users, as USER:LABEL
}

// TakeSnapshot takes a snapshot of the current state, and waits until the file is on disk on the node named in the result. It requires running snapshot
// processes. If ctx is done first, the request is withdrawn.
func (g *Grid) TakeSnapshot(ctx context.Context) (*SnapshotFile, error) {
	return g.observeTake(ctx, &snapRequest{Op: &snapRequest_TakeSnapshot{TakeSnapshot: &snapTakeSnapshot{}}})
}

func (g *Grid) observeTake(ctx context.Context, request *snapRequest) (file *SnapshotFile, err error) {
	err = g.observed(ctx, "take_snapshot", -1, func(ctx context.Context) (err error) {
		file, err = g.takeSnapshot(ctx, request)
		return err
	})
	return file, err
}

func (g *Grid) takeSnapshot(ctx context.Context, request *snapRequest) (*SnapshotFile, error) {
	g.tryRefreshNodes(ctx)
	leader, fail := g.findLeader(ctx)
	for moves := 0; fail == nil; moves++ {
		var file *SnapshotFile
		next := 0
		if file, next, fail = g.requestSnapshot(ctx, leader, request, moves < redirectsMax); file != nil {
			return file, nil
		}
		leader = next
	}
	return nil, fail.within(ctx).of("take_snapshot", nil, nil)
}

// requestSnapshot asks the leader to take a snapshot. If it returns neither a file nor an error, next is the new leader. That happens only with
// mayRetry, so that the last attempt reports its own error.
func (g *Grid) requestSnapshot(ctx context.Context, leader int, request *snapRequest, mayRetry bool) (file *SnapshotFile, next int, fail *Error) {
	order, fail := g.openSnapd(ctx, leader, failoverTimeout)
	if fail != nil {
		return nil, 0, fail
	}
	defer order.close()
	waiting, stop := context.WithCancel(ctx)
	defer stop()
	silent := make(chan *Error, 1)
	go func() {
		silent <- g.monitorSnapd(waiting, leader)
		stop()
	}()
	response, fail := order.call(waiting, request)
	stop()
	if reason := <-silent; reason != nil {
		fail = reason
	}
	if fail != nil {
		if fail.Status == Unavailable && order.hasPartner && mayRetry {
			next, fail = g.findLeader(ctx)
		}
		return nil, next, fail
	}
	reported := response.GetTakeSnapshot()
	if mayRetry && response.Status != snapStatus_STATUS_OK && reported != nil && (int(reported.Leader) != leader || order.hasPartner) &&
		int(reported.Leader) < g.TotalNodes() {
		return nil, int(reported.Leader), nil
	}
	if fail = order.checkResponse(response, reported != nil); fail != nil {
		return nil, 0, fail
	}
	file = &SnapshotFile{Name: reported.File, Nodes: []int{leader}, Header: reported.Header}
	if response, fail = order.call(ctx, &snapRequest{Op: &snapRequest_List{List: &snapList{}}}); fail == nil {
		for _, one := range response.GetList().GetFile() {
			if one.Name == file.Name {
				file.Bytes = one.Bytes
			}
		}
	}
	return file, 0, nil
}

// monitorSnapd polls a node's snapshot process, and returns an error when it stops responding. It returns nil when ctx is done.
func (g *Grid) monitorSnapd(ctx context.Context, number int) *Error {
	var x *snapdConn
	timer := time.NewTimer(snapdPollInterval)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}
		limited, cancel := context.WithTimeout(ctx, snapdTimeout)
		var fail *Error
		if x == nil {
			if x, fail = g.openSnapd(limited, number, failoverTimeout); fail == nil {
				defer x.close()
			}
		}
		if fail == nil {
			_, fail = x.call(limited, &snapRequest{Op: &snapRequest_RoundQuery{RoundQuery: &snapRoundQuery{}}})
		}
		cancel()
		if fail != nil && ctx.Err() == nil {
			return fail
		}
		timer.Reset(snapdPollInterval)
	}
}

// findLeader asks each node in turn for the leader, and confirms the result with the node that it names.
func (g *Grid) findLeader(ctx context.Context) (int, *Error) {
	silent := make([]bool, g.TotalNodes())
	var first *Error
	responded := false
	for queried := range silent {
		for step, number := 0, queried; step < 2 && number < len(silent) && !silent[number]; step++ {
			limited, cancel := context.WithTimeout(ctx, snapdTimeout)
			response, fail := g.callSnapd(limited, number, &snapRequest{Op: &snapRequest_RoundQuery{RoundQuery: &snapRoundQuery{}}},
				func(r *snapResponse) bool { return r.GetRoundStatus() != nil })
			cancel()
			if ctx.Err() != nil {
				return 0, fail
			}
			if fail != nil {
				if silent[number] = true; first == nil {
					first = fail
				}
				break
			}
			responded = true
			leader := int(response.GetRoundStatus().Leader)
			if leader == number {
				return leader, nil
			}
			number = leader
		}
	}
	if first == nil {
		return 0, failf(Unavailable, "no snapshot process is leading at the moment: try again")
	}
	if responded {
		first.Text = "the leader cannot be reached (another node takes over after a while): " + first.Text
	}
	return 0, first
}

// Snapshots lists the snapshot files on all nodes, newest first. silent has an error for each node that did not respond; files stored only on those nodes are
// missing from the list, unless they have a label. Labeled files that no responding node has come last, with a Problem.
func (g *Grid) Snapshots(ctx context.Context) (files []SnapshotFile, silent []error, err error) {
	err = g.observed(ctx, "snapshots", -1, func(ctx context.Context) (err error) {
		files, silent, err = g.listSnapshots(ctx)
		return err
	})
	return files, silent, err
}

func (g *Grid) listSnapshots(ctx context.Context) (files []SnapshotFile, silent []error, err error) {
	responses, hosts, fails := g.callAllSnapd(ctx, func() *snapRequest { return &snapRequest{Op: &snapRequest_List{List: &snapList{}}} },
		func(r *snapResponse) bool { return r.GetList() != nil })
	type key struct {
		name  string
		valid bool
	}
	known := map[key]int{}
	for number, answer := range responses {
		if answer == nil {
			silent = append(silent, fails[number].of("snapshots", nil, nil))
		}
		for _, file := range answer.GetList().GetFile() {
			k := key{file.Name, file.Header != nil}
			at, fallback := known[k]
			if !fallback {
				at = len(files)
				known[k] = at
				files = append(files, SnapshotFile{Name: file.Name, Bytes: file.Bytes, Header: file.Header, Problem: file.Problem})
				if file.Header == nil && file.Problem == "" {
					files[at].Problem = "damaged"
				}
			}
			if len(file.Label) > len(files[at].Labels) {
				files[at].Labels = file.Label
			}
			holder := findHostNode(hosts, number)
			if i, found := slices.BinarySearch(files[at].Nodes, holder); !found {
				files[at].Nodes = slices.Insert(files[at].Nodes, i, holder)
			}
		}
	}
	if len(silent) == len(responses) {
		return nil, nil, silent[0]
	}
	sort.Slice(files, func(i, j int) bool { // file names contain the round and the time, so they sort chronologically
		a, b := &files[i], &files[j]
		return a.Name > b.Name || (a.Name == b.Name && a.Header != nil && b.Header == nil)
	})
	return appendLostLabels(files, responses), silent, nil
}

// appendLostLabels adds an entry for each label whose file is not in the list.
func appendLostLabels(files []SnapshotFile, responses []*snapResponse) []SnapshotFile {
	listed := map[string]bool{} // names of files and labels
	for _, file := range files {
		listed[file.Name] = true
		for _, label := range file.Labels {
			listed[label] = true
		}
	}
	for _, response := range responses {
		for _, file := range response.GetList().GetMissing() {
			for _, label := range file.Label {
				if !listed[label] && !listed[file.Name] {
					listed[label] = true
					files = append(files, SnapshotFile{Name: file.Name, Problem: "no node that responded has this file", Labels: []string{label}})
				}
			}
		}
	}
	return files
}

// snapdHosts are the hosts of a node's home snapshot process, and of the one that has responded.
type snapdHosts struct{ home, used string }

// findHostNode returns the node that is at home on the machine that has responded for a node, or else that node. A second process shares that node's disk,
// so its files are no further copies.
func findHostNode(hosts []snapdHosts, number int) int {
	for i := 0; i < len(hosts) && hosts[number].home != hosts[number].used; i++ {
		if hosts[i].home == hosts[number].used {
			return i
		}
	}
	return number
}

// PastSince returns the earliest time that the journals of all nodes cover, and that FetchPast can therefore fetch. It fails with NotFound if there is none.
func (g *Grid) PastSince(ctx context.Context) (since time.Time, err error) {
	err = g.observed(ctx, "snapshots", -1, func(ctx context.Context) error {
		g.tryRefreshNodes(ctx)
		for i := range g.joinedNodes() {
			response, fail := g.callSnapd(ctx, i, &snapRequest{Op: &snapRequest_List{List: &snapList{}}},
				func(r *snapResponse) bool { return r.GetList() != nil })
			if fail == nil && response.GetList().PastSinceNs == 0 {
				fail = g.node(i).failf(NotFound, nil, "its journal shows no earlier moment: docs/run/snapshots.md says what that needs")
			}
			if fail != nil {
				return fail.within(ctx).of("snapshots", nil, nil)
			}
			if at := time.Unix(0, int64(response.GetList().PastSinceNs)); at.After(since) {
				since = at
			}
		}
		return nil
	})
	return since, err
}

// callAllSnapd sends a request to all snapshot processes concurrently. Once one has responded, the others get only a short time to do so.
func (g *Grid) callAllSnapd(ctx context.Context, request func() *snapRequest, accept func(*snapResponse) bool) ([]*snapResponse, []snapdHosts, []*Error) {
	g.tryRefreshNodes(ctx)
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes := g.joinedNodes()
	responses, fails := make([]*snapResponse, len(nodes)), make([]*Error, len(nodes))
	hosts := make([]snapdHosts, len(nodes))
	came := make(chan int)
	for i := range nodes {
		go func() {
			responses[i], fails[i] = g.callSnapdAt(inner, i, request(), accept, &hosts[i])
			came <- i
		}()
	}
	late := time.NewTimer(stragglerTimeout)
	defer late.Stop()
	patient, any := true, false
	for left := len(nodes); left > 0; {
		select {
		case i := <-came:
			left--
			any = any || responses[i] != nil
			if fails[i] != nil && inner.Err() != nil && ctx.Err() == nil {
				fails[i] = nodes[i].failf(DeadlineExceeded, nil, "its snapshot process has not answered within %v", stragglerTimeout)
			}
		case <-late.C:
			patient = false
		}
		if !patient && any {
			cancel()
		}
	}
	return responses, hosts, fails
}

// callSnapd sends one request to a node's snapshot process.
func (g *Grid) callSnapd(ctx context.Context, number int, request *snapRequest, accept func(*snapResponse) bool) (*snapResponse, *Error) {
	return g.callSnapdAt(ctx, number, request, accept, &snapdHosts{})
}

// callSnapdAt is like callSnapd, and fills in hosts once it has connected.
func (g *Grid) callSnapdAt(ctx context.Context, number int, request *snapRequest, accept func(*snapResponse) bool, hosts *snapdHosts) (*snapResponse, *Error) {
	timeout := failoverTimeout
	if request.GetList() != nil || request.GetPullFile() != nil || request.GetResolveLabel() != nil || request.GetDeleteLabel() != nil {
		timeout = 0 // either process of a node can handle these requests
	}
	x, fail := g.openSnapd(ctx, number, timeout)
	if fail != nil {
		return nil, fail
	}
	defer x.close()
	hosts.used, _, _ = net.SplitHostPort(x.node.address())
	hosts.home, _, _ = net.SplitHostPort(x.home)
	response, fail := x.call(ctx, request)
	if fail == nil {
		fail = x.checkResponse(response, accept(response))
	}
	if fail != nil {
		return nil, fail
	}
	return response, nil
}

// A snapdConn is a connection to a node's snapshot process. It carries one request at a time.
type snapdConn struct {
	*conn
	last       uint64 // id of the last request
	home       string // address of the node's home snapshot process
	hasPartner bool   // the node has two snapshot processes, which can swap roles
}

// discoverSnapd fills in the addresses of a node's snapshot processes from the first server that responds.
func (g *Grid) discoverSnapd(ctx context.Context, number int, config *NodeConfig) (fail *Error) {
	if tunnel := g.config.origin.tunnel; tunnel != "" {
		if _, fail := g.checkReports(ctx, tunnel); fail != nil {
			return fail
		}
	}
	for i := range g.nodes {
		var response *pbResponse
		query := &pbRequest{Op: &pbRequest_Status{Status: &pbStatusQuery{SnapshotAddresses: true, AddedNodes: true}}}
		attempt, cancel := context.WithTimeout(ctx, g.connectTimeout())
		response, fail = g.nodes[(number+i)%len(g.nodes)].ask(attempt, query, func(r *pbResponse) bool { return r.GetNodeStatus() != nil })
		cancel()
		if fail != nil {
			continue
		}
		status := response.GetNodeStatus()
		if added := number - len(g.nodes); added >= 0 && added < len(status.AddedNodes) {
			config.SnapshotAddress, config.SecondSnapshotAddress = status.AddedNodes[added].SnapshotAddress, status.AddedNodes[added].SecondSnapshotAddress
		} else if number < len(status.SnapshotAddresses) && number < len(status.SecondSnapshotAddresses) {
			config.SnapshotAddress, config.SecondSnapshotAddress = status.SnapshotAddresses[number], status.SecondSnapshotAddresses[number]
		}
		break
	}
	return fail
}

// openSnapd connects to a node's snapshot process. If the node has two, it picks the active one, or any reachable one if neither becomes active within the
// timeout.
func (g *Grid) openSnapd(ctx context.Context, number int, timeout time.Duration) (*snapdConn, *Error) {
	config := g.node(number).config()
	if config.SnapshotAddress == "" {
		if fail := g.discoverSnapd(ctx, number, &config); fail != nil {
			return nil, fail
		}
	}
	addresses := []string{config.SnapshotAddress, config.SecondSnapshotAddress}
	if config.SnapshotAddress == "" {
		return nil, failf(FailedPrecondition, "node %d has no snapshot_address: give each node one in mcomp.cfg, as in node %d { address = \"HOST:PORT\" "+
			"snapshot_address = \"HOST:PORT\" }, or in Config.SnapshotAddresses", number, number)
	}
	var x *snapdConn
	var fail *Error
	address := config.SnapshotAddress
	if config.SecondSnapshotAddress != "" {
		x, address = g.findActive(ctx, number, addresses, timeout)
	}
	if x == nil {
		if x, fail = g.connectSnapd(ctx, number, address); fail != nil {
			return nil, fail
		}
	}
	x.home, x.hasPartner = config.SnapshotAddress, config.SecondSnapshotAddress != ""
	return x, nil
}

// findActive connects to the snapshot process that runs next to the node's serving process. If neither is active, it returns only the address to use.
func (g *Grid) findActive(ctx context.Context, number int, addresses []string, timeout time.Duration) (x *snapdConn, fallback string) {
	for end := time.Now().Add(timeout); ; time.Sleep(50 * time.Millisecond) { // a failover may be in progress
		fallback = ""
		for _, address := range addresses {
			x, acts := g.connectActive(ctx, number, address)
			if acts {
				return x, address
			}
			if x != nil && fallback == "" {
				fallback = address
			}
		}
		if fallback == "" {
			return nil, addresses[0]
		}
		if ctx.Err() != nil || !time.Now().Before(end) {
			return nil, fallback
		}
	}
}

// connectActive connects to a snapshot process and reports whether it is active for the node. If it is not, x is already closed, or nil if connecting failed.
func (g *Grid) connectActive(ctx context.Context, number int, address string) (x *snapdConn, acts bool) {
	limited, cancel := context.WithTimeout(ctx, activeQueryTimeout)
	defer cancel()
	x, fail := g.connectSnapd(limited, number, address)
	if fail != nil {
		return nil, false
	}
	response, fail := x.call(limited, &snapRequest{Op: &snapRequest_RoundQuery{RoundQuery: &snapRoundQuery{}}})
	if fail == nil && (response.Status == snapStatus_STATUS_OK || response.Status == snapStatus_STATUS_PERMISSION_DENIED) {
		return x, true // a user who may only fetch files can use either process
	}
	x.close()
	return x, false
}

func (g *Grid) connectSnapd(ctx context.Context, number int, address string) (*snapdConn, *Error) {
	n := &node{grid: g, number: number, addresses: newNodeAddresses(NodeConfig{Address: address})}
	limited, cancel := context.WithTimeout(ctx, g.connectTimeout())
	defer cancel()
	socket, err := dialName(limited, n.address(), 0)
	if err != nil {
		return nil, n.explainSnapd(ctx, err)
	}
	x := &snapdConn{conn: newConn(n, socket.(*net.TCPConn))}
	if fail := x.startTLS(limited); fail != nil {
		x.close()
		return nil, fail
	}
	return x, nil
}

func (x *snapdConn) close() { x.socket.Close() }

// call sends a request and returns the response, regardless of its status.
func (x *snapdConn) call(ctx context.Context, request *snapRequest) (*snapResponse, *Error) {
	defer x.interrupt(ctx)()
	x.last++
	request.Id, request.Grid = x.last, x.node.grid.config.Grid
	var frame bytes.Buffer
	protodelim.MarshalTo(&frame, request)
	_, err := x.pass(&net.Buffers{frame.Bytes()})
	for err == nil {
		response := new(snapResponse)
		err = protodelim.UnmarshalOptions{MaxSize: snapdResponseMax}.UnmarshalFrom(x.in, response)
		if err == nil && (response.Id == x.last || response.Id == 0) { // a response with id 0 rejects the whole connection
			return response, nil
		}
	}
	return nil, x.node.explainSnapd(ctx, err)
}

// checkResponse returns an error if the response reports a failure or lacks the expected result.
func (x *snapdConn) checkResponse(response *snapResponse, fits bool) *Error {
	if response.Status != snapStatus_STATUS_OK {
		return x.node.failf(Status(response.Status), nil, "its snapshot process: %s", response.Message)
	}
	if !fits {
		return x.node.failf(Unimplemented, nil, "unexpected response of its snapshot process: both sides must run the same version")
	}
	return nil
}

func (n *node) explainSnapd(ctx context.Context, err error) *Error {
	if ctx.Err() != nil {
		return n.over(ctx, DeadlineExceeded, "no answer of its snapshot process in time", " before its snapshot process answered")
	}
	fail := n.explainEnd(err)
	fail.Text = "its snapshot process: " + fail.Text
	return fail
}
