// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"unsafe"
)

// rawBytesMax limits the data of a raw system call, because the garbage collector must wait for the call to return.
const rawBytesMax = inputBytes

// A receiver reads a socket, with raw system calls while isRaw is set. It belongs to one goroutine at a time.
type receiver struct {
	socket  stream
	raw     syscall.RawConn
	isRaw   *atomic.Bool
	tryRead func(fd uintptr) bool // readRaw, bound once so that Read does not allocate
	buffer  []byte
	length  uintptr
	errno   syscall.Errno
}

func (r *receiver) start(socket stream, isRaw *atomic.Bool) {
	r.socket, r.isRaw, r.tryRead = socket, isRaw, r.readRaw
	r.raw, _ = socket.SyscallConn()
}

// readRaw returns false if the socket has no input yet.
func (r *receiver) readRaw(fd uintptr) bool {
	for {
		r.length, _, r.errno = syscall.RawSyscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(&r.buffer[0])), uintptr(len(r.buffer)))
		if r.errno != syscall.EINTR {
			return r.errno != syscall.EAGAIN
		}
	}
}

// Read behaves like the socket's Read.
func (r *receiver) Read(buffer []byte) (int, error) {
	if !r.isRaw.Load() || r.raw == nil || len(buffer) == 0 || len(buffer) > rawBytesMax {
		return r.socket.Read(buffer)
	}
	r.buffer = buffer
	err := r.raw.Read(r.tryRead)
	r.buffer = nil
	switch {
	case err != nil:
		return 0, err
	case r.errno != 0:
		return 0, &net.OpError{Op: "read", Err: os.NewSyscallError("read", r.errno)}
	case r.length == 0:
		return 0, io.EOF
	}
	return int(r.length), nil
}
