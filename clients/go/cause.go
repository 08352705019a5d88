// SPDX-License-Identifier: Apache-2.0

//go:build go1.20

package mcomp

import "context"

// cause returns the cause with which ctx was cancelled, or nil if none was given.
func cause(ctx context.Context) error {
	if reason := context.Cause(ctx); reason != ctx.Err() {
		return reason
	}
	return nil
}
