// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"
)

const (
	jobBatchBytes = 128 << 10 // fits into the max_message of any node that has queues
	valueOverhead = 4096      // what a node needs of max_message besides the value
)

// PutMany adds a job for each element of a slice, in order, and returns their numbers. One round trip adds up to 100 jobs. All values are validated first,
// but the call is not atomic: with an error, it returns the numbers of the jobs that are known to have been added.
//
//	numbers, err := pages.PutMany(ctx, []string{"/about", "/news"})
func (q *Queue) PutMany(ctx context.Context, values any) (numbers []uint64, err error) {
	return q.PutManyAfter(ctx, 0, values)
}

// PutManyAfter is like PutMany, for jobs that become available after delay.
func (q *Queue) PutManyAfter(ctx context.Context, delay time.Duration, values any) (numbers []uint64, err error) {
	encoded, fail := q.encodeValues(values)
	if fail = firstError(fail, checkDelay(delay)); fail != nil {
		return nil, fail.of("job_put", nil, nil)
	}
	record := func(result *pbStepResult) { numbers = append(numbers, result.Number) }
	for len(encoded) > 0 && err == nil {
		items := make([]Item, countJobBatch(encoded))
		for i := range items {
			put := &pbStep{Step: &pbStep_JobPut{JobPut: &pbJobPut{Value: encoded[i], DelayMs: delayMs(delay)}}}
			items[i] = (&stepItem{target: &q.structure, step: put, text: q.name, onResult: record}).item()
		}
		encoded, err = encoded[len(items):], q.grid.transact(ctx, "job_put", items)
	}
	if len(numbers) > 0 && errors.As(err, &fail) {
		whole := *fail
		whole.changed, whole.Text = true, fmt.Sprintf("%s; the first %d jobs were added", fail.Text, len(numbers))
		err = &whole
	}
	return numbers, err
}

func (q *Queue) encodeValues(values any) ([]*pbValue, *Error) {
	slice := reflect.ValueOf(values)
	if slice.Kind() != reflect.Slice || isByteSlice(slice) {
		return nil, failf(InvalidArgument, "PutMany needs a slice with one value for each job, not a %T", values)
	}
	encoded, limit := make([]*pbValue, slice.Len()), q.grid.config.MaxMessage-valueOverhead
	for i := range encoded {
		value, fail := q.grid.encodeValue(slice.Index(i).Interface())
		if bytes := valueBytes(value); uint64(bytes) > limit {
			fail = failf(InvalidArgument, "a value of %d bytes: server.max_message allows %d. Raise it, or store the value in parts", bytes, limit)
		}
		if fail != nil {
			return nil, failf(fail.Status, "item %d: %s", i, fail.Text)
		}
		encoded[i] = value
	}
	return encoded, nil
}

// countJobBatch returns how many of the values go into one transaction.
func countJobBatch(values []*pbValue) int {
	count, total := 1, valueBytes(values[0])
	for ; count < len(values) && count < transactionStepsMax; count++ {
		if total += valueBytes(values[count]); total > jobBatchBytes {
			break
		}
	}
	return count
}

// Clear removes all jobs, including taken and failed ones. It is not atomic, so jobs that are put meanwhile may stay.
func (q *Queue) Clear(ctx context.Context) error {
	for cursor := uint64(0); ; {
		result, err := q.step(ctx, "job_clear", partSelector{}, &pbStep{Step: &pbStep_JobClear{JobClear: &pbJobClear{Cursor: cursor}}}, nil)
		if fail, is := err.(*Error); is && fail.Status != PermissionDenied {
			whole := *fail
			whole.changed = true // even a step that fails may have removed jobs
			return &whole
		}
		if cursor = result.GetNumber(); cursor == 0 {
			return err
		}
	}
}
