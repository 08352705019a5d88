// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"math"
	"strings"
	"time"
)

// The node that stores the region directory changes it for the client.

const (
	createAttempts  = 3       // limits how often a client tries to create a name that is taken, but that it then cannot find
	bytesPerTimeout = 1 << 30 // a request gets Config.Timeout once more for each such amount of memory
)

// askDirectoryNode sends a request to the node that stores the directory. It repeats the request after a lost response or a takeover. Hooks see the
// call as `call`, and errors name `op`.
func (g *Grid) askDirectoryNode(ctx context.Context, op, call string, request *pbRequest, accept func(*pbResponse) bool) (*pbResponse, error) {
	response, err := g.askNode(ctx, call, len(g.nodes)-1, request, accept)
	if fail, ok := errors.AsType[*Error](err); ok {
		fail.Op = op
	}
	return response, withUpgradeAdvice(err)
}

// requestChange is askDirectoryNode for a request that changes the directory, and for which the node checks or zeroes `bytes` of memory. If the request is
// interrupted, the error reports that it may have taken effect.
func (g *Grid) requestChange(ctx context.Context, op string, bytes uint64, request *pbRequest, accept func(*pbResponse) bool) (_ *pbResponse, err error) {
	ctx, admitted, err := g.admitOnNode(ctx, op, len(g.nodes)-1)
	if err != nil {
		return nil, err
	}
	defer admitted.end(&err)
	bytes = min(bytes, g.TotalSize())
	factor := time.Duration(1 + bytes/bytesPerTimeout)
	if _, limited := ctx.Deadline(); !limited && g.config.Timeout > 0 && g.config.Timeout <= math.MaxInt64/factor {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, factor*g.config.Timeout)
		defer cancel()
	}
	response, err := g.askDirectoryNode(exemptFromWindows(ctx), op, strings.ReplaceAll(op, " ", "_"), request, accept)
	if fail, ok := errors.AsType[*Error](err); ok {
		switch fail.Status {
		case Unavailable, DeadlineExceeded, Cancelled, Internal, Unknown:
			fail.Spans, fail.changed = []Span{{g.Size() - dirPage, dirHeader, Maybe}}, true
		}
	}
	return response, err
}

// isFullError reports whether a node has rejected a request because the grid or a quota is full. For other requests, ResourceExhausted means that the node is
// busy, and they are repeated.
func isFullError(request *pbRequest, fail *Error) bool {
	return fail.Status == ResourceExhausted && (request.GetCreateRegion() != nil || request.GetGrowRegion() != nil)
}

// uniqueCreationTime returns the current time, with random digits below a millisecond. A node recognizes a repeated CreateRegion by this time.
func uniqueCreationTime() time.Time {
	var random [4]byte
	rand.Read(random[:])
	return time.UnixMilli(time.Now().UnixMilli()).Add(time.Duration(binary.LittleEndian.Uint32(random[:])) % time.Millisecond)
}

func (e *regionEntry) key() *pbRegionKey {
	return &pbRegionKey{Name: storedName(e.Name), Id: e.ID, CreatedNs: uint64(e.Created.UnixNano())}
}

// requestRegion asks the directory's node for a plain region. e is the result of newEntry.
func (g *Grid) requestRegion(ctx context.Context, spec *NewRegion, e *regionEntry) (*Region, error) {
	create := &pbCreateRegion{Name: storedName(e.Name), Length: e.Length, Alignment: spec.Alignment, InPlace: e.InPlace, Type: e.Type, Shape: e.Shape,
		CreatedNs: uint64(e.Created.UnixNano())}
	if e.InPlace {
		create.Address = e.Address
	}
	if spec.OnNode {
		create.NodePlusOne = uint32(spec.Node) + 1
	}
	for attempt := 1; ; attempt++ {
		if spec.OrOpen { // a user who may only read the region can open it too
			there, err := g.lookUpRegion(ctx, e.Name, g.anyNode()...)
			if err != nil {
				return nil, err
			}
			if there != nil {
				return g.openExisting(there, e)
			}
		}
		region, _, err := g.sendCreate(ctx, create)
		if !spec.OrOpen || !errors.Is(err, AlreadyExists) || attempt == createAttempts {
			return region, err
		}
	}
}

// create creates the region of a part, or opens it if another client created it first. It also returns the value for OpenPart.expected_bytes. It returns
// errMoved if the first part, which is nil for number 0, has changed.
func (s *structure) create(ctx context.Context, number int, first *regionEntry) (region *Region, expected uint64, err error) {
	name := partName(s.region, number)
	if fail := firstError(s.checkNew(), checkRegionName(name)); fail != nil {
		return nil, 0, fail.of("create region", nil, nil)
	}
	create := &pbCreateRegion{Name: storedName(name), CreatedNs: uint64(uniqueCreationTime().UnixNano()), Structure: true, MayStartSmall: s.mayStartSmall()}
	create.Length, create.ForWrite = s.lengthOfPart(), !isRead(ctx)
	if first != nil {
		create.FirstPart = first.key()
	} else {
		create.Parts = s.dict.GetParts()
	}
	for attempt := 1; ; attempt++ {
		region, expected, err = s.grid.sendCreate(ctx, create)
		if first != nil && errors.Is(err, Aborted) {
			return nil, 0, errMoved
		}
		if !errors.Is(err, AlreadyExists) || attempt == createAttempts {
			return region, expected, err
		}
		there, err := s.grid.lookUpRegion(ctx, name)
		if err != nil {
			return nil, 0, err
		}
		if there != nil {
			return s.grid.regionOf(there), 0, nil
		}
	}
}

// sendCreate sends CreateRegion, and returns the new region and the value for OpenPart.expected_bytes.
func (g *Grid) sendCreate(ctx context.Context, create *pbCreateRegion) (*Region, uint64, error) {
	response, err := g.requestChange(ctx, "create region", create.Length, &pbRequest{Op: &pbRequest_CreateRegion{CreateRegion: create}},
		func(r *pbResponse) bool { return g.decodeCreated(r.GetCreateRegion()) != nil })
	if err != nil {
		return nil, 0, err
	}
	result := response.GetCreateRegion()
	d := g.decodeCreated(result)
	if err = g.learnNodes(ctx, d); err != nil {
		return nil, 0, err
	}
	return g.regionOf(&d.entries[0]), result.ExpectedBytes, nil
}

// decodeCreated returns a directory that has only the new entry, or nil if the result is malformed.
func (g *Grid) decodeCreated(result *pbCreateRegionResult) *directory {
	return g.decodeListed(result.GetDirectorySlots(), []*pbListedRegion{{Slot: result.GetSlot(), Entry: result.GetEntry()}})
}

// requestGrowth asks the directory's node to extend a region in place. It returns errMoved if the entry no longer exists.
func (g *Grid) requestGrowth(ctx context.Context, e *regionEntry, length uint64) (*Region, error) {
	request := &pbRequest{Op: &pbRequest_GrowRegion{GrowRegion: &pbGrowRegion{Region: e.key(), Length: length}}}
	_, err := g.requestChange(ctx, "grow region", length-e.Length, request, func(r *pbResponse) bool { return r.GetGrowRegion() != nil })
	if errors.Is(err, NotFound) {
		return nil, errMoved
	}
	if err != nil {
		return nil, err
	}
	return g.openRegion(ctx, e.Name)
}

// requestDrop asks the directory's node to drop a region of directory d. A repeated request cannot drop a later region of the same name.
func (g *Grid) requestDrop(ctx context.Context, d *directory, e *regionEntry, drop *pbDropRegion) error {
	bytes := e.Length
	for i := range d.entries {
		if d.entries[i].partOf() == e.Name {
			bytes += d.entries[i].Length
		}
	}
	_, err := g.requestChange(ctx, "drop region", bytes, &pbRequest{Op: &pbRequest_DropRegion{DropRegion: drop}},
		func(r *pbResponse) bool { return r.GetDropRegion() != nil })
	return err
}

// checkName returns PermissionDenied if a region of this name would be hidden from the user.
func (g *Grid) checkName(ctx context.Context, op, name string) error {
	if g.identity == nil || !isRegionName(name) {
		return nil
	}
	_, err := g.askDirectoryNode(ctx, op, "check_name", &pbRequest{Op: &pbRequest_CheckName{CheckName: &pbCheckName{Name: storedName(name)}}},
		func(r *pbResponse) bool { return r.GetCheckName() != nil })
	return err
}
