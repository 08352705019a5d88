// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"testing"
	"testing/iotest"
)

func TestStreams(t *testing.T) {
	g := open(t, "")
	ctx, address, want := patient(t), uint64(5), make([]byte, 3<<20) // the range spans two nodes
	rand.Read(want)
	if err := g.Write(ctx, address, want); err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	if n, err := io.Copy(&got, g.Reader(ctx, address, uint64(len(want)))); err != nil || n != int64(len(want)) || !bytes.Equal(got.Bytes(), want) {
		t.Errorf("%d bytes (%v), and they are not those that were written", n, err)
	}
	if err := iotest.TestReader(g.Reader(ctx, address, 200000), want[:200000]); err != nil {
		t.Error(err)
	}
	w := g.Writer(ctx, address+9, 4<<20)
	if n, err := io.Copy(w, bytes.NewReader(want)); err != nil || n != int64(len(want)) {
		t.Error(n, err)
	}
	for i := 0; i+99999 < len(want); i += 99999 {
		if n, err := w.Write(want[i : i+99999]); err != nil && err != io.ErrShortWrite || err == nil && n == 0 {
			t.Error(n, err)
		}
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
	both := make([]byte, 4<<20)
	if err := g.Read(ctx, address+9, both); err != nil || !bytes.Equal(both, append(want, want...)[:len(both)]) {
		t.Error("other bytes were written than those that were given", err)
	}
	if _, err := w.Write(want[:1]); err != fs.ErrClosed {
		t.Error(err)
	}
	w = g.Writer(ctx, 4<<20+64, 8)
	if n, err := io.Copy(w, bytes.NewReader(want[:8])); n != 8 || err != nil {
		t.Error(n, err)
	}
	if n, err := io.Copy(w, bytes.NewReader(want[:8])); n != 0 || err != io.ErrShortWrite {
		t.Error(n, err)
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
	if _, err := g.Writer(ctx, g.Size(), 1).Write(want[:1]); !errors.Is(err, OutOfRange) {
		t.Error(err)
	}
	region, err := g.CreateRegion(ctx, NewRegion{Name: "streams", Length: 9, InPlace: true, At: address})
	if err != nil {
		t.Fatal(err)
	}
	if all, err := io.ReadAll(region.Reader(ctx)); err != nil || !bytes.Equal(all, want[:9]) {
		t.Error(all, err)
	}
	if _, err := io.ReadAll(g.Reader(ctx, g.Size(), 1)); !errors.Is(err, OutOfRange) {
		t.Error(err)
	}
}

// Further pieces are requested before the first arrives, and are cancelled when the reader closes.
func TestReadAhead(t *testing.T) {
	g, _, receive := dialFake(t)
	ctx, cancel := context.WithCancel(patient(t))
	r := g.Reader(ctx, 0, 1<<30)
	one, ended := make([]byte, 1), make(chan error)
	read := func() { _, err := r.Read(one); ended <- err }
	go read()
	for range aheadPieces {
		receive()
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	r = g.Reader(patient(t), 0, 1)
	r.Close()
	if _, err := r.Read(one); !errors.Is(err, fs.ErrClosed) {
		t.Error(err)
	}
}
