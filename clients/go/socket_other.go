// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package mcomp

import (
	"sync/atomic"
	"syscall"
	"time"
)

func setOptions(_, _ string, _ syscall.RawConn) error { return nil }

func hasEnded(stream) bool { return false }

const hasSender = false

type sender struct{}

func (*sender) start(stream, *atomic.Bool) {}

func (*sender) hasEnded() bool { return false }

func (*sender) send([][]byte) int { return 0 }

type receiver struct{ stream }

func (r *receiver) start(socket stream, _ *atomic.Bool) { r.stream = socket }

func sinceBoot() time.Duration { return time.Since(started) }
