// SPDX-License-Identifier: Apache-2.0

// See test/clients/lock_leases.py.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Second)
	defer cancel()
	grid, err := mcomp.Open(ctx, "")
	check(err)
	defer grid.Close()
	leases := map[string]time.Duration{"short": time.Second, "short,swap": time.Second, "long": 30 * time.Second}
	var previous *mcomp.Lock
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		lock, err := grid.Lock(ctx, words[1], &mcomp.LockOptions{Lease: leases[words[2]]})
		check(err)
		if words[2] == "short,swap" {
			previous.Release()
		}
		previous = lock
		fmt.Println("taken", lock.Number())
	}
}
