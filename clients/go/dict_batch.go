// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"reflect"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

const (
	dictKeyMax      = 1024    // bytes of a key
	batchKeysMax    = 1024    // keys in one request
	batchValueMax   = 4000    // longer values go into transactions
	batchRequestMax = 1 << 20 // a node hands much longer requests to a worker thread
	batchPooledMax  = 2 << 20 // larger buffers are not reused
)

// GetMany reads any number of keys, usually with one round trip to each node. `into` points to a map with string keys, which is replaced by a new one that has
// the keys that exist. Values are decoded as by Get. Each key is read atomically, but the keys are not read at the same instant.
//
//	var carts map[string]Cart
//	err := sessions.GetMany(ctx, []string{"ana", "bo"}, &carts)
func (d *Dict) GetMany(ctx context.Context, keys []string, into any) error {
	if err := checkMapPointer(into); err != nil {
		return err
	}
	b := newBatch(d, getManyKind)
	defer b.free()
	if err := b.runWithKeys(ctx, keys); err != nil {
		return err
	}
	return decodeItems(into, b.items)
}

// PutMany stores the entries of a map with string keys, usually with one round trip to each node. Option: Expire. If a key or value is invalid, nothing is
// stored. The call is not atomic: after another error, some entries may have been stored. Like Grid.Write, it fails if a response is lost, unless
// Config.RetryWrites is set.
//
//	err := sessions.PutMany(ctx, map[string]Cart{"ana": full, "bo": empty})
func (d *Dict) PutMany(ctx context.Context, entries any, options ...DictOption) error {
	b := newBatch(d, putManyKind)
	defer b.free()
	defer d.grid.near.invalidateBatch(b)
	resolved, fail := d.resolveOptions(options)
	if fail == nil && (resolved.only != 0 || resolved.keepExpiry) {
		fail = failf(InvalidArgument, "PutMany accepts no option but Expire: use Put, or a transaction")
	}
	if fail == nil {
		fail = b.addEntries(entries)
	}
	if fail != nil {
		return fail.of(b.op, nil, nil)
	}
	b.expireMs = resolved.expireMs
	return b.run(ctx)
}

// DeleteMany removes any number of keys, and returns how many existed. Round trips and errors are as for PutMany.
func (d *Dict) DeleteMany(ctx context.Context, keys []string) (found int, err error) {
	b := newBatch(d, removeManyKind)
	defer b.free()
	defer d.grid.near.invalidateBatch(b)
	err = b.runWithKeys(ctx, keys)
	return int(b.found.Load()), err
}

// ---- encoding and decoding ----

func isStringMap(v reflect.Value) bool {
	return v.Kind() == reflect.Map && v.Type().Key().Kind() == reflect.String
}

func checkMapPointer(into any) error {
	pointer := reflect.ValueOf(into)
	if pointer.Kind() != reflect.Pointer || !isStringMap(pointer.Elem()) {
		return failf(InvalidArgument, "GetMany needs a pointer to a map with string keys, not a %T", into).of(getManyKind.op, nil, nil)
	}
	return nil
}

// decodeItems replaces the map that `into` points to with the entries that were found.
func decodeItems(into any, items []batchItem) error {
	if fillCommonMap(into, items) {
		return nil
	}
	return decodeMap(reflect.ValueOf(into).Elem(), items)
}

// fillCommonMap is decodeMap without reflection. It returns false for other map types, and if a value does not fit.
func fillCommonMap(into any, items []batchItem) bool {
	switch m := into.(type) {
	case *map[string][]byte:
		return fillMap(m, items, func(v *pbValue) ([]byte, bool) {
			_, is := v.GetValue().(*pbValue_Data)
			return v.GetData(), is
		})
	case *map[string]string:
		return fillMap(m, items, func(v *pbValue) (string, bool) {
			_, is := v.GetValue().(*pbValue_Text)
			return stringOf(v.GetText()), is
		})
	case *map[string]any:
		return fillMap(m, items, func(v *pbValue) (any, bool) {
			natural, err := naturalValue(v)
			return natural, err == nil
		})
	}
	return false
}

func fillMap[T any](into *map[string]T, items []batchItem, convert func(*pbValue) (T, bool)) bool {
	m, decoder := make(map[string]T, len(items)), new(entryDecoder)
	for i := range items {
		stored, err := decoder.decode(items[i].entry)
		if err != nil {
			return false
		}
		if stored != nil {
			value, fits := convert(stored)
			if !fits {
				return false
			}
			m[items[i].key] = value
		}
	}
	*into = m
	return true
}

// decodeMap sets variable to a map of the entries that were found.
func decodeMap(variable reflect.Value, items []batchItem) error {
	m, decoder := reflect.MakeMapWithSize(variable.Type(), len(items)), new(entryDecoder)
	key, value := reflect.New(m.Type().Key()).Elem(), reflect.New(m.Type().Elem()).Elem()
	into, zero := value.Addr().Interface(), reflect.Zero(value.Type())
	for i := range items {
		stored, err := decoder.decode(items[i].entry)
		if err != nil {
			return failf(Internal, "invalid response: the entry of %q is malformed", items[i].key).of(getManyKind.op, nil, nil)
		}
		if stored == nil {
			continue
		}
		value.Set(zero)
		if err = decodeValue(getManyKind.op, items[i].key, stored, into); err != nil {
			return err
		}
		key.SetString(items[i].key)
		m.SetMapIndex(key, value)
	}
	variable.Set(m)
	return nil
}

func checkKey(key string) *Error {
	if len(key) == 0 || len(key) > dictKeyMax {
		return failf(InvalidArgument, "a key of %d bytes: keys have 1 to %d bytes", len(key), dictKeyMax)
	}
	return nil
}

// addEntries validates and encodes the entries of a map. The most common types need no reflection.
func (b *batch) addEntries(entries any) (fail *Error) {
	switch m := entries.(type) {
	case map[string][]byte:
		for key, data := range m {
			if fail = b.addEntry(key, valueDataField, data); fail != nil {
				return fail
			}
		}
		return nil
	case map[string]string:
		for key, text := range m {
			if fail = b.addText(key, text); fail != nil {
				return fail
			}
		}
		return nil
	case map[string]any:
		for key, value := range m {
			if fail = b.addValue(key, value); fail != nil {
				return fail
			}
		}
		return nil
	}
	m := reflect.ValueOf(entries)
	if !isStringMap(m) {
		return failf(InvalidArgument, "PutMany needs a map with string keys, not a %T", entries)
	}
	key := reflect.New(m.Type().Key()).Elem()
	for each := m.MapRange(); fail == nil && each.Next(); {
		key.SetIterKey(each)
		fail = b.addValue(key.String(), each.Value().Interface())
	}
	return fail
}

func (b *batch) addText(key, text string) *Error {
	if !b.dict.grid.config.LenientValues && !utf8.ValidString(text) {
		return failf(InvalidArgument, "key %q: %s", key, unstorable(errNotUTF8).Text)
	}
	return b.addEntry(key, valueTextField, bytesOf(text))
}

func (b *batch) addValue(key string, value any) *Error {
	if text, is := value.(string); is {
		return b.addText(key, text)
	}
	encoded, fail := b.dict.grid.encodeValue(value)
	if fail != nil {
		return failf(fail.Status, "key %q: %s", key, fail.Text)
	}
	if field, data := valuePayload(encoded); field != 0 {
		return b.addEntry(key, field, data)
	}
	number, _ := proto.Marshal(encoded) // cannot fail for a number
	return b.addEntry(key, 0, number)
}

// addEntry encodes a DictItem whose Value has `data` in the given field. If the field is 0, data is the encoded Value.
func (b *batch) addEntry(key string, field protowire.Number, data []byte) *Error {
	if len(key) == 0 || len(key) > dictKeyMax { // checkKey is too large to be inlined
		return checkKey(key)
	}
	if len(data) > batchValueMax {
		if fail := b.dict.grid.checkValueBytes(len(data)); fail != nil {
			return failf(fail.Status, "key %q: %s", key, fail.Text)
		}
		if limit := b.dict.grid.config.MaxMessage - valueOverhead; uint64(len(data)) > limit { // the node would refuse it after other keys were stored
			return failf(InvalidArgument, "key %q: a value of %d bytes: server.max_message allows %d. Raise it, or store the value in parts",
				key, len(data), limit)
		}
		b.addItem(key, b.encoded, newPayloadValue(field, data))
		return nil
	}
	valueSize := len(data)
	if field != 0 {
		valueSize = 1 + protowire.SizeBytes(len(data))
	}
	out := appendHeader(b.encoded, batchItemsField, 1+protowire.SizeBytes(len(key))+1+protowire.SizeBytes(valueSize))
	out = appendHeader(append(appendHeader(out, 1, len(key)), key...), 2, valueSize)
	if field != 0 {
		out = appendHeader(out, field, len(data))
	}
	b.addItem(key, append(out, data...), nil)
	return nil
}
