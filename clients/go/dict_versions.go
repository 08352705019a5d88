// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"time"
)

// Versions of entries, and changes that depend on them.

// ErrVersionMismatch is matched, with errors.Is, by the error of a call or transaction that found another version than it required. Nothing was changed.
var ErrVersionMismatch = errors.New("mcomp: the entry has another version")

// IfVersion makes Put fail with ErrVersionMismatch unless the entry still has this version, as returned by Entry. Version 0 requires that the key is missing.
func IfVersion(version uint64) DictOption {
	return DictOption{only: pbRefusal_REFUSAL_VERSION, version: version}
}

// Entry returns a key's value with its version and its remaining time to live. If the key is missing, the entry's version is 0.
func (d *Dict) Entry(ctx context.Context, key string) (entry DictEntry, found bool, err error) {
	e, err := d.read(ctx, key)
	return newDictEntry(key, e), e != nil, err
}

// DeleteIfVersion removes a key if it still has this version, and reports whether it did.
func (d *Dict) DeleteIfVersion(ctx context.Context, key string, version uint64) (deleted bool, err error) {
	result, err := d.conditionalStep(ctx, "dict_remove", key, newRemoveIfVersionStep(key, version), true)
	if errors.Is(err, ErrVersionMismatch) {
		return false, nil
	}
	return result.GetFound(), err
}

func newRemoveIfVersionStep(key string, version uint64) *pbStep {
	if version == 0 { // DictRemove would take 0 to mean any version
		return newCheckStep(key, 0)
	}
	return &pbStep{Step: &pbStep_DictRemove{DictRemove: &pbDictRemove{Key: []byte(key), IfVersion: version}}}
}

func newCheckStep(key string, version uint64) *pbStep {
	return &pbStep{Step: &pbStep_DictCheck{DictCheck: &pbDictCheck{Key: []byte(key), IfVersion: version}}}
}

// lockKey waits for the earlier updates of a key, and returns the context for this one. The caller must call unlock with its result. The next update
// starts after lineHoldMax in any case.
func (d *Dict) lockKey(ctx context.Context, key string) (_ context.Context, unlock func(error), _ error) {
	table, limit := &d.grid.windows, d.grid.newWaitLimit(ctx, "dict_put")
	w := table.enter(ctx, windowKey{structure: d.region, class: key}, 1, &limit, nil)
	ctx, cancel := limit.apply(ctx)
	if w == nil {
		defer cancel()
		fail := failf(DeadlineExceeded, "earlier updates of this key by this client have not finished; nothing was changed")
		return ctx, nil, fail.within(ctx).of("dict_put", nil, nil)
	}
	late := time.AfterFunc(lineHoldMax, func() { table.leave(w, false) })
	return ctx, func(err error) {
		if cancel(); late.Stop() {
			table.leave(w, !mayBeTimeout(err))
		}
	}, nil
}

// Update changes a value atomically. It decodes the value into the variable that `into` points to, or zeroes the variable if the key is missing, calls change,
// and stores the variable. If another client has changed the entry meanwhile, it starts over, until ctx is done: change must be safe to call repeatedly. If
// change returns an error, nothing is stored and Update returns that error. An existing entry keeps its expiry, unless the options include Expire.
// Updates of one key through one Grid take turns.
//
//	var cart Cart
//	err := sessions.Update(ctx, "ana", &cart, func(found bool) error {
//		cart.Items = append(cart.Items, 9)
//		return nil
//	})
func (d *Dict) Update(ctx context.Context, key string, into any, change func(found bool) error, options ...DictOption) (err error) {
	if into == nil {
		return failf(InvalidArgument, "Update needs a pointer to a variable, not nil").of("dict_put", nil, nil)
	}
	if err := checkVariable("dict_put", into); err != nil {
		return err
	}
	resolved, fail := d.resolveOptions(options)
	if fail == nil && resolved.only != 0 {
		fail = failf(InvalidArgument, "Update does not accept a condition: check `found` in its function, and return an error to store nothing")
	}
	if fail != nil {
		return fail.of("dict_put", nil, nil)
	}
	ctx, unlock, err := d.lockKey(ctx, key)
	if err != nil {
		return err
	}
	defer func() { unlock(err) }()
	keepExpiry := true
	for _, o := range options {
		keepExpiry = keepExpiry && o.expire == nil
	}
	variable := reflect.ValueOf(into).Elem()
	for longest := conflictFirst; ; {
		entry, found, err := d.Entry(ctx, key)
		if err != nil {
			return err
		}
		variable.Set(reflect.Zero(variable.Type())) // decoding JSON would keep fields and map keys of the previous attempt
		if found {
			err = decodeValue("dict_get", key, entry.value, into)
		}
		if found && err == nil && !d.grid.config.LenientValues {
			err = checkHasAllFields(key, entry.value, variable.Type())
		}
		if err == nil {
			err = change(found)
		}
		if err != nil {
			return err
		}
		condition := IfVersion(entry.Version)
		condition.keepExpiry = keepExpiry && found
		if err = d.Put(ctx, key, updatedValue(variable), append(slices.Clip(options), condition)...); !errors.Is(err, ErrVersionMismatch) {
			return err
		}
		if longest == conflictFirst { // Config.Timeout limits all further attempts together
			var cancel context.CancelFunc
			ctx, cancel = d.grid.withTimeout(ctx)
			defer cancel()
		}
		time.Sleep(betweenHalfAndAll(longest))
		if longest < conflictLast {
			longest *= 2
		}
	}
}

// updatedValue returns the value of a variable for Put. If only the variable's pointer type has a marshaler, as with big.Int, it returns the pointer.
func updatedValue(variable reflect.Value) any {
	if pointer := variable.Addr().Interface(); hasMarshaler(pointer) && !hasMarshaler(variable.Interface()) {
		return pointer
	}
	return variable.Interface()
}

// checkHasAllFields fails if a JSON value that fits the type has a field that the type lacks.
func checkHasAllFields(key string, value *pbValue, t reflect.Type) error {
	text := value.GetJson()
	if t.Kind() == reflect.Interface || !bytes.ContainsRune(text, '{') {
		return nil
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(reflect.New(t).Interface()); err != nil {
		return failf(InvalidArgument, "key %q: Update would delete a field that %s lacks (%v): add it, or use a map", key, t, err).of("dict_put", nil, nil)
	}
	return nil
}
