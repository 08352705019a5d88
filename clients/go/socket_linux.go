// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

const (
	tcpUserTimeout = 18    // TCP_USER_TIMEOUT of tcp(7), which package syscall lacks
	tcpEstablished = 1     // TCP_ESTABLISHED of netinet/tcp.h
	unackedMs      = 60000 // a node whose machine has taken no byte for so long is gone, or the way to it
	tcpRTOMax      = 44    // TCP_RTO_MAX_MS, since Linux 6.15
	resendMs       = 1000  // pause before lost data is sent again, so that a call goes on when the network is back; by default it doubles up to 2 minutes
)

func setOptions(_, _ string, socket syscall.RawConn) (err error) {
	control := socket.Control(func(fd uintptr) {
		err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, unackedMs)
		syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpRTOMax, resendMs)
	})
	if err == nil {
		err = control
	}
	return err
}

// hasEnded looks whether the node has closed the connection, though nobody may have read that yet, nor what came before.
func hasEnded(socket stream) (ended bool) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Control(func(fd uintptr) { ended = isAtEnd(int(fd)) })
	return ended || err != nil
}

func isAtEnd(fd int) bool {
	var b [1]byte
	n, _, err := syscall.Recvfrom(fd, b[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
	if n > 0 { // with TLS, or a farewell, an end comes with words
		info, err := syscall.GetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_INFO)
		return err != nil || info&0xff != tcpEstablished // its first byte is the state. A Unix socket has none, and nothing comes there unasked but a farewell
	}
	return n == 0 || (err != syscall.EAGAIN && err != syscall.EINTR)
}

const (
	hasSender  = true
	vectorsMax = 1024 // IOV_MAX
)

// A sender sends what the socket takes without waiting. It belongs to one goroutine at a time.
type sender struct {
	socket       syscall.RawConn
	write, check func(fd uintptr)
	vectors      []syscall.Iovec
	sent         int
	ended        bool
}

func (s *sender) start(socket stream, isRaw *atomic.Bool) {
	s.socket, _ = socket.SyscallConn()
	s.check = func(fd uintptr) { s.ended = isAtEnd(int(fd)) }
	s.write = func(fd uintptr) {
		if first := s.vectors[0]; len(s.vectors) == 1 && first.Len <= rawBytesMax && isRaw.Load() {
			if n, _, err := syscall.RawSyscall(syscall.SYS_WRITE, fd, uintptr(unsafe.Pointer(first.Base)), uintptr(first.Len)); err == 0 {
				s.sent = int(n)
			}
		} else if len(s.vectors) == 1 { // unlike writev, Write orders memory accesses for the race detector
			if n, err := syscall.Write(int(fd), unsafe.Slice(s.vectors[0].Base, s.vectors[0].Len)); err == nil {
				s.sent = n
			}
		} else if n, _, err := syscall.Syscall(syscall.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&s.vectors[0])), uintptr(len(s.vectors))); err == 0 {
			s.sent = int(n)
		}
	}
}

// hasEnded is like the function of that name, but does not allocate.
func (s *sender) hasEnded() bool {
	return s.socket == nil || s.socket.Control(s.check) != nil || s.ended
}

// send returns how many bytes were sent. There must be a buffer, and none may be empty.
func (s *sender) send(buffers [][]byte) int {
	s.vectors, s.sent = s.vectors[:0], 0
	for i := 0; i < len(buffers) && i < vectorsMax; i++ {
		s.vectors = append(s.vectors, syscall.Iovec{Base: &buffers[i][0]})
		s.vectors[i].SetLen(len(buffers[i]))
	}
	if s.socket != nil {
		s.socket.Control(s.write)
	}
	for i := range s.vectors {
		s.vectors[i].Base = nil
	}
	return s.sent
}

const clockBoottime = 7 // CLOCK_BOOTTIME of clock_gettime(2)

// sinceBoot goes on while the machine sleeps, as that of package time does not.
func sinceBoot() time.Duration {
	var now syscall.Timespec
	if _, _, err := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0); err != 0 {
		return time.Since(started)
	}
	return time.Duration(now.Nano())
}
