// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
)

// anyLimiter is the version with which a DictRemove matches any entry of a limiter.
const anyLimiter uint64 = 1 << 63

// Drop deletes the dictionary, if it exists, and frees its memory. Using it again creates an empty one. A cache returns FailedPrecondition if its name is that
// of a plain dictionary.
func (d *Dict) Drop(ctx context.Context) error {
	if d.dict.GetCache() {
		return d.dropChecked(ctx)
	}
	return d.structure.Drop(ctx)
}

// Drop deletes the limiter, if it exists, and frees its memory. Using it again creates an empty one. Other entries of the dictionary with its name stay.
func (l *Limiter) Drop(ctx context.Context) error {
	err := l.dropChecked(ctx)
	if !errors.Is(err, FailedPrecondition) {
		return err
	}
	err = nil
	(&Dict{l.dictBase}).scan(ctx, "", false, func(entry DictEntry, problem error) bool {
		if err = problem; err == nil && isLimit(entry.value) {
			_, err = l.remove(ctx, entry.Key)
		}
		return err == nil
	})
	return err
}

// Reset forgets the events of a key, so that its whole limit is available again.
// It returns FailedPrecondition if the key holds another type of value.
func (l *Limiter) Reset(ctx context.Context, key string) error {
	holdsData, err := l.remove(ctx, key)
	if holdsData {
		fail := failf(FailedPrecondition, "the value of %q does not belong to a limiter; nothing was changed: to delete it, use a Dict", key)
		return fail.of("dict_remove", nil, nil)
	}
	return err
}

// dropChecked drops a cache or limiter, if it exists. It returns FailedPrecondition if the dictionary holds other data.
func (e *dictBase) dropChecked(ctx context.Context) error {
	if e.invalid != nil {
		return e.invalid.of("drop region", nil, nil)
	}
	e.unshareLayout()
	defer e.grid.near.invalidateRegion(e.region)
	d, found, err := e.grid.findEntry(ctx, "drop region", e.region)
	if errors.Is(err, NotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	drop := &pbDropRegion{Limiter: found.key()}
	if e.dict.GetCache() {
		drop = &pbDropRegion{Cache: found.key()}
	}
	return e.grid.requestDrop(ctx, d, found, drop)
}

// remove deletes the key if it is a limiter's.
func (l *Limiter) remove(ctx context.Context, key string) (holdsData bool, err error) {
	step := &pbStep{Step: &pbStep_DictRemove{DictRemove: &pbDictRemove{Key: []byte(key), IfVersion: anyLimiter}}}
	if _, err = l.conditionalStep(ctx, "dict_remove", key, step, true); errors.Is(err, ErrVersionMismatch) {
		return true, nil
	}
	return false, err
}

func isLimit(value *pbValue) bool {
	_, is := value.GetValue().(*pbValue_LimitedUntil)
	return is
}
