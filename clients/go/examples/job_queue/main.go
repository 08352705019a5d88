// SPDX-License-Identifier: Apache-2.0

// A job queue. Start any number of workers and kill them at any time: no job is lost, and none is counted twice.
//
//	go run ./job_queue put 1000    puts the numbers from 1 to 1000
//	go run ./job_queue work        adds the square of each to a total, without end
package main

import (
	"context"
	"log"
	"os"
	"strconv"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func main() {
	ctx := context.Background()
	grid, err := mcomp.Open(ctx, "")
	check(err)
	defer grid.Close()
	squares, totals := grid.Jobs("squares", nil), grid.Dict("squares")
	if os.Args[1] == "work" {
		check(squares.Work(ctx, func(ctx context.Context, job *mcomp.Job) error {
			var number int64
			if err := job.Decode(&number); err != nil {
				return err
			}
			return grid.Transact(ctx, mcomp.EndJob(job), mcomp.AddToEntry(totals, "total", number*number, nil)) // completes and counts the job atomically
		}))
	}
	count, err := strconv.Atoi(os.Args[2])
	check(err)
	for number := 1; number <= count; number++ {
		_, err = squares.Put(ctx, number)
		check(err)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
