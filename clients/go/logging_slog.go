// SPDX-License-Identifier: Apache-2.0

//go:build go1.21

package mcomp

import "log/slog"

// LogValue returns the error text, so that slog handlers do not use MarshalJSON.
func (e *Error) LogValue() slog.Value { return slog.StringValue(e.Error()) }

// LogValue returns the error text, so that slog handlers do not use MarshalJSON.
func (e *CompareError) LogValue() slog.Value { return slog.StringValue(e.Error()) }
