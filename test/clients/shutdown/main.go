// SPDX-License-Identifier: Apache-2.0

// See test/clients/shutdown.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

const day = 24 * time.Hour

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func handle(ctx context.Context, job *mcomp.Job) error {
	var number int64
	if err := job.Decode(&number); err != nil {
		return err
	}
	fmt.Println("start", number)
	select {
	case <-time.After(time.Duration(number%3) * time.Millisecond):
	case <-ctx.Done():
		return ctx.Err()
	}
	fmt.Println("end", number)
	return nil
}

func main() {
	opening, cancel := context.WithTimeout(context.Background(), 300*time.Second)
	defer cancel()
	grid, err := mcomp.Open(opening, "")
	check(err)
	defer grid.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if os.Args[1] == "schedule" {
		every, err := time.ParseDuration(os.Args[3] + "ms")
		check(err)
		check(grid.Jobs("ticks", nil).Schedule(ctx, "tick", every, os.Args[2]))
		return
	}
	var queues []*mcomp.Queue
	for _, name := range os.Args[2:] {
		queues = append(queues, grid.Jobs(name, &mcomp.JobOptions{Lease: day}))
	}
	worker := grid.Worker(queues...)
	worker.Grace = day
	check(worker.Run(ctx, handle))
}
