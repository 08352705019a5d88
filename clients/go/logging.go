// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"encoding/json"
	"log/slog"
)

// LogValue returns the error text, so that slog handlers do not use MarshalJSON.
func (e *Error) LogValue() slog.Value { return slog.StringValue(e.Error()) }

// LogValue returns the error text, so that slog handlers do not use MarshalJSON.
func (e *CompareError) LogValue() slog.Value { return slog.StringValue(e.Error()) }

// MarshalJSON encodes the error's fields, with the full text as Message, and Err and Cause as strings.
func (e *Error) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Message    string
		Op         string
		Status     Status
		StatusName string
		Node       int
		Address    string `json:",omitempty"`
		Text       string
		Spans      []Span
		Unchanged  bool
		Err        any
		Cause      any `json:",omitempty"`
	}{e.Error(), e.Op, e.Status, e.Status.Error(), e.Node, e.address, e.Text, e.Spans, e.Unchanged(), errorText(e.Err), errorText(e.Cause)})
}

// MarshalJSON includes the span as text, which preserves the exact address for readers that round numbers beyond 2^53.
func (s Span) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Address, Length uint64
		Outcome         Outcome
		Text            string
	}{s.Address, s.Length, s.Outcome, s.String()})
}

// MarshalJSON encodes the failed compares, with the error text as Message.
func (e *CompareError) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Message string
		Failed  []FailedCompare
	}{e.Error(), e.Failed})
}

// errorText returns the text of err, or nil. Arbitrary errors have no JSON encoding.
func errorText(err error) any {
	if err == nil {
		return nil
	}
	return err.Error()
}
