// SPDX-License-Identifier: Apache-2.0

// Fills an array from several processes, and prints its sum. Start it four times: each process claims different rows. If one is killed, another takes over its
// rows.
//
//	go run ./share_array
package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"math"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

const (
	rows, columns, parts = 1000, 1000, 50
	partBytes            = rows / parts * columns * 8
)

func main() {
	ctx := context.Background()
	grid, err := mcomp.Open(ctx, "")
	check(err)
	defer grid.Close()
	table, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: "table", Type: "<f8", Shape: []uint64{rows, columns}, OrOpen: true})
	check(err)
	done, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: "table.done", Type: "<u8", Shape: []uint64{parts}, OrOpen: true}) // 1 for each part that is filled
	check(err)
	_, err = grid.CreateRegion(ctx, mcomp.NewRegion{Name: "table.locks", Length: 8 * parts, OrOpen: true})
	check(err)

	filled := make([]byte, 8*parts)
	for missing := true; missing; {
		missing = false
		check(done.Read(ctx, 0, filled))
		for part := range uint64(parts) {
			if filled[8*part] == 0 {
				missing = true
				err = fill(ctx, grid, part, table, done)
				if !errors.Is(err, mcomp.DeadlineExceeded) && !errors.Is(err, mcomp.Aborted) { // otherwise another process holds the lock
					check(err)
				}
			}
		}
	}

	all, sum := make([]byte, table.Length), 0.0
	check(table.Read(ctx, 0, all))
	for ; len(all) > 0; all = all[8:] {
		sum += math.Float64frombits(binary.LittleEndian.Uint64(all))
	}
	fmt.Printf("%.0f\n", sum) // 249500250000
}

func fill(ctx context.Context, grid *mcomp.Grid, part uint64, table, done *mcomp.Region) error {
	lock, err := grid.Lock(ctx, fmt.Sprint("table.locks+", 8*part), &mcomp.LockOptions{NoWait: true})
	if err != nil {
		return err
	}
	defer lock.Release()
	var data []byte
	for row := part * rows / parts; row < (part+1)*rows/parts; row++ {
		for column := range uint64(columns) {
			data = binary.LittleEndian.AppendUint64(data, math.Float64bits(float64(row*column)))
		}
	}
	if err = table.Write(ctx, part*partBytes, data); err != nil {
		return err
	}
	return done.Transact(ctx, lock.Fence(), mcomp.Write(8*part, []byte{1, 0, 0, 0, 0, 0, 0, 0}))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
