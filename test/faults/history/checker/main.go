// SPDX-License-Identifier: Apache-2.0

// Usage: history-checker [-to FOLDER] LOG...
//
// Checks that the operations of all logs together are linearizable: that each could have taken effect at one instant between its call and its end, on one
// memory whose words are 0 in the beginning. Exits with 1 if not, and prints the smallest part of the history that shows it; FOLDER gets pictures of it.
// Exits with 2 if that cannot be decided.
package main

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"
)

const patience = 10 * time.Minute // for one part, which takes milliseconds

func complain(format string, args ...interface{}) {
	fmt.Fprintf(os.Stderr, "history-checker: "+format+"\n", args...)
	os.Exit(2)
}

// checkAll checks parts side by side. It returns the parts that are not linearizable, the simplest first, and how many could not be decided.
func checkAll(parts []*part) (wrong []*part, undecided int) {
	type verdict struct {
		part   *part
		result porcupine.CheckResult
	}
	todo, done := make(chan *part), make(chan verdict)
	for i := 0; i < runtime.GOMAXPROCS(0); i++ {
		go func() {
			for p := range todo {
				done <- verdict{p, p.check(patience)}
			}
		}()
	}
	go func() {
		for _, p := range parts {
			todo <- p
		}
		close(todo)
	}()
	for range parts {
		v := <-done
		if v.result == porcupine.Illegal {
			wrong = append(wrong, v.part)
		} else if v.result == porcupine.Unknown {
			undecided++
		}
	}
	sort.Slice(wrong, func(a, b int) bool {
		one, two := wrong[a], wrong[b]
		return len(one.words) < len(two.words) || len(one.words) == len(two.words) && len(one.operations) < len(two.operations)
	})
	return wrong, undecided
}

func summary(history []*operation, parts []*part) string {
	count := map[end]int{}
	for _, o := range history {
		count[o.end]++
	}
	words, largest := 0, 0
	for _, p := range parts {
		words += len(p.words)
		if len(p.operations) > largest {
			largest = len(p.operations)
		}
	}
	return fmt.Sprintf("operations=%d differed=%d refused=%d unknown=%d words=%d parts=%d largest=%d",
		len(history), count[differs], count[failed], count[unknown], words, len(parts), largest)
}

func main() {
	to := flag.String("to", "", "`folder` for pictures of what is wrong; made if need be")
	flag.Parse()
	if flag.NArg() == 0 {
		complain("name the logs")
	}
	begin := time.Now()
	history, err := parseFiles(flag.Args())
	if err != nil {
		complain("%v", err)
	}
	parts, err := split(history)
	if err != nil {
		complain("%v", err)
	}
	wrong, undecided := checkAll(parts)
	fmt.Printf("%s wrong=%d undecided=%d seconds=%.1f\n", summary(history, parts), len(wrong), undecided, time.Since(begin).Seconds())
	if len(wrong) > 0 {
		if err := report(os.Stdout, wrong[0], history, *to); err != nil {
			complain("%v", err)
		}
		os.Exit(1)
	}
	if undecided > 0 {
		complain("%d parts could not be decided within %v each", undecided, patience)
	}
}
