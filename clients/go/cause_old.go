// SPDX-License-Identifier: Apache-2.0

//go:build !go1.20

package mcomp

import "context"

// cause always returns nil: contexts have no cancellation cause before Go 1.20.
func cause(context.Context) error { return nil }
