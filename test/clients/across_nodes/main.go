// SPDX-License-Identifier: Apache-2.0

// See test/clients/across_nodes.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand"
	"os"
	"strconv"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

// transfer moves money between banks on different nodes, and counts the transfer at both.
func transfer(ctx context.Context, grid *mcomp.Grid, name string, count int) error {
	north, south := grid.Dict("north"), grid.Dict("south")
	account := func() string { return strconv.Itoa(rand.Intn(20)) }
	for ; count > 0; count-- {
		one, other, amount := north, south, 1+rand.Intn(99)
		if amount%2 == 0 {
			one, other = south, north
		}
		err := grid.Transact(ctx, mcomp.AddToEntry(one, account(), -amount, nil), mcomp.AddToEntry(other, account(), amount, nil),
			mcomp.AddToEntry(one, name, 1, nil), mcomp.AddToEntry(other, name, 1, nil))
		if err != nil {
			return err
		}
	}
	return nil
}

// put enqueues jobs, and counts each in a dictionary on another node.
func put(ctx context.Context, grid *mcomp.Grid, name string, count int) error {
	mails, noted := grid.Jobs("mails", &mcomp.JobOptions{Attempts: 10000}), grid.Dict("noted")
	for i := range count {
		if err := grid.Transact(ctx, mcomp.PutJob(mails, 0, fmt.Sprint(name, " ", i)), mcomp.AddToEntry(noted, name, 1, nil)); err != nil {
			return err
		}
	}
	return nil
}

// work moves each job to a dictionary and a log on another node.
func work(ctx context.Context, grid *mcomp.Grid, _ string, _ int) error {
	sent, history := grid.Dict("sent"), grid.Log("history")
	lost := func(job *mcomp.Job, err error) { log.Printf("%v: %v", job, err) }
	return grid.Jobs("mails", &mcomp.JobOptions{Attempts: 10000, Lease: 2 * time.Second, Failed: lost}).Work(ctx, func(ctx context.Context, job *mcomp.Job) error {
		var text string
		if err := job.Decode(&text); err != nil {
			return err
		}
		err := grid.Transact(ctx, mcomp.EndJob(job), mcomp.AddToEntry(sent, text, 1, nil), mcomp.AppendToLog(history, text))
		if errors.Is(err, mcomp.NotFound) { // the job was reassigned to another worker
			return nil
		}
		return err
	})
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	grid, err := mcomp.Open(ctx, "")
	if err != nil {
		log.Fatal(err)
	}
	count, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	do := map[string]func(context.Context, *mcomp.Grid, string, int) error{"transfer": transfer, "put": put, "work": work}[os.Args[1]]
	if err = do(ctx, grid, os.Args[2], count); err != nil {
		log.Fatal(err)
	}
	grid.Close()
}
