// SPDX-License-Identifier: Apache-2.0

// See test/clients/addresses.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

const segmentBytes = 1 << 20

var grid *mcomp.Grid

func run(command string, timeout time.Duration, argument string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	switch command {
	case "open":
		grid, err = mcomp.Open(ctx, argument)
		return err
	case "snapshot":
		_, err = grid.TakeSnapshot(ctx)
		return err
	case "holders":
		files, _, err := grid.Snapshots(ctx)
		if err != nil {
			return err
		}
		return errors.New(strings.ReplaceAll(strings.Trim(fmt.Sprint(files[0].Nodes), "[]"), " ", ","))
	case "close":
		return grid.Close()
	}
	node, err := strconv.Atoi(argument)
	if err == nil && node >= grid.TotalNodes() {
		err = grid.RefreshNodes(ctx)
	}
	if err == nil {
		_, err = grid.FetchAdd(ctx, uint64(node)*segmentBytes, 1)
	}
	return err
}

func main() {
	var command, argument string
	var milliseconds int64
	for {
		if _, err := fmt.Scanln(&command, &milliseconds, &argument); err != nil {
			return
		}
		if err := run(command, time.Duration(milliseconds)*time.Millisecond, argument); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println("ok")
		}
	}
}
