// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bufio"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"
	"strings"
)

// A history is made of logs, one line for each call and one for its end. Numbers are decimal or, with 0x, hexadecimal; what stands behind # is a comment.
//
//	CLIENT call TIME ITEM...
//	CLIENT ok TIME RESULT...       done; a RESULT for each read and add: the value that was there before the call, or ?
//	CLIENT differs TIME RESULT...  nothing was done, because a compare did not hold; for each compare the value found, or differed, or ?
//	CLIENT failed TIME             nothing was done, nor will be
//	CLIENT unknown TIME            it was done, or will be, or never
//
// An ITEM is one of
//
//	read ADDRESS    write ADDRESS VALUE    add ADDRESS DELTA    compare ADDRESS VALUE
//
// and all items of a call are one step: if each compare holds, the reads and adds find what was there, then the writes and adds are made. A client does one
// thing at a time. TIME is in nanoseconds of a clock that all clients share. A call without an end is as good as an unknown one.

type kind int

const (
	read kind = iota
	write
	add
	compare
)

var kinds = map[string]kind{"read": read, "write": write, "add": add, "compare": compare}

func (k kind) String() string { return [...]string{"read", "write", "add", "compare"}[k] }

// What is known of the word that an item met.
type knowledge int

const (
	nothing  knowledge = iota
	value              // it was item.found
	differed           // it was not what the compare expected
)

type item struct {
	kind    kind
	address uint64
	value   uint64 // written, added or expected
	known   knowledge
	found   uint64
	word    int // of the part that is checked: set by split
}

type end int

const (
	unknown end = iota
	ok
	differs
	failed
)

var ends = map[string]end{"ok": ok, "differs": differs, "failed": failed, "unknown": unknown}

const never = math.MaxInt64

type operation struct {
	client string
	items  []item
	end    end
	from   int64
	until  int64 // never: of unknown outcome, so it may take effect at any time after from
	cut    bool  // the history ends before it did
}

// changes tells whether the operation would change something if it were done.
func (o *operation) changes() bool {
	for _, i := range o.items {
		if i.kind == write || i.kind == add {
			return true
		}
	}
	return false
}

func number(field string) (uint64, error) { return strconv.ParseUint(field, 0, 64) }

func parseItems(fields []string) ([]item, error) {
	var items []item
	for len(fields) > 0 {
		k, known := kinds[fields[0]]
		width := 3
		if k == read {
			width = 2
		}
		if !known || len(fields) < width {
			return nil, fmt.Errorf("%q is no item", strings.Join(fields, " "))
		}
		i := item{kind: k}
		var err error
		if i.address, err = number(fields[1]); err == nil && k != read {
			i.value, err = number(fields[2])
		}
		if err != nil {
			return nil, err
		}
		items = append(items, i)
		fields = fields[width:]
	}
	if len(items) == 0 {
		return nil, fmt.Errorf("a call without items")
	}
	return items, nil
}

// Of which items an end tells results.
func (e end) tells(k kind) bool {
	return e == ok && (k == read || k == add) || e == differs && k == compare
}

func (o *operation) parseResults(fields []string) error {
	for n := range o.items {
		i := &o.items[n]
		if !o.end.tells(i.kind) {
			continue
		}
		if len(fields) == 0 {
			return fmt.Errorf("too few results")
		}
		switch fields[0] {
		case "?":
		case "differed":
			i.known = differed
		default:
			var err error
			if i.found, err = number(fields[0]); err != nil {
				return err
			}
			i.known = value
		}
		fields = fields[1:]
	}
	if len(fields) > 0 {
		return fmt.Errorf("too many results")
	}
	return nil
}

// A log being read: who is in the middle of what.
type reader struct {
	operations []*operation
	open       map[string]*operation
}

func (r *reader) line(fields []string) error {
	if len(fields) < 3 {
		return fmt.Errorf("a line has at least a client, a word and a time")
	}
	client := fields[0]
	time, err := strconv.ParseInt(fields[2], 0, 64)
	if err != nil {
		return err
	}
	o := r.open[client]
	if fields[1] == "call" {
		if o != nil {
			return fmt.Errorf("client %s has not ended what it called before", client)
		}
		items, err := parseItems(fields[3:])
		if err != nil {
			return err
		}
		o = &operation{client: client, items: items, from: time, until: never}
		r.open[client] = o
		r.operations = append(r.operations, o)
		return nil
	}
	e, known := ends[fields[1]]
	if !known || o == nil {
		return fmt.Errorf("%q ends nothing", strings.Join(fields, " "))
	}
	if time < o.from {
		return fmt.Errorf("it ends before it began")
	}
	delete(r.open, client)
	o.end = e
	if e != unknown {
		o.until = time
	}
	return o.parseResults(fields[3:])
}

// parse reads one log. A last line without an end was cut off by the death of its writer, and counts as not written.
func parse(from io.Reader) ([]*operation, error) {
	r := reader{open: map[string]*operation{}}
	lines := bufio.NewReader(from)
	for n := 1; ; n++ {
		line, err := lines.ReadString('\n')
		if err == io.EOF {
			return r.operations, nil
		}
		if err != nil {
			return nil, err
		}
		line, _, _ = strings.Cut(line, "#")
		if fields := strings.Fields(line); len(fields) > 0 {
			if err := r.line(fields); err != nil {
				return nil, fmt.Errorf("%d: %w", n, err)
			}
		}
	}
}

func parseFiles(paths []string) ([]*operation, error) {
	var all []*operation
	for _, path := range paths {
		file, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		operations, err := parse(file)
		file.Close()
		if err != nil {
			return nil, fmt.Errorf("%s:%w", path, err)
		}
		all = append(all, operations...)
	}
	return all, nil
}
