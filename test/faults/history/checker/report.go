// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sort"

	"github.com/anishathalye/porcupine"
)

const strangersMax = 8

// table prints operations in the order of their calls, with times from the first one on.
func table(to io.Writer, operations []*operation) {
	operations = append([]*operation(nil), operations...)
	sort.Slice(operations, func(a, b int) bool { return operations[a].from < operations[b].from })
	width := 0
	for _, o := range operations {
		if len(o.client) > width {
			width = len(o.client)
		}
	}
	for _, o := range operations {
		until := "           "
		if o.until != never {
			until = fmt.Sprintf("%11.1f", float64(o.until-operations[0].from)/1000)
		}
		fmt.Fprintf(to, "  %-*s %11.1f ..%s us  %v\n", width, o.client, float64(o.from-operations[0].from)/1000, until, o)
	}
}

// strangers prints where values come from that operations of the excerpt have found and none of it has left there: who of the whole history wrote them, be it
// in vain; or if nobody did, what was done to the word before.
func strangers(to io.Writer, excerpt []*operation, history []*operation) {
	known := map[sight]bool{}
	for _, o := range excerpt {
		o.left(func(s sight) { known[s] = true })
	}
	for _, o := range excerpt {
		o.found(func(s sight, _ bool) {
			if s.value == 0 || known[s] {
				return
			}
			known[s] = true
			var writers, others []*operation
			for _, w := range history {
				for _, i := range w.items {
					if i.address != s.address || i.kind != write && i.kind != add || w.from > o.until {
						continue
					}
					others = append(others, w)
					if i.kind == write && i.value == s.value || i.kind == add && i.known == value && i.found+i.value == s.value {
						writers = append(writers, w)
					}
				}
			}
			if len(writers) > 0 {
				fmt.Fprintf(to, "%#x comes to %#x from\n", s.value, s.address)
				table(to, writers)
				return
			}
			fmt.Fprintf(to, "%#x is what nobody has left there, at %#x; the last to change that word were\n", s.value, s.address)
			sort.Slice(others, func(a, b int) bool { return others[a].from < others[b].from })
			if len(others) > strangersMax {
				others = others[len(others)-strangersMax:]
			}
			table(to, others)
		})
	}
}

func draw(p *part, path string) error {
	_, info := porcupine.CheckOperationsVerbose(p.model(), p.history(), shrinkLimit)
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	if err := porcupine.Visualize(p.model(), info, file); err != nil {
		file.Close()
		return err
	}
	return file.Close()
}

// report prints the smallest part of a wrong history that shows it, and draws pictures of that and of what led to it.
func report(to io.Writer, p *part, history []*operation, folder string) error {
	small := p.shrink()
	fmt.Fprintf(to, "not linearizable: %d of %d operations on %d words show it\n", len(small.operations), len(p.operations), len(p.words))
	table(to, small.operations)
	strangers(to, small.operations, history)
	if folder == "" {
		return nil
	}
	if err := os.MkdirAll(folder, 0o777); err != nil {
		return err
	}
	for name, shown := range map[string]*part{"excerpt.html": small, "history.html": p.shortest()} {
		path := filepath.Join(folder, name)
		if err := draw(shown, path); err != nil {
			return err
		}
		fmt.Fprintln(to, path)
	}
	return nil
}
