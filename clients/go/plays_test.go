// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
)

// What this client can do, in the words of test/compat/vectors/README.md.
const abilities = "adds_once retry_reads retry_busy reports_broken keeps_connection multi status multi_splits pipelining timeouts transactions " +
	"takes_farewell retry_writes"

type playRange struct {
	Address, Length, Delta uint64 `json:",string"`
	Data, Expected         hexBytes
}

type playCall struct {
	Op                            string
	Address, Length, Delta        uint64 `json:",string"`
	Expected, Desired             uint64 `json:",string"`
	Data                          hexBytes
	Node, Attempts                int
	TimeoutMs                     int `json:"timeout_ms"`
	Compares, Reads, Writes, Adds []playRange
	Together                      []playCall
	Outcome                       struct {
		Ok       map[string]any
		Error    any // one status, or several of which each will do
		Outcome  string
		Contains []string
	}
}

type play struct {
	Name  string
	Needs []string
	Calls []playCall
}

// make makes the call, and returns what came of it in the form of `ok`.
func (c *playCall) make(ctx context.Context, g *Grid) (map[string]any, error) {
	word := func(value uint64) string { return strconv.FormatUint(value, 10) }
	ranges := func(reads []playRange) (items []Item, into [][]byte) {
		for _, r := range reads {
			into = append(into, make([]byte, r.Length))
			items = append(items, Read(r.Address, into[len(into)-1]))
		}
		return items, into
	}
	texts := func(data [][]byte) []any {
		list := []any{}
		for _, one := range data {
			list = append(list, hex.EncodeToString(one))
		}
		return list
	}
	switch c.Op {
	case "read":
		into := make([]byte, c.Length)
		err := g.Read(ctx, c.Address, into)
		return map[string]any{"data": hex.EncodeToString(into)}, err
	case "write":
		return map[string]any{}, g.Write(ctx, c.Address, c.Data)
	case "fetch_add":
		before, err := g.FetchAdd(ctx, c.Address, c.Delta)
		return map[string]any{"before": word(before)}, err
	case "compare_and_swap":
		found, swapped, err := g.CompareAndSwap(ctx, c.Address, c.Expected, c.Desired)
		return map[string]any{"found": word(found), "swapped": swapped}, err
	case "multi":
		items, into := ranges(c.Reads)
		for _, w := range c.Writes {
			items = append(items, Write(w.Address, w.Data))
		}
		err := g.Multi(ctx, items...)
		return map[string]any{"data": texts(into)}, err
	case "status":
		status, err := g.Status(ctx, c.Node)
		text, _ := protojson.Marshal(status)
		fields := map[string]any{}
		json.Unmarshal(text, &fields)
		for name := range fields {
			if _, asked := c.Outcome.Ok[name]; !asked {
				delete(fields, name)
			}
		}
		return fields, err
	case "transact":
		var items []Item
		for _, r := range c.Compares {
			items = append(items, Compare(r.Address, r.Expected))
		}
		reads, into := ranges(c.Reads)
		items = append(items, reads...)
		for _, r := range c.Writes {
			items = append(items, Write(r.Address, r.Data))
		}
		before := make([]uint64, len(c.Adds))
		for i, r := range c.Adds {
			items = append(items, Add(r.Address, r.Delta, &before[i]))
		}
		if c.Attempts > 0 {
			items = append(items, Attempts(c.Attempts))
		}
		err := g.Transact(ctx, items...)
		var other *CompareError
		if errors.As(err, &other) {
			failed := []any{}
			for _, f := range other.Failed {
				one := map[string]any{"index": float64(f.Item)}
				if f.Found != nil {
					one["found"] = hex.EncodeToString(f.Found)
				}
				failed = append(failed, one)
			}
			return map[string]any{"committed": false, "failed": failed}, nil
		}
		adds := []any{}
		for _, value := range before {
			adds = append(adds, word(value))
		}
		return map[string]any{"committed": true, "reads": texts(into), "adds": adds}, err
	}
	return nil, errors.New("a call that this test does not know: " + c.Op)
}

// plain writes out bytes that the vectors have in short.
func plain(value any) any {
	switch value := value.(type) {
	case string:
		if strings.ContainsAny(value, "*+") {
			var b hexBytes
			b.UnmarshalJSON([]byte(value))
			return hex.EncodeToString(b)
		}
	case []any:
		for i := range value {
			value[i] = plain(value[i])
		}
	case map[string]any:
		for key := range value {
			value[key] = plain(value[key])
		}
	}
	return value
}

// timedOut starts the result of check if a call with a short timeout expired in an unexpected way.
const timedOut = "timed out: "

// check makes a call, and tells what is not as it should be.
func (c *playCall) check(g *Grid, err error, scale int) (wrong string) {
	limit := patience
	if c.TimeoutMs > 0 {
		limit = time.Duration(c.TimeoutMs*scale) * time.Millisecond
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	var result map[string]any
	if err == nil {
		result, err = c.make(ctx, g)
	}
	if c.Outcome.Error == nil {
		if err != nil || !reflect.DeepEqual(plain(result), plain(c.Outcome.Ok)) {
			return fmt.Sprintf("%s: %v, %v; want %v", c.Op, result, err, c.Outcome.Ok)
		}
		return ""
	}
	statuses, several := c.Outcome.Error.([]any)
	if !several {
		statuses = []any{c.Outcome.Error}
	}
	failure := new(Error)
	fits := false
	for _, status := range statuses {
		fits = fits || (errors.As(err, &failure) && status == failure.Status.Error())
	}
	if c.Outcome.Outcome != "" {
		fits = fits && failure.Unchanged() == (c.Outcome.Outcome == "not_done")
	}
	for _, word := range c.Outcome.Contains {
		fits = fits && strings.Contains(err.Error(), word)
	}
	if !fits {
		if c.TimeoutMs > 0 && (failure.Status == DeadlineExceeded || failure.Status == Unavailable || failure.Status == Aborted) {
			wrong = timedOut
		}
		return wrong + fmt.Sprintf("%s: %v, %v (%v, unchanged: %v); want %v", c.Op, result, err, failure.Status, failure.Unchanged(), c.Outcome)
	}
	return ""
}

// play makes the calls of a case, as an attempt of repeatIfStalled.
func (c *play) play(t *testing.T, player *helper, scale int) (late error) {
	var wrong []string
	var told struct {
		Config      string
		Environment map[string]string
		Problems    []string
		Unfinished  bool
	}
	if err := player.ask(c.Name, &told); err != nil {
		t.Fatal("the player has ended:", err)
	}
	for name, value := range told.Environment {
		t.Setenv(name, value)
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var g *Grid
	config, err := ReadConfig(told.Config)
	if err == nil {
		config.RetryWrites = strings.Contains(strings.Join(c.Needs, " "), "retry_writes")
		config.ConnectTimeout = patience
		g, err = config.Open(ctx)
	}
	for _, call := range c.Calls {
		if call.Together == nil {
			call.Together = []playCall{call}
		}
		answers := make(chan string)
		for i := range call.Together {
			go func(one *playCall) { answers <- one.check(g, err, scale) }(&call.Together[i])
		}
		for range call.Together {
			if answer := <-answers; answer != "" {
				wrong = append(wrong, answer)
			}
		}
		if len(wrong) > 0 {
			break
		}
	}
	if err == nil {
		g.Close()
	}
	if err := player.ask("over", &told); err != nil {
		t.Fatal(wrong, "the player has ended:", err)
	}
	isLate := told.Unfinished
	for _, one := range wrong {
		isLate = isLate && strings.HasPrefix(one, timedOut)
	}
	problems := strings.Join(append(wrong, told.Problems...), "\n")
	if isLate {
		return errors.New(problems)
	}
	if problems != "" {
		t.Error(problems)
	}
	return nil
}

func TestPlayVectors(t *testing.T) { playVectors(t, abilities) }

// playVectors plays the cases that need nothing else. options: of the player.
func playVectors(t *testing.T, abilities string, options ...string) {
	for _, file := range []string{"exchanges.json", "transactions.json"} {
		player, err := startHelper(append([]string{vectors + "/player.py", vectors + "/" + file, "-"}, options...)...)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range load[play](t, file) {
			able, marginMs := true, 0
			for _, need := range c.Needs {
				able = able && strings.Contains(" "+abilities+" ", " "+need+" ")
				if need == "timeouts" {
					marginMs = 300
				}
			}
			if !able {
				continue
			}
			t.Run(c.Name, func(t *testing.T) {
				repeatIfStalled(t, marginMs, func(scale int) error { return c.play(t, player, scale) })
			})
		}
		if err := player.end(); err != nil {
			t.Error(err)
		}
	}
}
