// SPDX-License-Identifier: Apache-2.0

package mcomp

// Checks of arguments that compile, but are probably mistakes. One that would give a wrong result is an error, and a harmless one causes a warning.

import (
	"fmt"
	"time"
)

const bareDurationText = "is only %v, because a time.Duration counts nanoseconds: give it a unit, as in %d*time.Second, " +
	"or round a computed one with Round(time.Millisecond)"

// warnOnce warns unless this Grid has already warned about the subject.
func (g *Grid) warnOnce(subject, format string, arguments ...any) {
	if _, repeated := g.warned.LoadOrStore(subject, true); !repeated {
		g.warn(subject + " " + fmt.Sprintf(format, arguments...))
	}
}

// lacksUnit reports whether a duration looks like a bare number of seconds or milliseconds. Above 1 ms, only whole hours can be recognized.
func lacksUnit(d time.Duration) bool {
	return d > 0 && (d < time.Millisecond || d < time.Second && d%3600 == 0 && d%time.Millisecond != 0)
}

// checkUnit refuses a duration that lacks a unit.
func checkUnit(subject string, d time.Duration) *Error {
	if !lacksUnit(d) {
		return nil
	}
	return failf(InvalidArgument, "%s "+bareDurationText, subject, d, int64(d))
}

// warnOfUnit is checkUnit for limits that may be arbitrarily short without harm, such as a wait for the time that remains until a deadline.
func (g *Grid) warnOfUnit(subject string, d time.Duration) {
	if lacksUnit(d) {
		g.warnOnce(subject, bareDurationText, d, int64(d))
	}
}

func checkDelay(delay time.Duration) *Error { return checkUnit("the delay of a job", delay) }

// checkPlacement refuses fields of a NewRegion that have no effect by themselves.
func checkPlacement(spec *NewRegion) *Error {
	switch {
	case spec.Node != 0 && !spec.OnNode:
		return failf(InvalidArgument, "NewRegion.Node has no effect by itself: also set OnNode, or remove it")
	case spec.At != 0 && !spec.InPlace:
		return failf(InvalidArgument, "NewRegion.At has no effect by itself: also set InPlace, or remove it")
	}
	return nil
}

// firstError returns the first error that is not nil, or nil.
func firstError(all ...*Error) *Error {
	for _, fail := range all {
		if fail != nil {
			return fail
		}
	}
	return nil
}
