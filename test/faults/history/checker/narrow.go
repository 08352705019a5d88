// SPDX-License-Identifier: Apache-2.0

package main

// A sight is a value in the word at an address.
type sight struct {
	address, value uint64
}

// found calls back for each value that the operation has certainly met in a word, once for each word. changed: and that it has replaced.
func (o *operation) found(tell func(s sight, changed bool)) {
	for n, i := range o.items {
		s := sight{i.address, i.found}
		if i.known != value {
			if i.kind != compare || o.end != ok {
				continue
			}
			s.value = i.value
		}
		first, changed := true, false
		for m, j := range o.items {
			if j.address == i.address {
				first = first && (m >= n || j.known != value && (j.kind != compare || o.end != ok))
				changed = changed || o.end == ok && (j.kind == write || j.kind == add)
			}
		}
		if first {
			tell(s, changed)
		}
	}
}

// left calls back for each value that the operation has left in a word, if it was done at all.
func (o *operation) left(tell func(s sight)) {
	for _, i := range o.items {
		if o.end == differs {
			return
		}
		if i.kind == write {
			tell(sight{i.address, i.value})
		} else if i.kind == add && i.known == value {
			tell(sight{i.address, i.found + i.value})
		}
	}
}

// narrow shortens the intervals in which operations can have taken effect by what follows from the values: no value comes to a word twice, so who found one
// came after the operation that left it there, and before the one that found it and replaced it. What can be ordered at all can be ordered still, and is found
// sooner; an operation of unknown outcome that somebody has seen is no more open than others. false: one of them is left no time at all.
func narrow(operations []*operation) ([]*operation, bool) {
	type window struct{ from, until int64 }
	windows := map[*operation]*window{}
	writers, enders := map[sight][]*operation{}, map[sight][]*operation{}
	for _, o := range operations {
		o := o
		windows[o] = &window{o.from, o.until}
		o.left(func(s sight) { writers[s] = append(writers[s], o) })
		o.found(func(s sight, changed bool) {
			if changed {
				enders[s] = append(enders[s], o)
			}
		})
	}
	changed := true
	order := func(first, second *operation) {
		a, b := windows[first], windows[second]
		if first == second {
			return
		}
		if a.until > b.until {
			a.until, changed = b.until, true
		}
		if b.from < a.from {
			b.from, changed = a.from, true
		}
	}
	for changed {
		changed = false
		for _, o := range operations {
			o := o
			if windows[o].from > windows[o].until {
				return nil, false
			}
			o.found(func(s sight, _ bool) {
				if len(writers[s]) == 1 {
					order(writers[s][0], o)
				}
				if len(enders[s]) == 1 {
					order(o, enders[s][0])
				}
			})
		}
	}
	var narrowed []*operation
	for _, o := range operations {
		n := *o
		n.from, n.until = windows[o].from, windows[o].until
		narrowed = append(narrowed, &n)
	}
	return narrowed, true
}
