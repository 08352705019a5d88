// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

const logWait = 20 * time.Second // that a node waits for an entry before it is asked again

// A Log has events in the order in which they happened, such as orders. Programs in all languages append to it, and each reader gets all entries. Any number of
// goroutines may use it.
//
//	orders := grid.Log("orders")
//	number, err := orders.Append(ctx, Order{Who: "ana", Apples: 3})
//
// A reader, which goes on after the entry that it has seen last, and waits for new ones:
//
//	for entry, err := range orders.Follow(ctx, seen) {
//		if err != nil {
//			return err
//		}
//		var order Order
//		if err = entry.Decode(&order); err != nil {
//			return err
//		}
//	}
//
// When a log is full, its oldest entries make room. Entries have the values of a Dict, up to 60000 bytes.
type Log struct {
	structure
	last *atomic.Pointer[logPosition] // of the latest reader, so that a later read from there is checked, too
}

// A logPosition is the entry that a reader has seen last. The node compares its time, to detect a log that was replaced or restored.
type logPosition struct {
	number, timeMs uint64 // timeMs is 0 if it is unknown
}

// A LogEntry is one of a Log.
type LogEntry struct {
	Number uint64    // from 1 on, without gaps
	Time   time.Time // when it was appended, by the node's clock
	log    string
	value  *pbValue
}

// LogState says what a log has.
type LogState struct {
	First, Last uint64    // numbers of the oldest entry that is there, and of the newest. Last is First - 1 if there is none
	FirstTime   time.Time // when the oldest was appended; zero if there is none
	Used, Room  uint64    // bytes that the entries take, and that there are for them
}

// A LogOption changes what Log does by default.
type LogOption struct{ size uint64 }

// LogSize gives a new log so many bytes. By default it gets a sixteenth of the free memory of its node, from 1 to 256 MiB.
func LogSize(bytes uint64) LogOption { return LogOption{bytes} }

// Log is the log of this name, which is made when it is first used.
func (g *Grid) Log(name string, options ...LogOption) *Log {
	l := &Log{structure{grid: g, name: name, region: logPrefix + name, log: new(pbLogOptions), known: new(homes)}, new(atomic.Pointer[logPosition])}
	for _, option := range options {
		l.size = option.size
	}
	return l
}

func (l *Log) String() string { return fmt.Sprintf("log %s", l.name) }

// Append adds an entry, and returns its number.
func (l *Log) Append(ctx context.Context, value any) (number uint64, err error) {
	encoded, fail := encodeValue(value)
	if fail != nil {
		return 0, fail.of("log_append", nil, nil)
	}
	result, err := l.step(ctx, "log_append", spot{}, &pbStep{Step: &pbStep_LogAppend{LogAppend: &pbLogAppend{Value: encoded}}}, nil)
	return result.GetNumber(), err
}

// Read returns the next entries after the one with this number, the oldest first, as many as one answer has; 0: from the oldest on. If there are none yet, it
// waits for so long, and then returns none. If the first is not after + 1, those between were overwritten. OutOfRange: the log was dropped or restored, and
// does not have the entry that was read last. A node that is down is waited for, during the wait also beyond Config.Timeout.
func (l *Log) Read(ctx context.Context, after uint64, wait time.Duration) ([]*LogEntry, error) {
	entries, err := l.read(ctx, l.position(after), wait)
	if len(entries) > 0 {
		l.advance(entries[len(entries)-1])
	}
	return entries, err
}

// position returns what is known of the entry with this number.
func (l *Log) position(number uint64) logPosition {
	if last := l.last.Load(); last != nil && last.number == number {
		return *last
	}
	return logPosition{number: number}
}

// advance records that the program has got this entry, and returns its position.
func (l *Log) advance(entry *LogEntry) logPosition {
	at := logPosition{entry.Number, uint64(entry.Time.UnixMilli())}
	l.last.Store(&at)
	return at
}

func (l *Log) read(ctx context.Context, at logPosition, wait time.Duration) ([]*LogEntry, error) {
	needsTime := at.number > 0 && at.timeMs == 0 // only a request that does not wait returns it
	for begin := time.Now(); ; {
		left := wait - time.Since(begin)
		part := left
		if part > logWait {
			part = logWait
		}
		if needsTime {
			part = 0
		}
		response, err := l.ask(ctx, "log_read", spot{}, func(place *pbPart) *pbRequest {
			read := &pbLogRead{Part: place, After: at.number, AfterTimeMs: at.timeMs, WaitMs: uint32(delayMs(part))}
			return &pbRequest{Op: &pbRequest_LogRead{LogRead: read}}
		}, func(r *pbResponse) bool { return r.GetLogRead() != nil })
		if errors.Is(err, OutOfRange) { // the program is told, and may then read the new log from anywhere
			l.last.Store(nil)
		}
		if err != nil && time.Since(begin) < wait && awaitRetry(ctx, err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		var entries []*LogEntry
		for _, one := range response.GetLogRead().Entries {
			entries = append(entries, &LogEntry{one.Number, time.UnixMilli(int64(one.TimeMs)), l.name, one.Value})
		}
		if needsTime && len(entries) == 0 {
			at.timeMs, needsTime = response.GetLogRead().AfterTimeMs, false
			l.last.Store(&logPosition{at.number, at.timeMs})
		}
		if len(entries) > 0 || left <= part {
			return entries, nil
		}
	}
}

// Follow returns an iterator over the entries after this number, and then over new ones as they come, until the loop is left, ctx ends, or the log cannot be
// read; the error says why. With Go before 1.23, call what it returns with a function that returns false to end.
func (l *Log) Follow(ctx context.Context, after uint64) func(yield func(*LogEntry, error) bool) {
	return func(yield func(*LogEntry, error) bool) {
		for last := l.position(after); ; {
			entries, err := l.read(ctx, last, jobForever)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, entry := range entries {
				if ctx.Err() != nil { // the next read reports it
					break
				}
				last = l.advance(entry)
				if !yield(entry, nil) {
					return
				}
			}
		}
	}
}

// State says which entries there are, and how much room they take.
func (l *Log) State(ctx context.Context) (LogState, error) {
	found, err := l.open(ctx, true)
	if err != nil {
		return LogState{}, err
	}
	state := LogState{First: found.Log.First, Last: found.Log.Next - 1, Used: found.Log.UsedBytes, Room: found.Log.RoomBytes}
	if found.Log.FirstMs > 0 {
		state.FirstTime = time.UnixMilli(int64(found.Log.FirstMs))
	}
	return state, nil
}

func (e *LogEntry) String() string { return fmt.Sprintf("entry %d of %s", e.Number, e.log) }

// Decode stores what was appended in the variable that `into` points to, as Dict.Get does.
func (e *LogEntry) Decode(into any) error { return decodeValue("log_read", e.String(), e.value, into) }
