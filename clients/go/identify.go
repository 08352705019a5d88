// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"net"

	"google.golang.org/protobuf/encoding/protodelim"
)

const identifyBytesMax = 1 << 20

// identify returns the status of the process at an address, with the location of node `number`. It returns nil unless a process of this grid responds. The
// query has a connection of its own and sends no Hello, so backups respond too.
func (g *Grid) identify(ctx context.Context, address string, number int) *pbStatusResult {
	if _, problem := parseAddress(address); problem != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, g.connectTimeout())
	defer cancel()
	socket, err := dialName(ctx, address, 0)
	if err != nil {
		return nil
	}
	defer socket.Close()
	c := newConn(&node{grid: g, number: -1}, socket.(*net.TCPConn))
	if c.startTLS(ctx) != nil {
		return nil
	}
	defer c.interrupt(ctx)()
	var frame bytes.Buffer
	protodelim.MarshalTo(&frame, &pbRequest{Id: 1, Op: &pbRequest_Status{Status: &pbStatusQuery{LocatePlusOne: uint32(number + 1)}}})
	response := new(pbResponse)
	if _, err := c.pass(&net.Buffers{frame.Bytes()}); err != nil || (protodelim.UnmarshalOptions{MaxSize: identifyBytesMax}).UnmarshalFrom(c.in, response) != nil {
		return nil
	}
	status, ours := response.GetNodeStatus(), &g.config
	if ours.SegmentSize != 0 && (status.GetGrid() != ours.Grid || status.GetSegmentSize() != ours.SegmentSize || int(status.Nodes) != len(ours.Nodes)) {
		return nil
	}
	return status
}

// A processMatch says what responds at the address that was reported for a process.
type processMatch int

const (
	matchUnknown processMatch = iota // nothing, or another node
	matchSame
	matchOtherGrid // a process with the same node number and role, but other memory
)

// compareProcesses compares the process that responded at an address with the one at the address that was reported for it. Unless they are the same, the
// report is for another network.
func (g *Grid) compareProcesses(ctx context.Context, address string, status *pbStatusResult, reported string) processMatch {
	if reported == address {
		return matchSame
	}
	switch other := g.identify(ctx, reported, 0); {
	case other == nil || other.Node != status.Node || other.SecondProcess != status.SecondProcess:
	case other.SegmentId == status.SegmentId:
		return matchSame
	case other.SegmentId != 0 && status.SegmentId != 0:
		return matchOtherGrid
	}
	return matchUnknown
}

// checkReports reports whether the addresses that the process at this one reports are valid in this network. It fails if they lead to another grid.
func (g *Grid) checkReports(ctx context.Context, address string) (areValid bool, fail *Error) {
	status := g.identify(ctx, address, 0)
	if status.GetLocation() == nil { // a load balancer may lead to a dead or starting process this time, which is no sign of a tunnel
		return true, nil
	}
	match := g.compareProcesses(ctx, address, status, status.Location.OwnAddress)
	if match == matchOtherGrid {
		return false, failf(FailedPrecondition, "%s reports its address as %s, where another grid responds: correct the outside_address settings in its "+
			"mcomp.cfg, or use a file with the addresses that are valid here", address, status.Location.OwnAddress)
	}
	return match == matchSame, nil
}
