// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"
)

// jobTimeout limits each request that a node makes for a restore, if Config.Timeout does not.
const jobTimeout = time.Minute

// A WeightType says how a table stores its weights.
type WeightType int

// The types of weights. The zero value stands for the type that a table already has.
const (
	Float32  = WeightType(pbTableFormat_WEIGHT_TYPE_FLOAT32)
	Float16  = WeightType(pbTableFormat_WEIGHT_TYPE_FLOAT16)
	BFloat16 = WeightType(pbTableFormat_WEIGHT_TYPE_BFLOAT16)
)

// A TableToRestore names a table in a snapshot, and the name that it gets. An empty Target is the same as Source.
type TableToRestore struct {
	Source, Target string
}

// RestoreTables has a node replace tables with those of a snapshot, given by its name or label. Each table is replaced at one instant while programs keep
// using it, and one after another. If weights is not 0, the targets get that type and no optimizer. It returns the number of rows in each table.
//
// A restore that has started continues even if the context ends. Error.Unchanged tells whether it is safe to repeat.
func (g *Grid) RestoreTables(ctx context.Context, snapshot string, weights WeightType, tables ...TableToRestore) ([]uint64, error) {
	spec := &pbRestoreSpec{Snapshot: snapshot, WeightType: pbTableFormat_WeightType(weights)}
	if len(tables) == 0 {
		return nil, failf(InvalidArgument, "there are no tables: name one, or use RestoreGrid to replace all data").of("restore_snapshot", nil, nil)
	}
	for _, table := range tables {
		if !isSendable(table.Source) || !isSendable(table.Target) {
			return nil, failf(InvalidArgument, "%q or %q is not a name for a table", table.Source, table.Target).of("restore_snapshot", nil, nil)
		}
		spec.Tables = append(spec.Tables, &pbRestoreTable{Source: table.Source, Target: table.Target})
	}
	result, err := g.runRestoreJob(ctx, spec)
	return result.GetRows(), err
}

// RestoreGrid is like RestoreSnapshot, for a snapshot that the nodes have, given by its name or label. A node does the work, and moves structures if the
// snapshot comes from nodes of another size.
func (g *Grid) RestoreGrid(ctx context.Context, snapshot string) (*Restored, error) {
	defer g.near.invalidateAll()
	result, err := g.runRestoreJob(ctx, &pbRestoreSpec{Snapshot: snapshot, WholeGrid: true})
	if err != nil {
		return nil, err
	}
	g.warn(result.Message)
	return &Restored{StoredBytes: result.StoredBytes, ZeroedBytes: result.ZeroedBytes, FinishedEarlierRun: result.FinishedEarlierRun}, nil
}

// isSendable reports whether a node would receive all of the text.
func isSendable(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsRune(text, 0)
}

func (g *Grid) askRestore(ctx context.Context, request *pbRestore) (*pbRestoreResult, error) {
	response, err := g.askDirectoryNode(ctx, "restore_snapshot", "restore", &pbRequest{Op: &pbRequest_Restore{Restore: request}},
		func(r *pbResponse) bool { return r.GetRestore().GetJob() != 0 })
	return response.GetRestore(), err
}

// runRestoreJob has the directory's node run a job, and waits for it.
func (g *Grid) runRestoreJob(ctx context.Context, spec *pbRestoreSpec) (*pbRestoreResult, error) {
	if !isSendable(spec.Snapshot) {
		return nil, failf(InvalidArgument, "%q is not the name or label of a snapshot", spec.Snapshot).of("restore_snapshot", nil, nil)
	}
	timeout := g.config.Timeout
	if timeout <= 0 {
		timeout = jobTimeout
	}
	spec.RequestTimeoutMs = uint32(max(1, min(timeout, time.Hour).Milliseconds()))
	result, err := g.askRestore(ctx, &pbRestore{Prepare: spec})
	if err != nil {
		return nil, err
	}
	for !result.Done {
		if result, err = g.askRestore(ctx, &pbRestore{Run: result.Job}); err != nil {
			return nil, withUnknownOutcome(err, spec.WholeGrid)
		}
	}
	if result.Status == pbStatus_STATUS_CANCELLED { // The node has stopped before the job changed anything.
		return g.runRestoreJob(ctx, spec)
	}
	if result.Status != pbStatus_STATUS_OK {
		return nil, &Error{Op: "restore_snapshot", Status: Status(result.Status), Node: -1, Text: result.Message, changed: result.Changed}
	}
	return result, nil
}

// withUnknownOutcome converts the error of a request that waited for a job.
func withUnknownOutcome(err error, wholeGrid bool) error {
	fail, ok := errors.AsType[*Error](err)
	if !ok {
		return fmt.Errorf("the outcome of the restore is unknown: %w", err)
	}
	unknown := *fail
	unknown.Text += "; its outcome is unknown"
	if wholeGrid {
		unknown.Text += ". If the nodes now refuse requests, repeat the restore"
	}
	unknown.changed = true
	if unknown.Status == NotFound {
		unknown.Status = Unknown
	}
	return &unknown
}
