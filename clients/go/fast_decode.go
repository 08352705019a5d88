// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"encoding/binary"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Hand-written decoders for the most common responses. The generated code is several times slower and allocates more.

// A stepResponse holds all messages of the response to a transaction with steps, up to the first result, so that they need only one allocation.
type stepResponse struct {
	response pbResponse
	has      pbResponse_Transaction
	result   pbTransactionResult
	steps    [2]*pbStepResult
	step     pbStepResult
}

// An integerSum holds the Value that an addition returns.
type integerSum struct {
	value   pbValue
	integer pbValue_Integer
}

// A takenJob holds the messages of the job that a take returns.
type takenJob struct {
	jobs  [1]*pbJob
	job   pbJob
	value pbValue
}

// An answerResponse holds all messages of the response to a transaction that has no step results, and its answer if that is short.
type answerResponse struct {
	response pbResponse
	has      pbResponse_Transaction
	result   pbTransactionResult
	short    [4 * wordBytes]byte
}

// written is the result of every successful Write. It is never modified.
var written = &pbResponse_Write{Write: &pbWriteResult{}}

// An entryResponse holds all messages of a DictGet response that contains a value, so that they need only one allocation.
type entryResponse struct {
	response pbResponse
	has      pbResponse_DictGet
	result   pbDictGetResult
	entry    pbDictEntry
	value    pbValue
}

// A fieldReader iterates over the fields of an encoded protobuf message.
type fieldReader struct {
	rest []byte
	last protowire.Number // number of the last field consumed
}

// next consumes a varint or length-delimited field. It returns field 0 at the end of the message, and for input that is left to the generated decoder, such as
// fields that are out of order.
func (f *fieldReader) next() (field protowire.Number, number uint64, data []byte) {
	tag, n := binary.Uvarint(f.rest)
	field = protowire.Number(tag >> 3)
	if n <= 0 || tag>>3 > uint64(protowire.MaxValidNumber) || field <= f.last {
		return 0, 0, nil
	}
	number, m := binary.Uvarint(f.rest[n:])
	if m <= 0 {
		return 0, 0, nil
	}
	after := f.rest[n+m:]
	switch protowire.Type(tag & 7) {
	case protowire.VarintType:
	case protowire.BytesType:
		if number > uint64(len(after)) {
			return 0, 0, nil
		}
		data, after = after[:number:number], after[number:]
	default:
		return 0, 0, nil
	}
	f.rest, f.last = after, field
	return field, number, data
}

// lastMessage consumes the next field, and reports whether it is the expected submessage and the last field.
func (f *fieldReader) lastMessage(expected protowire.Number) (fieldReader, bool) {
	field, _, data := f.next()
	return fieldReader{rest: data}, field == expected && data != nil && len(f.rest) == 0
}

// varint consumes and returns the next field if it is the expected varint field. Otherwise it returns 0.
func (f *fieldReader) varint(expected protowire.Number) uint64 {
	before := *f
	field, number, data := f.next()
	if field != expected || data != nil {
		*f = before
		return 0
	}
	return number
}

// fastDecodeResponse decodes a response, or returns nil if the generated decoder must handle it.
func fastDecodeResponse(body []byte) *pbResponse {
	f := fieldReader{rest: body}
	id, status := f.varint(1), f.varint(2)
	if id == 0 || status != uint64(pbStatus_STATUS_OK) {
		return nil
	}
	switch field, _, data := f.next(); {
	case len(f.rest) > 0 || data == nil:
	case field == 10 && len(data) == 0:
		return &pbResponse{Id: id, Status: pbStatus_STATUS_OK, Result: written}
	case field == 26:
		return fastDecodeOutcome(id, fieldReader{rest: data})
	case field == 64:
		return fastDecodeEntry(id, fieldReader{rest: data})
	}
	return nil
}

func fastDecodeOutcome(id uint64, f fieldReader) *pbResponse {
	outcome, reason := pbTransactionResult_Outcome(f.varint(1)), pbTransactionResult_Reason(f.varint(2))
	switch field, _, data := f.next(); {
	case outcome == 0:
	case len(f.rest) == 0 && (field == 0 || field == 5 && data != nil):
		a := new(answerResponse)
		a.result.Outcome, a.result.Reason, a.result.Answer = outcome, reason, append(a.short[:0], data...)
		a.has.Transaction = &a.result
		a.response.Id, a.response.Status, a.response.Result = id, pbStatus_STATUS_OK, &a.has
		return &a.response
	case field == 7:
		a := new(stepResponse)
		a.result.Outcome, a.result.Reason, a.result.Steps = outcome, reason, a.steps[:0]
		a.has.Transaction = &a.result
		a.response.Id, a.response.Status, a.response.Result = id, pbStatus_STATUS_OK, &a.has
		for step := &a.step; field == 7 && data != nil && fastDecodeStep(step, fieldReader{rest: data}); step = new(pbStepResult) {
			if a.result.Steps = append(a.result.Steps, step); len(f.rest) == 0 {
				return &a.response
			}
			f.last = 0 // the field is repeated
			field, _, data = f.next()
		}
	}
	return nil
}

func fastDecodeStep(step *pbStepResult, f fieldReader) bool {
	step.Found, step.Version, step.Number = f.varint(1) != 0, f.varint(2), f.varint(6)
	if len(f.rest) == 0 {
		return true
	}
	rest := f
	if job, isJob := rest.lastMessage(7); isJob {
		return fastDecodeJob(step, job)
	}
	value, isSum := f.lastMessage(4)
	field, number, data := value.next()
	if !isSum || field != 3 || data != nil || len(value.rest) > 0 {
		return false
	}
	sum := &integerSum{integer: pbValue_Integer{Integer: protowire.DecodeZigZag(number)}}
	sum.value.Value, step.Sum = &sum.integer, &sum.value
	return true
}

func fastDecodeJob(step *pbStepResult, f fieldReader) bool {
	a := new(takenJob)
	a.job.Number, a.job.Token, a.job.Attempts = f.varint(1), f.varint(2), uint32(f.varint(3))
	field, _, value := f.next()
	a.job.Phase, a.job.DueMs = pbJobPhase(f.varint(5)), f.varint(6)
	a.job.Value, a.jobs[0], step.Jobs = &a.value, &a.job, a.jobs[:]
	return field == 4 && len(f.rest) == 0 && fastDecodeValue(&a.value, fieldReader{rest: value})
}

// fastDecodeValue decodes bytes, text or JSON. It returns false for other values.
func fastDecodeValue(value *pbValue, f fieldReader) bool {
	field, _, data := f.next()
	if data == nil || len(f.rest) > 0 {
		return false
	}
	switch field {
	case valueDataField:
		value.Value = &pbValue_Data{Data: clone(data)}
	case valueTextField:
		value.Value = &pbValue_Text{Text: clone(data)}
	case valueJSONField:
		value.Value = &pbValue_Json{Json: clone(data)}
	}
	return value.Value != nil
}

func fastDecodeEntry(id uint64, f fieldReader) *pbResponse {
	entry, ok := f.lastMessage(1)
	if !ok {
		return nil
	}
	field, _, value := entry.next()
	if field != 2 || value == nil {
		return nil
	}
	a := new(entryResponse)
	a.entry.Version, a.entry.LeftMs = entry.varint(3), entry.varint(4)
	if len(entry.rest) > 0 || !fastDecodeValue(&a.value, fieldReader{rest: value}) {
		return nil
	}
	a.entry.Value, a.result.Entry, a.has.DictGet = &a.value, &a.entry, &a.result
	a.response.Id, a.response.Status, a.response.Result = id, pbStatus_STATUS_OK, &a.has
	return &a.response
}

// clone copies data. For this form, the compiler does not zero the new memory first.
func clone(data []byte) []byte {
	copied := make([]byte, len(data))
	copy(copied, data)
	return copied
}

// encodedEntries returns the id and the DictGetManyResult of a successful response, or nil for any other response.
func encodedEntries(body []byte) (id uint64, result []byte) {
	f := fieldReader{rest: body}
	id, status := f.varint(1), f.varint(2)
	if message, is := f.lastMessage(getManyKind.field); is && status == uint64(pbStatus_STATUS_OK) {
		return id, message.rest
	}
	return 0, nil
}

// splitEntries stores each encoded DictEntry of a DictGetManyResult in an item, and returns their number, or 0 if the message is malformed.
func splitEntries(result []byte, items []*batchItem) (count int) {
	for len(result) > 0 {
		field, kind, n := protowire.ConsumeTag(result)
		if n < 0 {
			return 0
		}
		size := protowire.ConsumeFieldValue(field, kind, result[n:])
		isEntry := field == 1 && kind == protowire.BytesType
		if size < 0 || (isEntry && count == len(items)) {
			return 0
		}
		if isEntry {
			items[count].entry, _ = protowire.ConsumeBytes(result[n:])
			count++
		}
		result = result[n+size:]
	}
	return count
}

// An entryDecoder decodes one DictEntry after another into the same messages.
type entryDecoder struct {
	value pbValue
	data  pbValue_Data
	text  pbValue_Text
}

// decode returns the value of an entry, or nil if the key is missing. The value is valid until the next call, but its bytes are a copy.
func (d *entryDecoder) decode(entry []byte) (*pbValue, error) {
	if len(entry) == 0 {
		return nil, nil
	}
	f := fieldReader{rest: entry}
	field, _, value := f.next()
	version := f.varint(3)
	if f.varint(4); field == 2 && version != 0 && len(f.rest) == 0 {
		f = fieldReader{rest: value}
		switch field, _, data := f.next(); {
		case data == nil || len(f.rest) > 0:
		case field == valueDataField:
			d.value.Value, d.data.Data = &d.data, clone(data)
			return &d.value, nil
		case field == valueTextField:
			d.value.Value, d.text.Text = &d.text, clone(data)
			return &d.value, nil
		}
	}
	decoded := new(pbDictEntry)
	if err := proto.Unmarshal(entry, decoded); err != nil || decoded.Version == 0 {
		return nil, err
	}
	if decoded.Value == nil { // a limiter's entry
		return new(pbValue), nil
	}
	return decoded.Value, nil
}
