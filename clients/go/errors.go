// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"strings"
)

// A Status is the kind of a failure. It is an error itself, to be asked for with errors.Is(err, mcomp.OutOfRange).
type Status int

// What nodes and this package say. Errors of later nodes may have other statuses of the protocol.
const (
	Cancelled          = Status(pbStatus_STATUS_CANCELLED)
	Unknown            = Status(pbStatus_STATUS_UNKNOWN)
	InvalidArgument    = Status(pbStatus_STATUS_INVALID_ARGUMENT)
	DeadlineExceeded   = Status(pbStatus_STATUS_DEADLINE_EXCEEDED)
	NotFound           = Status(pbStatus_STATUS_NOT_FOUND)
	AlreadyExists      = Status(pbStatus_STATUS_ALREADY_EXISTS)
	PermissionDenied   = Status(pbStatus_STATUS_PERMISSION_DENIED)
	ResourceExhausted  = Status(pbStatus_STATUS_RESOURCE_EXHAUSTED)
	FailedPrecondition = Status(pbStatus_STATUS_FAILED_PRECONDITION)
	Aborted            = Status(pbStatus_STATUS_ABORTED)
	OutOfRange         = Status(pbStatus_STATUS_OUT_OF_RANGE)
	Unimplemented      = Status(pbStatus_STATUS_UNIMPLEMENTED)
	Internal           = Status(pbStatus_STATUS_INTERNAL)
	Unavailable        = Status(pbStatus_STATUS_UNAVAILABLE)
	DataLoss           = Status(pbStatus_STATUS_DATA_LOSS)
	Unauthenticated    = Status(pbStatus_STATUS_UNAUTHENTICATED)
	WrongNode          = Status(pbStatus_STATUS_WRONG_NODE)
)

// Error is the name that the protocol has for it, such as "OUT_OF_RANGE".
func (s Status) Error() string { return strings.TrimPrefix(pbStatus(s).String(), "STATUS_") }

// nothingWasDone is what the protocol promises of these statuses.
func (s Status) nothingWasDone() bool {
	switch s {
	case InvalidArgument, DeadlineExceeded, PermissionDenied, ResourceExhausted, FailedPrecondition, OutOfRange, Unimplemented, Unavailable, DataLoss,
		Unauthenticated, WrongNode:
		return true
	}
	return false
}

// An Outcome is what became of a range.
type Outcome int

const (
	Done    Outcome = iota + 1 // it happened, and was acknowledged
	NotDone                    // it did not happen, and will not
	Maybe                      // it was sent, and no answer came: it may have happened, may happen yet, or never
)

func (o Outcome) String() string { return [...]string{"", "done", "not done", "unknown"}[o] }

// A Span is a range of the grid with one outcome.
type Span struct {
	Address, Length uint64
	Outcome         Outcome
}

func (s Span) String() string {
	return fmt.Sprintf("%d bytes at %#x: %v", s.Length, s.Address, s.Outcome)
}

// An Error tells why a call failed, and what became of each of its ranges. It matches its Status and, if it was the context that ended the call, the context's
// error and the cause that was given to it, as by context.WithCancelCause.
type Error struct {
	Op     string // the call: "read", "write", …
	Status Status
	Node   int    // that is to blame, or -1
	Text   string // what went wrong, for people
	Spans  []Span // what became of the call's ranges, in their order
	Err    error  // the error beneath, or nil
	Cause  error  // why the context ended, if somebody has said so, or nil

	address string // of the node
	before  Status // what was wrong when the call was cancelled, or 0
	changed bool   // something was changed, or may have been
	owner   *pbWrongNode
	missing bool // see isMissing
}

func (e *Error) Error() string {
	text := "mcomp: "
	if e.Op != "" {
		text += e.Op + ": "
	}
	if e.Node >= 0 {
		text += fmt.Sprintf("node %d (%s): ", e.Node, e.address)
	} else if e.address != "" {
		text += e.address + ": "
	}
	text += showNames(e.Text)
	for i, span := range e.Spans {
		if i == 3 {
			return text + fmt.Sprintf("; and %d more", len(e.Spans)-i)
		}
		text += "; " + span.String()
	}
	return text
}

// Is makes errors.Is(err, mcomp.Unavailable) work, and with the cause of a cancelled context, too.
func (e *Error) Is(target error) bool {
	if status, ok := target.(Status); ok {
		return status == e.Status || (status == e.before && status != 0)
	}
	return e.Cause != nil && errors.Is(e.Cause, target)
}

// As makes errors.As find the Status, and what the cause of a cancelled context is.
func (e *Error) As(target any) bool {
	if status, ok := target.(*Status); ok {
		*status = e.Status
		return true
	}
	return e.Cause != nil && errors.As(e.Cause, target)
}

func (e *Error) Unwrap() error { return e.Err }

// Unchanged reports whether it is certain that the call has changed nothing, and never will: so it may be made again.
func (e *Error) Unchanged() bool { return !e.changed }

// failf makes an error that no node is to blame for.
func failf(status Status, format string, args ...any) *Error {
	return &Error{Status: status, Node: -1, Text: fmt.Sprintf(format, args...)}
}

// of makes it the error of a call. The notes say what became of parts of its items; the others are done.
func (e *Error) of(op string, items []Item, notes []note) *Error {
	whole := *e
	whole.Op = op
	whole.Spans, whole.changed = spans(items, notes)
	return &whole
}

// within is the error of what ctx gave no more time for.
func (e *Error) within(ctx context.Context) *Error {
	if e == nil || ctx.Err() == nil {
		return e
	}
	late := *e
	late.Err, late.Cause = ctx.Err(), cause(ctx)
	if ended(ctx) != Cancelled || e.Status == Cancelled {
		return &late
	}
	switch e.Status {
	case Unavailable, ResourceExhausted, Aborted, DeadlineExceeded: // with more time it might have gone better
		late.Status, late.before = Cancelled, e.Status
		late.Text = cancelled(ctx) + "; until then: " + e.Text
	}
	return &late
}

// ended is the status of what ctx has ended.
func ended(ctx context.Context) Status {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return DeadlineExceeded
	}
	return Cancelled
}

// cancelled says in words that the caller has ended ctx, and why.
func cancelled(ctx context.Context) string { return "the call was cancelled" + because(ctx) }

// cause returns the cause with which ctx was cancelled, or nil if none was given.
func cause(ctx context.Context) error {
	if reason := context.Cause(ctx); reason != ctx.Err() {
		return reason
	}
	return nil
}

func because(ctx context.Context) string {
	if why := cause(ctx); why != nil {
		return fmt.Sprintf(" (%v)", why)
	}
	return ""
}

// A note is what became of a part of a call.
type note struct {
	item int
	Span
}

// noteAll gives all of the items one outcome.
func noteAll(items []Item, outcome Outcome) []note {
	notes := make([]note, len(items))
	for i, item := range items {
		notes[i] = note{i, Span{item.address, item.length(), outcome}}
	}
	return notes
}

// spans tells what became of all items, with neighbours of one outcome as one, and whether something may have been changed.
func spans(items []Item, notes []note) (all []Span, changed bool) {
	sort.Slice(notes, func(i, j int) bool {
		a, b := notes[i], notes[j]
		return a.item < b.item || (a.item == b.item && a.Address < b.Address)
	})
	for i, item := range items {
		add := func(from, to uint64, outcome Outcome) {
			last := len(all) - 1
			if from == to {
				return
			}
			changed = changed || (item.changes() && outcome != NotDone)
			if last >= 0 && all[last].Outcome == outcome && all[last].Address+all[last].Length == from {
				all[last].Length += to - from
			} else {
				all = append(all, Span{from, to - from, outcome})
			}
		}
		at := item.address
		for ; len(notes) > 0 && notes[0].item == i; notes = notes[1:] {
			add(at, notes[0].Address, Done)
			at = notes[0].Address + notes[0].Length
			add(notes[0].Address, at, notes[0].Outcome)
		}
		add(at, item.address+item.length(), Done)
	}
	return all, changed
}
