// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"net"
	"time"
)

// A frameList encodes requests for one system call. It copies short data, and refers to long data in the callers' memory.
type frameList struct {
	buffers net.Buffers
	copied  []byte
	listed  int // how many bytes of copied are in buffers
	bytes   int // total length of buffers
}

// reset empties the list, and drops its references to the callers' memory.
func (f *frameList) reset() {
	for i := range f.buffers {
		f.buffers[i] = nil
	}
	*f = frameList{buffers: f.buffers[:0], copied: f.copied[:0]}
}

// add appends the request's frame, and returns the length of all frames so far.
func (f *frameList) add(r *request, now time.Time) int {
	f.copied = appendFrame(f.copied, r.id, timeoutMs(r.deadline, now), nil, r.size())
	f.addBytes(r.op)
	f.addBytes(r.data)
	for _, data := range r.more {
		f.addBytes(data)
	}
	return f.bytes + len(f.copied) - f.listed
}

func (f *frameList) addBytes(data []byte) {
	if len(data) <= inlineBytes {
		f.copied = append(f.copied, data...)
		return
	}
	f.buffers = append(f.finish(), data)
	f.bytes += len(data)
}

// finish returns the frames, in buffers that are not empty.
func (f *frameList) finish() net.Buffers {
	if rest := f.copied[f.listed:]; len(rest) > 0 {
		f.buffers, f.bytes, f.listed = append(f.buffers, rest), f.bytes+len(rest), len(f.copied)
	}
	return f.buffers
}

func totalBytes(buffers [][]byte) (bytes int) {
	for _, buffer := range buffers {
		bytes += len(buffer)
	}
	return bytes
}
