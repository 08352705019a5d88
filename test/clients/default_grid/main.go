// SPDX-License-Identifier: Apache-2.0

// See test/clients/default_grid.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func read() ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		return nil, err
	}
	text := make([]byte, 5)
	if err := grid.Read(ctx, 1<<20, text); err != nil {
		return nil, err
	}
	return text, grid.Close()
}

func main() {
	switch text, err := read(); {
	case err == nil:
		fmt.Println(string(text))
	case errors.Is(err, mcomp.NotFound) && errors.Is(err, fs.ErrNotExist):
		fmt.Println("missing:", err)
	default:
		fmt.Println("error:", err)
	}
}
