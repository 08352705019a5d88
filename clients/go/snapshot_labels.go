// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"regexp"
	"strings"
)

// labelPattern tells labels from file names. The nodes check the details.
var labelPattern = regexp.MustCompile(`^([\w.-]+:)?[A-Za-z][\w-]*$`)

// TakeLabeledSnapshot is like TakeSnapshot, and moves the label to the new file once that has its copies on other nodes. The file stays until the label is
// given again or deleted. FetchSnapshot accepts the label in place of a name.
func (g *Grid) TakeLabeledSnapshot(ctx context.Context, label string) (*SnapshotFile, error) {
	file, err := g.observeTake(ctx, &snapRequest{Op: &snapRequest_TakeLabeled{TakeLabeled: newLabel(label)}})
	if err == nil {
		file.Labels = []string{label}
	}
	return file, err
}

// ResolveLabel returns the name of the snapshot that has the label. It fails with NotFound if there is none.
func (g *Grid) ResolveLabel(ctx context.Context, label string) (string, error) {
	return g.observeLabel(ctx, "resolve_label", newResolveRequest(label))
}

// DeleteLabel deletes a label. Its file then counts like any other requested snapshot. It fails with NotFound if there is no such label.
func (g *Grid) DeleteLabel(ctx context.Context, label string) error {
	_, err := g.observeLabel(ctx, "delete_label", &snapRequest{Op: &snapRequest_DeleteLabel{DeleteLabel: newLabel(label)}})
	return err
}

// newLabel replaces invalid UTF-8 and NUL, which would not arrive unchanged, with a character that the nodes refuse.
func newLabel(name string) *snapLabel {
	return &snapLabel{Name: strings.ReplaceAll(string([]rune(name)), "\x00", "\uFFFD")}
}

func newResolveRequest(label string) *snapRequest {
	return &snapRequest{Op: &snapRequest_ResolveLabel{ResolveLabel: newLabel(label)}}
}

func (g *Grid) observeLabel(ctx context.Context, operation string, request *snapRequest) (file string, err error) {
	err = g.observed(ctx, operation, -1, func(ctx context.Context) error {
		var fail *Error
		if file, fail = g.requestLabel(ctx, request); fail != nil {
			return fail.within(ctx).of(operation, nil, nil)
		}
		return nil
	})
	return file, err
}

// requestLabel sends the request to the first node that can handle it, and returns the name of the label's file.
func (g *Grid) requestLabel(ctx context.Context, request *snapRequest) (file string, first *Error) {
	g.tryRefreshNodes(ctx)
	for number := range g.joinedNodes() {
		limited, cancel := context.WithTimeout(ctx, snapdTimeout)
		response, fail := g.callSnapd(limited, number, request, func(r *snapResponse) bool { return r.GetLabel() != nil })
		cancel()
		if fail == nil {
			return response.GetLabel().File, nil
		}
		if ctx.Err() != nil || (fail.Status != Unavailable && fail.Status != DeadlineExceeded) {
			return "", fail
		}
		if first == nil {
			first = fail
		}
	}
	return "", first
}
