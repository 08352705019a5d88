// SPDX-License-Identifier: Apache-2.0

// See test/clients/under_faults.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

var ctx = context.Background()

type session struct {
	Number int `json:"number"`
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func cache(grid *mcomp.Grid, _ string, count int) {
	pages := grid.Cache("pages", 1<<20, mcomp.Expire(time.Hour))
	for number := range count {
		key, page := fmt.Sprint("/", number), fmt.Sprintf("page %d %s", number, strings.Repeat("x", 2000))
		found := page
		if !must(pages.Get(ctx, key, &found)) {
			check(pages.Put(ctx, key, page))
		} else if !strings.HasPrefix(found, page[:len(key)+5]) {
			log.Fatal(key, found)
		}
	}
}

func limiter(grid *mcomp.Grid, _ string, count int) {
	logins := grid.Limiter("logins", 100, 1000*time.Hour)
	for range count {
		if must(logins.Allow(ctx, "ana")).Allowed {
			fmt.Println("allowed")
		}
	}
}

func sessions(grid *mcomp.Grid, name string, count int) {
	sessions := grid.Dict("sessions")
	for number := range count {
		var found session
		check(sessions.Put(ctx, name, session{number}))
		must(sessions.Add(ctx, "visits", 1))
		if !must(sessions.Get(ctx, name, &found)) || found.Number != number {
			log.Fatal(number, found)
		}
	}
}

func events(grid *mcomp.Grid, name string, count int) {
	orders := grid.Log("orders")
	for number := range count {
		must(orders.Append(ctx, fmt.Sprint(name, " ", number)))
	}
}

func put(grid *mcomp.Grid, name string, count int) {
	mails := grid.Jobs("mails", &mcomp.JobOptions{Attempts: 10000})
	for number := range count {
		must(mails.Put(ctx, fmt.Sprint(name, " ", number)))
	}
}

func work(grid *mcomp.Grid, _ string, _ int) {
	sent, mails := grid.Dict("sent"), grid.Jobs("mails", &mcomp.JobOptions{Attempts: 10000, Lease: 2 * time.Second})
	for {
		var mail string
		job := must(mails.Take(ctx, time.Hour))
		check(job.Decode(&mail))
		must(sent.Add(ctx, mail, 1))
		if must(job.Done(ctx)) {
			fmt.Println("done", mail)
		}
	}
}

func main() {
	grid := must(mcomp.Open(ctx, ""))
	defer grid.Close()
	tasks := map[string]func(*mcomp.Grid, string, int){"cache": cache, "limiter": limiter, "sessions": sessions, "log": events,
		"put": put, "work": work}
	tasks[os.Args[1]](grid, os.Args[2], must(strconv.Atoi(os.Args[3])))
}
