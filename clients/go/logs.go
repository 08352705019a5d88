// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"
)

const logWait = 20 * time.Second // maximum wait for an entry in a single request

// A Log is an append-only sequence of events, such as orders. Clients in all languages can append to it, and every reader receives all entries. It is safe for
// concurrent use.
//
//	orders := grid.Log("orders")
//	number, err := orders.Append(ctx, Order{Who: "ana", Apples: 3})
//
// A reader that resumes after the last entry it saw, and waits for new ones:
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
// When a log is full, its oldest entries are overwritten. An entry's value has the same types as in a Dict, and is limited to 60000 bytes.
type Log struct {
	structure
	last      *atomic.Pointer[logPosition] // position of the latest read, used to validate a read that resumes there
	lost      *atomic.Uint64               // number of a reader's last entry that a drop or restore has removed, or 0. A new entry with it is another one
	skipsGaps bool
}

// A logPosition is the entry that a reader has seen last. The node compares its time, to detect a log that was replaced or restored.
type logPosition struct {
	number, timeMs uint64 // timeMs is 0 if it is unknown
}

// A LogEntry is an entry read from a Log.
type LogEntry struct {
	Number uint64    // sequence number, starting at 1, without gaps
	Time   time.Time // when it was appended, by the node's clock
	log    string
	value  *pbValue
}

// LogState describes the contents of a log.
type LogState struct {
	First, Last uint64    // numbers of the oldest and newest entries. Last is First - 1 if the log is empty
	FirstTime   time.Time // when the oldest entry was appended; zero if the log is empty
	Used, Room  uint64    // bytes used by entries, and capacity in bytes
}

// A LogOption overrides a default of Grid.Log.
type LogOption struct {
	size      uint64
	skipsGaps bool
}

// LogSize sets the size of a new log in bytes. The default is a sixteenth of its node's free memory, between 1 and 256 MiB.
func LogSize(bytes uint64) LogOption { return LogOption{size: bytes} }

// SkipGaps makes Read and Follow continue at the oldest entry if the next one has been overwritten, instead of failing.
var SkipGaps = LogOption{skipsGaps: true}

// Log returns the named log, which is created on first use.
func (g *Grid) Log(name string, options ...LogOption) *Log {
	l := &Log{structure: g.newStructure(logPrefix, name), last: new(atomic.Pointer[logPosition]), lost: new(atomic.Uint64)}
	l.log = new(pbLogOptions)
	for _, option := range options {
		if option.skipsGaps {
			l.skipsGaps = true
		} else {
			l.size = option.size
		}
	}
	return l
}

func (l *Log) String() string { return fmt.Sprintf("log %s", l.name) }

// Append adds an entry, and returns its number.
func (l *Log) Append(ctx context.Context, value any) (number uint64, err error) {
	encoded, fail := l.grid.encodeValue(value)
	if fail != nil {
		return 0, fail.of("log_append", nil, nil)
	}
	result, err := l.step(ctx, "log_append", partSelector{}, &pbStep{Step: &pbStep_LogAppend{LogAppend: &pbLogAppend{Value: encoded}}}, nil)
	return result.GetNumber(), err
}

// Read returns the entries that follow entry number `after`, oldest first, as many as fit in one response. Pass 0 to start at the oldest entry. If there are
// none, Read waits up to `wait` and may return an empty slice. If the node is down, Read keeps trying for the whole wait, even beyond Config.Timeout.
//
// OutOfRange means that entry after + 1 has been overwritten, which SkipGaps accepts, or that the log was dropped or restored and no longer has entry `after`.
// Repeating the read fails again. In the second case it does so until this Log has read the new entry with that number.
func (l *Log) Read(ctx context.Context, after uint64, wait time.Duration) ([]*LogEntry, error) {
	l.grid.warnOfUnit("the wait of Log.Read", wait)
	entries, err := l.read(ctx, l.position(after), wait)
	if len(entries) > 0 {
		l.advance(entries[len(entries)-1])
	}
	return entries, err
}

// position returns the position of an entry, including its time if it was the last entry read.
func (l *Log) position(number uint64) logPosition {
	if last := l.last.Load(); last != nil && last.number == number {
		return *last
	}
	return logPosition{number: number}
}

// advance records entry as the last one delivered, and returns its position.
func (l *Log) advance(entry *LogEntry) logPosition {
	at := logPosition{number: entry.Number, timeMs: uint64(entry.Time.UnixMilli())}
	l.last.Store(&at)
	return at
}

// enterReaders returns the window that a waiting reader must leave, or nil if ctx or its wait ends first. Readers at one position wait for the same entry, so
// only a few need to wait at the node, which has limited memory for them.
func (l *Log) enterReaders(ctx context.Context, at logPosition, limit waitLimit) *callWindow {
	key := windowKey{structure: l.name, class: fmt.Sprint("read ", at.number, at.timeMs)}
	return l.grid.windows.enter(ctx, key, windowCalls, &limit, nil)
}

func (l *Log) read(ctx context.Context, at logPosition, wait time.Duration) ([]*LogEntry, error) {
	if at.number > 0 && at.number == l.lost.Load() {
		return nil, l.lostEntry(at.number)
	}
	needsTime := at.number > 0 && at.timeMs == 0 // only a non-blocking request returns the time
	acceptsGap := l.skipsGaps || at.number == 0
	for begin := time.Now(); ; {
		var window *callWindow
		if !needsTime && time.Since(begin) < wait {
			window = l.enterReaders(ctx, at, waitLimit{begin, wait})
		}
		left := wait - time.Since(begin)
		part := min(left, logWait)
		if needsTime {
			part = 0
		}
		until := stepWait{until: time.Now().Add(part)} // the wait does not start over when the log moves
		query := l.query
		if part > 0 {
			query = l.queryNow
		}
		response, err := query(ctx, "log_read", partSelector{}, func(region *partRegion) *pbRequest {
			read := &pbLogRead{Part: region.part, After: at.number, AfterTimeMs: at.timeMs, WaitMs: until.ms()}
			return &pbRequest{Op: &pbRequest_LogRead{LogRead: read}}
		}, func(r *pbResponse) bool { return r.GetLogRead() != nil })
		l.grid.windows.leave(window, false)
		if isMissing(err) && at.number == 0 {
			if left = wait - time.Since(begin); left <= 0 {
				return nil, nil
			}
			l.awaitSpace(ctx, left, err)
			continue
		}
		if isMissing(err) {
			err = l.lostEntry(at.number)
		}
		if errors.Is(err, OutOfRange) { // the node may not notice it again, once the new log has reached this number
			l.lost.Store(at.number)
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
			l.lost.CompareAndSwap(one.Number, 0)
		}
		if needsTime && len(entries) == 0 {
			at.timeMs, needsTime = response.GetLogRead().AfterTimeMs, false
			l.last.Store(&logPosition{number: at.number, timeMs: at.timeMs})
		}
		if len(entries) > 0 && entries[0].Number != at.number+1 && !acceptsGap {
			return nil, l.gapError(at.number+1, entries[0].Number)
		}
		if len(entries) > 0 || left <= part {
			return entries, nil
		}
		acceptsGap = l.skipsGaps // a reader that has found the log empty expects entry 1
	}
}

func (l *Log) lostEntry(number uint64) error {
	return failf(OutOfRange, "%s has no entry %d: read it again from the start", l.name, number).of("log_read", nil, nil)
}

func (l *Log) gapError(next, first uint64) error {
	return failf(OutOfRange, "entry %d of %s was overwritten, and the first entry that is left is %d: pass SkipGaps to Grid.Log to continue there, "+
		"or give the log a larger size", next, l.name, first).of("log_read", nil, nil)
}

// Follow returns an iterator over the entries after number `after`, including new ones as they arrive. It yields an error and stops when ctx is done or the log
// cannot be read, as after a gap: see Read.
func (l *Log) Follow(ctx context.Context, after uint64) iter.Seq2[*LogEntry, error] {
	return func(yield func(*LogEntry, error) bool) {
		for last := l.position(after); ; {
			entries, err := l.read(ctx, last, jobForever)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, entry := range entries {
				if ctx.Err() != nil { // the next read reports the cancellation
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

// State returns the range of entries in the log and the space that they use.
func (l *Log) State(ctx context.Context) (LogState, error) {
	found, err := l.inspect(ctx)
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

// Decode decodes the entry's value into the variable that `into` points to, as Dict.Get does.
func (e *LogEntry) Decode(into any) error { return decodeValue("log_read", e.String(), e.value, into) }
