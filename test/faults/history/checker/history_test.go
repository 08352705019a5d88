// SPDX-License-Identifier: Apache-2.0

package main

import (
	"math/rand"
	"os"
	"path/filepath"
	"reflect"
	"sort"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
)

func load(t *testing.T, path string) []*operation {
	t.Helper()
	history, err := parseFiles([]string{path})
	if err != nil {
		t.Fatal(err)
	}
	return history
}

func partsOf(t *testing.T, history []*operation) []*part {
	t.Helper()
	parts, err := split(history)
	if err != nil {
		t.Fatal(err)
	}
	return parts
}

func clients(operations []*operation) []string {
	var names []string
	for _, o := range operations {
		names = append(names, o.client)
	}
	sort.Strings(names)
	return names
}

func TestGoodHistories(t *testing.T) {
	paths, _ := filepath.Glob("testdata/good-*.history")
	if len(paths) == 0 {
		t.Fatal("there are none")
	}
	for _, path := range paths {
		if wrong, undecided := checkAll(partsOf(t, load(t, path))); len(wrong) != 0 || undecided != 0 {
			t.Errorf("%s is refused", path)
		}
	}
}

func TestBadHistoriesAndWhatIsShownOfThem(t *testing.T) {
	paths, _ := filepath.Glob("testdata/bad-*.history")
	if len(paths) == 0 {
		t.Fatal("there are none")
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		_, wanted, _ := strings.Cut(string(text), "# excerpt: ")
		wanted, _, _ = strings.Cut(wanted, "\n")
		history := load(t, path)
		wrong, _ := checkAll(partsOf(t, history))
		if len(wrong) != 1 {
			t.Errorf("%s: %d parts are wrong, not 1", path, len(wrong))
			continue
		}
		if shown := clients(wrong[0].shrink().operations); !reflect.DeepEqual(shown, strings.Fields(wanted)) {
			t.Errorf("%s: the excerpt has %v, not %v", path, shown, wanted)
		}
	}
}

func TestReportAndPictures(t *testing.T) {
	history := load(t, "testdata/bad-refused-write-is-there.history")
	wrong, _ := checkAll(partsOf(t, history))
	var said strings.Builder
	folder := t.TempDir()
	if err := report(&said, wrong[0], history, folder); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"1 of 1 operations", "read 0x0 found 0x1", "0x1 comes to 0x0 from", "write 0x0 0x1 - refused"} {
		if !strings.Contains(said.String(), text) {
			t.Errorf("%q is not in:\n%s", text, said.String())
		}
	}
	for _, name := range []string{"excerpt.html", "history.html"} {
		if picture, err := os.ReadFile(filepath.Join(folder, name)); err != nil || !strings.Contains(string(picture), "read 0x0 found 0x1") {
			t.Errorf("%s shows nothing: %v", name, err)
		}
	}
}

func TestReportOfWhatNobodyHasWritten(t *testing.T) {
	history := load(t, "testdata/bad-add-is-done-twice.history")
	wrong, _ := checkAll(partsOf(t, history))
	var said strings.Builder
	if err := report(&said, wrong[0], history, ""); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(said.String(), "nobody has left there") || !strings.Contains(said.String(), "add 0x0 0x5 found 0x0") {
		t.Errorf("the add is not shown:\n%s", said.String())
	}
}

func TestMalformedLogs(t *testing.T) {
	for text, wanted := range map[string]string{
		"a call 1 read 0x0\na call 2 read 0x0\n": "2: client a has not ended",
		"a ok 1\n":                               "ends nothing",
		"a call 1 read 0x0\na ok 2\n":            "too few results",
		"a call 1 write 0x0 1\na ok 2 7\n":       "too many results",
		"a call 9 read 0x0\na ok 2 0\n":          "ends before it began",
		"a call 1 write 0x0\n":                   "is no item",
		"a call 1\n":                             "without items",
		"a call x read 0x0\n":                    "invalid syntax",
	} {
		if _, err := parse(strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), wanted) {
			t.Errorf("%q: %v, not %q", text, err, wanted)
		}
	}
	history, err := parse(strings.NewReader("a call 1 read 0x0 read 0x7\na ok 2 0 0\n"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := split(history); err == nil {
		t.Error("words that overlap are taken")
	}
}

// random makes a history of a few operations on two words that has happened in the order in which they are made, and then perhaps changes one of its results.
func random(chance *rand.Rand, count int) []*operation {
	m := memory{0, 0}
	seen := []uint64{0}
	var history []*operation
	for n := 0; n < count; n++ {
		o := &operation{client: string(rune('a' + n)), end: ok}
		for word := 0; word < 2; word++ {
			i := item{kind: kind(chance.Intn(4)), address: uint64(word) * 8, word: word, value: 1 << (2*n + word)}
			if i.kind == compare {
				i.value = seen[chance.Intn(len(seen))]
			}
			if chance.Intn(3) > 0 || word == 1 && len(o.items) == 0 {
				o.items = append(o.items, i)
			}
		}
		if !o.holds(m) {
			o.end = differs
		}
		for k := range o.items {
			if i := &o.items[k]; o.end.tells(i.kind) && chance.Intn(8) > 0 {
				i.known, i.found = value, m[i.word]
			}
		}
		if o.end == ok {
			m = o.apply(m)
		}
		seen = append(seen, m...)
		at := int64(10 * n)
		o.from, o.until = at-int64(chance.Intn(25)), at+int64(chance.Intn(25))
		if chance.Intn(8) == 0 && o.changes() {
			o.end, o.until = unknown, never
			for k := range o.items {
				o.items[k].known = nothing
			}
		}
		history = append(history, o)
	}
	o := history[chance.Intn(count)]
	if i := &o.items[chance.Intn(len(o.items))]; i.known == value && chance.Intn(2) == 0 {
		i.found = seen[chance.Intn(len(seen))]
	}
	return history
}

// possible looks for an order by trying all.
func possible(m memory, left []*operation) bool {
	for n, o := range left {
		first := true
		for _, other := range left {
			first = first && other.until >= o.from
		}
		if !first {
			continue
		}
		rest := append(append([]*operation(nil), left[:n]...), left[n+1:]...)
		if fits, next := o.step(m); fits && possible(next, rest) {
			return true
		}
	}
	return len(left) == 0
}

func TestAgainstAllOrders(t *testing.T) {
	chance := rand.New(rand.NewSource(1))
	right := 0
	for n := 0; n < 5000; n++ {
		p := &part{[]uint64{0, 8}, map[uint64]int{0: 0, 8: 1}, random(chance, 6)}
		wanted := possible(memory{0, 0}, p.operations)
		if got := p.check(patience) == porcupine.Ok; got != wanted {
			t.Fatalf("history %d is right: %v, not %v\n%v", n, got, wanted, p.operations)
		}
		if !wanted {
			if small := p.shrink(); possible(memory{0, 0}, small.operations) {
				t.Fatalf("history %d: the excerpt is not wrong\n%v\n%v", n, p.operations, small.operations)
			}
			continue
		}
		right++
		for k := range p.operations {
			if p.without(k, k+1) != nil || p.simpler(k) != nil {
				t.Fatalf("history %d is right, and leaving out something of operation %d makes it wrong\n%v", n, k, p.operations)
			}
		}
	}
	if right < 500 || right > 4500 {
		t.Errorf("%d of 5000 histories are right: that tests little", right)
	}
}
