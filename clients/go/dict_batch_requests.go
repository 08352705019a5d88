// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Distributes the keys of a batch over the parts of a dictionary, and sends them.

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
	from, to int      // the item's bytes in batch.encoded
	long     *pbValue // a long value, in the caller's memory. Such an item has no encoded bytes
	done     bool
	entry    []byte  // result of GetMany: an encoded DictEntry
	response *[]byte // holds the entries of the request that started with this item
}

func (item *batchItem) responseBuffer() *[]byte {
	if item.response == nil {
		item.response = bufferPool.Get().(*[]byte)
	}
	return item.response
}

var (
	batchPool  = sync.Pool{New: func() any { return new(batch) }}
	bufferPool = sync.Pool{New: func() any { return new([]byte) }}
)

func freeBuffer(buffer *[]byte) {
	if buffer != nil && cap(*buffer) <= batchPooledMax {
		bufferPool.Put(buffer)
	}
}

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
		freeBuffer(b.items[i].response)
		b.items[i] = batchItem{}
	}
	*b = batch{items: b.items[:0], encoded: b.encoded[:0]}
	batchPool.Put(b)
}

// addItem adds the item that `encoded` has in addition to b.encoded.
func (b *batch) addItem(key string, encoded []byte, long *pbValue) {
	b.items = append(b.items, batchItem{key: key, from: len(b.encoded), to: len(encoded), long: long})
	b.encoded = encoded
}

func (b *batch) runWithKeys(ctx context.Context, keys []string) error {
	for _, key := range keys {
		if fail := checkKey(key); fail != nil {
			return fail.of(b.op, nil, nil)
		}
		b.addItem(key, append(appendHeader(b.encoded, batchItemsField, len(key)), key...), nil)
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
func (b *batch) run(ctx context.Context) (err error) {
	if len(b.items) == 0 {
		return nil
	}
	ctx, admitted, err := b.dict.admit(ctx, b.op, len(b.items), func(i int) partSelector { return partSelector{key: b.items[i].key} })
	if isMissing(err) && isReadOp(b.op) {
		return nil
	}
	if err != nil {
		return b.failure(err)
	}
	defer admitted.end(&err)
	ctx = exemptFromWindows(ctx) // for its steps
	retry, attempt := b.dict.grid.newRetrier(b.op), ctx
	defer retry.close()
	for {
		hasMoved, hasProgress, err := b.runRound(attempt)
		if err != nil {
			return b.failure(err)
		}
		if !hasMoved {
			break
		}
		if hasProgress { // Config.Timeout does not limit the size of a batch
			retry.close()
			retry, attempt = b.dict.grid.newRetrier(b.op), ctx
		} else if attempt, err = retry.next(attempt, 0, structureKeptMoving); err != nil {
			return b.failure(err)
		}
	}
	return nil
}

// runRound sends the unfinished items to the parts where they are known to be.
func (b *batch) runRound(ctx context.Context) (hasMoved, hasProgress bool, _ error) {
	parts, err := b.dict.partRegions(ctx, isReadOp(b.op))
	if isMissing(err) && isReadOp(b.op) {
		return false, false, nil
	}
	if err != nil {
		return false, false, err
	}
	shares := b.distribute(parts)
	if len(shares) == 0 {
		return false, false, nil
	}
	concurrently(len(shares), func(i int) { shares[i].err = b.runShare(ctx, shares[i].region, shares[i].items) })
	for _, share := range shares {
		if share.err != nil && share.err != errMoved {
			return false, false, share.err
		}
		hasMoved, hasProgress = hasMoved || share.err != nil, hasProgress || share.items[0].done
	}
	return hasMoved, hasProgress, nil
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
	for unbatched := 0; len(items) > 0; {
		done := 0
		var err error
		if unbatched > 0 {
			done, unbatched, err = 1, unbatched-1, b.runStep(ctx, items[0])
		} else {
			err = n.grid.observed(ctx, b.op, n.number, func(ctx context.Context) (err error) {
				done, unbatched, err = b.send(ctx, n, region.part, items)
				return err
			})
		}
		if errors.Is(err, NotFound) {
			b.dict.invalidate(region)
			return errMoved
		}
		if err != nil {
			b.dict.unshareLayout()
			return withUpgradeAdvice(err)
		}
		for _, item := range items[:done] {
			item.done = true
		}
		items = items[done:]
	}
	return nil
}

// encodeRequest puts the first items into r, as far as they fit and have no long value, and returns their number. The first one always fits.
func (b *batch) encodeRequest(r *request, buffer *[]byte, part *pbPart, items []*batchItem, maxMessage uint64) (count int) {
	size := 0
	for _, item := range items {
		grown := size + item.to - item.from
		if count > 0 && (item.long != nil || count == batchKeysMax || grown > batchRequestMax || uint64(grown) > maxMessage) {
			break
		}
		count, size = count+1, grown
	}
	var first, second [64]byte
	fields := appendNumber(appendBytes(second[:0], 1, appendPart(first[:0], part)), 3, b.expireMs)
	out := append(appendHeader((*buffer)[:0], b.field, len(fields)+size), fields...)
	for _, item := range items[:count] {
		out = append(out, b.encoded[item.from:item.to]...)
	}
	r.data, *buffer = out, out
	return count
}

// accepts reports whether a response can be that to a request with `count` items.
func (b *batch) accepts(response *pbResponse, count int) bool {
	if b.batchKind == getManyKind {
		return response.GetDictGetMany() != nil
	}
	result := b.resultOf(response)
	return result != nil && result.Done <= uint32(count) && (result.Done > 0 || result.NeedsStep)
}

func (b *batch) resultOf(response *pbResponse) *pbDictBatchResult {
	if b.batchKind == removeManyKind {
		return response.GetDictRemoveMany()
	}
	return response.GetDictPutMany()
}

// send sends one request with the first items, and repeats it as long as that is safe. It returns how many items the node has processed, and how
// many of the following ones each need a step.
func (b *batch) send(ctx context.Context, n *node, part *pbPart, items []*batchItem) (done, unbatched int, err error) {
	buffer := bufferPool.Get().(*[]byte)
	defer freeBuffer(buffer)
	for pauses := 0; ; {
		c, fail := n.connect(ctx)
		if fail != nil {
			return 0, 0, fail.within(ctx).of(b.op, nil, nil)
		}
		if count := countTransactionItems(items, c.maxMessage); count > 0 {
			return b.runTransaction(ctx, n, part, items[:count])
		}
		r := &request{once: b.changes, step: true, done: make(chan struct{}, 1)}
		count := b.encodeRequest(r, buffer, part, items, c.maxMessage)
		r.accept = func(response *pbResponse) bool { return b.accepts(response, count) }
		r.deadline, _ = ctx.Deadline()
		if b.batchKind == getManyKind {
			r.entries = items[0].responseBuffer()
		}
		c.exchange(ctx, r)
		if b.changes && r.outcome == Maybe {
			b.changed.Store(true)
		}
		if r.outcome == Done {
			return b.receive(n, r, items[:count])
		}
		again := r.again && (r.outcome == NotDone || !b.changes || n.grid.config.RetryWrites)
		if again && r.refused {
			pauses++
			pause(ctx, pauses, backoffFirst, backoffLast)
		}
		if !again || ctx.Err() != nil {
			return 0, 0, r.fail.within(ctx).of(b.op, nil, nil)
		}
	}
}

// receive records the result of a request for these items.
func (b *batch) receive(n *node, r *request, items []*batchItem) (done, unbatched int, err error) {
	if b.changes {
		result := b.resultOf(r.response)
		if b.found.Add(int64(result.Found)); result.Done > 0 {
			b.changed.Store(true)
		}
		return int(result.Done), int(protowire.EncodeBool(result.NeedsStep)), nil
	}
	_, result := encodedEntries(*r.entries)
	if r.response != nil { // the response had an unusual layout, and went through the generated decoder
		result, _ = proto.Marshal(r.response.GetDictGetMany())
	}
	if done = splitEntries(result, items); done == 0 {
		return 0, 0, n.failf(Internal, nil, "invalid response: its entries do not match the keys").of(b.op, nil, nil)
	}
	return done, 0, nil
}
