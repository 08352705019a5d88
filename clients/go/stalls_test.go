// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"encoding/json"
	"strconv"
	"testing"
)

// repeatIfStalled runs an attempt, which reports wrong results to t, and returns an error only if it missed a time
// limit. In that case test/clients/stall_host.py decides whether to repeat it. A margin of 0 allows no repeat.
func repeatIfStalled(t *testing.T, marginMs int, attempt func(scale int) (late error)) {
	t.Helper()
	if marginMs == 0 {
		check(t, attempt(1))
		return
	}
	host, err := startHelper("../../test/clients/stall_host.py", "go "+t.Name(), strconv.Itoa(marginMs))
	check(t, err)
	defer host.end()
	var next struct {
		Scale int
		Error string
	}
	check(t, host.answers.Decode(&next))
	for next.Error == "" {
		late := attempt(next.Scale)
		if late == nil || t.Failed() {
			return
		}
		reason, _ := json.Marshal(late.Error())
		check(t, host.ask(string(reason), &next))
	}
	t.Fatal(next.Error)
}
