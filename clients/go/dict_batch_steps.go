// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Changes the keys of a batch with steps. That is needed to grow a part, and for long values: programs rely on these being stored exactly once.

const (
	transactionStepsMax = 100
	batchTransactionMax = 512 << 10 // bytes. A transaction needs space for both the old and the new values
)

// newPayloadValue is the inverse of valuePayload.
func newPayloadValue(field protowire.Number, data []byte) *pbValue {
	switch field {
	case valueTextField:
		return &pbValue{Value: &pbValue_Text{Text: data}}
	case valueJSONField:
		return &pbValue{Value: &pbValue_Json{Json: data}}
	}
	return &pbValue{Value: &pbValue_Data{Data: data}}
}

func (b *batch) newStep(item *batchItem) (*pbStep, error) {
	if b.batchKind == removeManyKind {
		return &pbStep{Step: &pbStep_DictRemove{DictRemove: &pbDictRemove{Key: bytesOf(item.key)}}}, nil
	}
	value := item.long
	if value == nil {
		one := new(pbDictPutMany)
		if err := proto.Unmarshal(b.encoded[item.from:item.to], one); err != nil {
			return nil, failf(Internal, "the entry %q was encoded wrongly: %v", item.key, err).of(b.op, nil, nil)
		}
		value = one.Items[0].Value
	}
	return &pbStep{Step: &pbStep_DictPut{DictPut: &pbDictPut{Key: bytesOf(item.key), Value: value, ExpireMs: b.expireMs}}}, nil
}

// runStep puts or removes one key, and grows the part if it is full.
func (b *batch) runStep(ctx context.Context, item *batchItem) error {
	step, err := b.newStep(item)
	if err != nil {
		return err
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

// countTransactionItems returns how many of the first items fit into a transaction, or 0 if none of those has a long value.
func countTransactionItems(items []*batchItem, maxMessage uint64) int {
	count, size, hasLong := 0, 0, false
	for ; count < len(items) && count < transactionStepsMax; count++ {
		item := items[count]
		if size += item.to - item.from; item.long != nil {
			size += len(item.key) + valueBytes(item.long)
		}
		if count > 0 && (size > batchTransactionMax || uint64(size) > maxMessage/2) {
			break
		}
		hasLong = hasLong || item.long != nil
	}
	if !hasLong {
		return 0
	}
	return count
}

// runTransaction puts all items and counts them as done. If the part is full, it puts none and counts them as unbatched, so that each gets a step.
func (b *batch) runTransaction(ctx context.Context, n *node, part *pbPart, items []*batchItem) (done, unbatched int, err error) {
	steps := make([]numberedStep, len(items))
	for i, item := range items {
		if steps[i].step, err = b.newStep(item); err != nil {
			return 0, 0, err
		}
		steps[i].step.Part = part
	}
	err = n.grid.attemptOnPart(ctx, b.op, &transaction{shares: []share{{node: n, steps: steps}}}, part)
	if errors.Is(err, refusalError(pbRefusal_REFUSAL_FULL)) {
		return 0, len(items), nil
	}
	if err != nil {
		return 0, 0, err
	}
	b.changed.Store(true)
	return len(items), 0, nil
}
