// SPDX-License-Identifier: Apache-2.0

// Leader election. Start several processes: one leads and counts while the others wait. If the leader is killed, another continues the count.
//
//	go run ./leader NAME
package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func main() {
	ctx := context.Background()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	count, err := grid.CreateRegion(ctx, mcomp.NewRegion{Name: "count", Length: 8, OrOpen: true})
	if err != nil {
		log.Fatal(err)
	}
	for {
		leader, err := grid.Election(ctx, "counter", &mcomp.LockOptions{Name: os.Args[1]}) // blocks until we are the leader
		if err != nil {
			log.Fatal(err)
		}
		if err = lead(ctx, leader, count); !errors.Is(err, mcomp.Aborted) {
			log.Fatal(err)
		}
		leader.Release()
		fmt.Println(os.Args[1], "no longer leads")
	}
}

func lead(ctx context.Context, leader *mcomp.Lock, count *mcomp.Region) error {
	for word := make([]byte, 8); ; time.Sleep(100 * time.Millisecond) {
		if err := count.Read(ctx, 0, word); err != nil {
			return err
		}
		next := binary.LittleEndian.Uint64(word) + 1
		binary.LittleEndian.PutUint64(word, next)
		if err := count.Transact(ctx, leader.Fence(), mcomp.Write(0, word)); err != nil { // changes nothing if another process is now the leader
			return err
		}
		fmt.Println(os.Args[1], next)
	}
}
