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
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", address)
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

// isDirect reports whether the process that responded at an address is also reachable at the one that it reports for itself. Otherwise its reports are for
// another network, and here they may even lead to another grid.
func (g *Grid) isDirect(ctx context.Context, address string, status *pbStatusResult) bool {
	if status.Location.GetOwnAddress() == address {
		return true
	}
	other := g.identify(ctx, status.Location.GetOwnAddress(), 0)
	return other != nil && other.Node == status.Node && other.SecondProcess == status.SecondProcess && other.SegmentId == status.SegmentId
}
