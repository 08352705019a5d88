// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSnapshotLabels(t *testing.T) {
	g := openUnprotected(t)
	ctx := patient(t)
	taken := repeatIfLate(t, func() (*SnapshotFile, error) { return g.TakeLabeledSnapshot(ctx, "best") })
	takeSnapshot(t, g)
	if name, err := g.ResolveLabel(ctx, "best"); err != nil || name != taken.Name {
		t.Error(name, err)
	}
	if files, _, err := g.Snapshots(ctx); err != nil || len(files[0].Labels) != 0 || strings.Join(files[1].Labels, ",") != "best" {
		t.Error(files, err)
	}
	path := filepath.Join(t.TempDir(), "best.mcsnap")
	if err := g.FetchSnapshot(ctx, "best", path); err != nil {
		t.Fatal(err)
	}
	snapshot, err := OpenSnapshot(path)
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	if snapshot.Header().Round != taken.Header.Round {
		t.Error(snapshot.Header())
	}
	if _, err = g.TakeLabeledSnapshot(ctx, "\xff"); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	if err = g.DeleteLabel(ctx, "best\x00other"); !errors.Is(err, InvalidArgument) {
		t.Error(err)
	}
	check(t, os.Remove(filepath.Join(filepath.Dir(shared.Config), "snapshots", taken.Name)))
	files, _, err := g.Snapshots(ctx)
	check(t, err)
	if lost := files[len(files)-1]; lost.Name != taken.Name || lost.Problem == "" || strings.Join(lost.Labels, ",") != "best" {
		t.Error(files)
	}
	if err = g.DeleteLabel(ctx, "best"); err != nil {
		t.Fatal(err)
	}
	if err = g.FetchSnapshot(ctx, "best", path); !errors.Is(err, NotFound) {
		t.Error(err)
	}
}
