// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"reflect"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

const (
	dictKeyMax     = 1024    // bytes of a key
	batchKeysMax   = 1024    // keys in one request
	batchValueMax  = 4000    // bytes of a value in a request; longer ones are sent as steps
	batchPooledMax = 1 << 20 // larger buffers are not reused
)

// GetMany reads any number of keys, usually with one round trip to each node. `into` points to a map with string keys, which is replaced by a new one that has
// the keys that exist. Values are decoded as by Get. Each key is read atomically, but the keys are not read at the same instant.
//
//	var carts map[string]Cart
//	err := sessions.GetMany(ctx, []string{"ana", "bo"}, &carts)
func (d *Dict) GetMany(ctx context.Context, keys []string, into any) error {
	pointer := reflect.ValueOf(into)
	if pointer.Kind() != reflect.Pointer || !isStringMap(pointer.Elem()) {
		return failf(InvalidArgument, "GetMany needs a pointer to a map with string keys, not a %T", into).of(getManyKind.op, nil, nil)
	}
	b := newBatch(d, getManyKind)
	defer b.free()
	if err := b.runWithKeys(ctx, keys); err != nil {
		return err
	}
	if fillCommonMap(into, b.items) {
		return nil
	}
	return decodeMap(pointer.Elem(), b.items)
}

// PutMany stores the entries of a map with string keys, usually with one round trip to each node. Option: Expire. If a key or value is invalid, nothing is
// stored. The call is not atomic: after another error, some entries may have been stored. Like Grid.Write, it fails if a response is lost, unless
// Config.RetryWrites is set.
//
//	err := sessions.PutMany(ctx, map[string]Cart{"ana": full, "bo": empty})
func (d *Dict) PutMany(ctx context.Context, entries any, options ...DictOption) error {
	b := newBatch(d, putManyKind)
	defer b.free()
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
	err = b.runWithKeys(ctx, keys)
	return int(b.found.Load()), err
}

// ---- encoding and decoding ----

func isStringMap(v reflect.Value) bool {
	return v.Kind() == reflect.Map && v.Type().Key().Kind() == reflect.String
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
			return string(v.GetText()), is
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
	m := make(map[string]T, len(items))
	for i := range items {
		if entry := items[i].entry; entry.Version != 0 {
			value, fits := convert(entry.Value)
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
	m := reflect.MakeMapWithSize(variable.Type(), len(items))
	key, value := reflect.New(m.Type().Key()).Elem(), reflect.New(m.Type().Elem()).Elem()
	into, zero := value.Addr().Interface(), reflect.Zero(value.Type())
	for i := range items {
		if items[i].entry.Version == 0 {
			continue
		}
		value.Set(zero)
		if err := decodeValue(getManyKind.op, items[i].key, items[i].entry.Value, into); err != nil {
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
			if fail = addEntry(b, key, valueDataField, data); fail != nil {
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
	if !utf8.ValidString(text) {
		return b.addValue(key, text) // for the error message
	}
	return addEntry(b, key, valueTextField, text)
}

func (b *batch) addValue(key string, value any) *Error {
	encoded, fail := encodeValue(value)
	if fail != nil {
		return failf(fail.Status, "key %q: %s", key, fail.Text)
	}
	if field, data := valuePayload(encoded); field != 0 {
		return addEntry(b, key, field, data)
	}
	number, _ := proto.Marshal(encoded) // cannot fail for a number
	return addEntry(b, key, 0, number)
}

// addEntry encodes a DictItem whose Value has `data` in the given field. If the field is 0, data is the encoded Value.
func addEntry[T string | []byte](b *batch, key string, field protowire.Number, data T) *Error {
	fail := checkKey(key)
	if fail == nil {
		fail = b.dict.grid.checkValueBytes(len(data))
	}
	if fail != nil {
		return fail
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
	b.addItem(key, append(out, data...), len(data) > batchValueMax)
	return nil
}

// ---- requests ----

const batchItemsField = 2 // the repeated field of DictGetMany, DictPutMany and DictRemoveMany

// A batchKind describes one of the three batch requests.
type batchKind struct {
	op      string
	field   protowire.Number // in Request
	changes bool
}

var (
	getManyKind    = batchKind{"dict_get_many", 69, false}
	putManyKind    = batchKind{"dict_put_many", 70, true}
	removeManyKind = batchKind{"dict_remove_many", 71, true}
)

// A batch is one call of GetMany, PutMany or DeleteMany. Its items are encoded first, and then distributed over the parts of the dictionary.
type batch struct {
	batchKind
	dict     *Dict
	expireMs uint64
	items    []batchItem
	encoded  []byte
	found    atomic.Int64 // keys that existed before they were changed
	changed  atomic.Bool
}

type batchItem struct {
	key      string
	from, to int  // the item's bytes in batch.encoded
	long     bool // the value is too long for a batch request
	done     bool
	entry    *pbDictEntry // result of GetMany
}

var (
	batchPool   = sync.Pool{New: func() any { return new(batch) }}
	requestPool = sync.Pool{New: func() any { return new([]byte) }}
)

func newBatch(d *Dict, kind batchKind) *batch {
	b := batchPool.Get().(*batch)
	b.dict, b.batchKind = d, kind
	return b
}

func (b *batch) free() {
	if cap(b.encoded) > batchPooledMax || cap(b.items) > 4*batchKeysMax {
		return
	}
	for i := range b.items {
		b.items[i] = batchItem{}
	}
	*b = batch{items: b.items[:0], encoded: b.encoded[:0]}
	batchPool.Put(b)
}

// addItem adds the item that `encoded` has in addition to b.encoded.
func (b *batch) addItem(key string, encoded []byte, long bool) {
	b.items = append(b.items, batchItem{key: key, from: len(b.encoded), to: len(encoded), long: long})
	b.encoded = encoded
}

func (b *batch) runWithKeys(ctx context.Context, keys []string) error {
	for _, key := range keys {
		if fail := checkKey(key); fail != nil {
			return fail.of(b.op, nil, nil)
		}
		b.addItem(key, append(appendHeader(b.encoded, batchItemsField, len(key)), key...), false)
	}
	return b.run(ctx)
}

// A batchShare holds the items of one part, in their order.
type batchShare struct {
	region *partRegion
	items  []*batchItem
	err    error
}

// run processes all items, with the parts in parallel. It redistributes the remaining items whenever a part has moved or split.
func (b *batch) run(ctx context.Context) error {
	for pending := len(b.items) > 0; pending; {
		parts, err := b.dict.partRegions(ctx)
		if err != nil {
			return b.failure(err)
		}
		shares := b.distribute(parts)
		concurrently(len(shares), func(i int) { shares[i].err = b.runShare(ctx, shares[i].region, shares[i].items) })
		pending = false
		for _, share := range shares {
			if share.err == errMoved {
				pending = true
			} else if share.err != nil {
				return b.failure(share.err)
			}
		}
	}
	return nil
}

// distribute groups the unfinished items by part.
func (b *batch) distribute(parts []*partRegion) (shares []batchShare) {
	for i := range b.items {
		item := &b.items[i]
		if item.done {
			continue
		}
		region, at := partSelector{key: item.key}.find(parts), 0
		for at < len(shares) && shares[at].region != region {
			at++
		}
		if at == len(shares) {
			shares = append(shares, batchShare{region: region, items: make([]*batchItem, 0, len(b.items)/len(parts))})
		}
		shares[at].items = append(shares[at].items, item)
	}
	return shares
}

// failure returns the error of the whole call, which has changed something if any of its requests has.
func (b *batch) failure(err error) error {
	var fail *Error
	if !errors.As(err, &fail) || !b.changed.Load() {
		return err
	}
	whole := *fail
	whole.changed, whole.Text = true, fail.Text+"; some keys may have been changed"
	return &whole
}

// runShare processes the items of one part. It returns errMoved if the remaining ones have to be distributed again.
func (b *batch) runShare(ctx context.Context, region *partRegion, items []*batchItem) error {
	n := b.dict.grid.nodeAt(region.part.Address)
	for needsStep := false; len(items) > 0; {
		var done int
		var err error
		if needsStep || items[0].long {
			done, needsStep, err = 1, false, b.runStep(ctx, items[0])
		} else {
			err = n.grid.observed(ctx, b.op, n.number, func(ctx context.Context) (err error) {
				done, needsStep, err = b.send(ctx, n, region.part, items)
				return err
			})
		}
		if errors.Is(err, NotFound) {
			b.dict.invalidate(region)
			return errMoved
		}
		if err != nil {
			return withUpgradeAdvice(err)
		}
		for _, item := range items[:done] {
			item.done = true
		}
		items = items[done:]
	}
	return nil
}

// runStep puts or removes one key with a step, which also grows the part if it is full.
func (b *batch) runStep(ctx context.Context, item *batchItem) error {
	step := &pbStep{Step: &pbStep_DictRemove{DictRemove: &pbDictRemove{Key: []byte(item.key)}}}
	if b.batchKind == putManyKind {
		one := new(pbDictPutMany)
		if err := proto.Unmarshal(b.encoded[item.from:item.to], one); err != nil {
			return failf(Internal, "the entry %q was encoded wrongly: %v", item.key, err).of(b.op, nil, nil)
		}
		step.Step = &pbStep_DictPut{DictPut: &pbDictPut{Key: one.Items[0].Key, Value: one.Items[0].Value, ExpireMs: b.expireMs}}
	}
	result, err := b.dict.step(ctx, b.op, item.key, step)
	if err == nil {
		b.changed.Store(true)
	}
	if result.GetFound() {
		b.found.Add(1)
	}
	return err
}

// appendRequest encodes as many of the items as fit into one request, at least one, and returns their number.
func (b *batch) appendRequest(out []byte, part *pbPart, items []*batchItem, maxMessage uint64) (_ []byte, count int) {
	size := 0
	for _, item := range items {
		if count > 0 && (count == batchKeysMax || item.long || uint64(size+item.to-item.from) > maxMessage) {
			break
		}
		count, size = count+1, size+item.to-item.from
	}
	var first, second [64]byte
	fields := appendNumber(appendBytes(second[:0], 1, appendPart(first[:0], part)), 3, b.expireMs)
	out = append(appendHeader(out, b.field, len(fields)+size), fields...)
	for _, item := range items[:count] {
		out = append(out, b.encoded[item.from:item.to]...)
	}
	return out, count
}

// progress returns how many items a response covers, and whether the next one needs a step. A response of the wrong kind yields 0 and false.
func (b *batch) progress(response *pbResponse) (done, found int, needsStep bool) {
	result := response.GetDictPutMany()
	switch b.batchKind {
	case getManyKind:
		return len(response.GetDictGetMany().GetEntries()), 0, false
	case removeManyKind:
		result = response.GetDictRemoveMany()
	}
	return int(result.GetDone()), int(result.GetFound()), result.GetNeedsStep()
}

// send sends one request with the first items, and repeats it as long as that is safe. It returns how many items the node has processed.
func (b *batch) send(ctx context.Context, n *node, part *pbPart, items []*batchItem) (done int, needsStep bool, err error) {
	buffer := requestPool.Get().(*[]byte)
	defer requestPool.Put(buffer)
	for pauses := 0; ; {
		c, fail := n.connect(ctx)
		if fail != nil {
			return 0, false, fail.within(ctx).of(b.op, nil, nil)
		}
		op, count := b.appendRequest((*buffer)[:0], part, items, c.maxMessage)
		if cap(op) <= batchPooledMax {
			*buffer = op
		}
		r := &request{op: op, once: b.changes, step: true, done: make(chan struct{}, 1), accept: func(response *pbResponse) bool {
			done, _, needsStep := b.progress(response)
			return done >= 0 && done <= count && (done > 0 || needsStep)
		}}
		r.deadline, _ = ctx.Deadline()
		c.begin(r)
		c.wait(ctx, r)
		done, found, needsStep := b.progress(r.response)
		if b.changes && (done > 0 || r.outcome == Maybe) {
			b.changed.Store(true)
		}
		if r.outcome == Done {
			b.found.Add(int64(found))
			for i, entry := range r.response.GetDictGetMany().GetEntries() {
				items[i].entry = entry
			}
			return done, needsStep, nil
		}
		again := r.again && (r.outcome == NotDone || !b.changes || n.grid.config.RetryWrites)
		if again && r.refused {
			pauses++
			pause(ctx, pauses, backoffFirst, backoffLast)
		}
		if !again || ctx.Err() != nil {
			return 0, false, r.fail.within(ctx).of(b.op, nil, nil)
		}
	}
}
