// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Hand-written encoders for the most common requests. The generated code is ten times slower.

const stepBytes = 512 // size of the stack buffers in which a typical step is encoded

func appendBytes(b []byte, number protowire.Number, data []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), data)
}

// appendHeader appends the tag and length of a length-delimited field.
func appendHeader(b []byte, number protowire.Number, size int) []byte {
	if number < 16 && size < 128 {
		return append(b, byte(number)<<3|byte(protowire.BytesType), byte(size))
	}
	return protowire.AppendVarint(protowire.AppendTag(b, number, protowire.BytesType), uint64(size))
}

// The length-delimited fields of Value.
const (
	valueDataField protowire.Number = 1
	valueTextField protowire.Number = 2
	valueJSONField protowire.Number = 5
)

// valuePayload returns the field and the bytes of a value. The field is 0 for a number.
func valuePayload(value *pbValue) (protowire.Number, []byte) {
	switch v := value.Value.(type) {
	case *pbValue_Data:
		return valueDataField, v.Data
	case *pbValue_Text:
		return valueTextField, v.Text
	case *pbValue_Json:
		return valueJSONField, v.Json
	}
	return 0, nil
}

// appendNumber appends a varint field, unless its value is 0.
func appendNumber(b []byte, number protowire.Number, value uint64) []byte {
	if value == 0 {
		return b
	}
	return protowire.AppendVarint(protowire.AppendTag(b, number, protowire.VarintType), value)
}

func appendFixed(b []byte, number protowire.Number, value uint64) []byte {
	if value == 0 {
		return b
	}
	return protowire.AppendFixed64(protowire.AppendTag(b, number, protowire.Fixed64Type), value)
}

// sizeOfNumber returns the length of what appendNumber appends for a field number below 16.
func sizeOfNumber(value uint64) int {
	if value == 0 {
		return 0
	}
	return 1 + protowire.SizeVarint(value)
}

// itemKinds lists the kinds of ranges in the order of their fields in Items, which start at 1.
var itemKinds = [...]kind{compare, read, write, add}

// operand returns field 2 of the part's message in Items: a number, or else bytes.
func (p *part) operand() (number uint64, data []byte) {
	switch p.kind {
	case read:
		return p.length(), nil
	case add:
		return p.delta, nil
	}
	return 0, p.data
}

// encodedSize returns the length of the part's message in Items.
func (p *part) encodedSize() int {
	number, data := p.operand()
	return sizeOfNumber(p.address) + sizeOfNumber(number) + sizeOfNumber(uint64(len(data))) + len(data)
}

// appendExecute encodes the field `execute` of a Request, for a transaction without steps.
func appendExecute(b []byte, id transactionId, parts []part, waitMs uint32) []byte {
	var buffer [40]byte
	name, itemBytes := appendTransactionId(buffer[:0], id), 0
	for i := range parts {
		itemBytes += 1 + protowire.SizeBytes(parts[i].encodedSize())
	}
	b = appendHeader(b, 26, 1+protowire.SizeBytes(len(name))+1+protowire.SizeBytes(itemBytes)+sizeOfNumber(uint64(waitMs)))
	b = appendHeader(appendBytes(b, 1, name), 2, itemBytes)
	for index, kind := range itemKinds {
		for i := range parts {
			if p := &parts[i]; p.kind == kind {
				number, data := p.operand()
				b = appendNumber(appendNumber(appendHeader(b, protowire.Number(index+1), p.encodedSize()), 1, p.address), 2, number)
				if len(data) > 0 {
					b = appendBytes(b, 2, data)
				}
			}
		}
	}
	return appendNumber(b, 3, uint64(waitMs))
}

// encodeRequest encodes a Request that has no id and no timeout.
func encodeRequest(request *pbRequest) ([]byte, error) {
	get := request.GetDictGet()
	if get.GetPart() == nil || len(get.Key) == 0 {
		return proto.Marshal(request)
	}
	var buffer [40]byte
	part := appendPart(buffer[:0], get.Part)
	size := 1 + protowire.SizeBytes(len(part)) + 1 + protowire.SizeBytes(len(get.Key))
	b := appendHeader(appendEpoch(make([]byte, 0, size+16), request.RegionEpoch), 64, size)
	return appendBytes(appendBytes(b, 1, part), 2, get.Key), nil
}

// appendSteps encodes the field `execute_steps` of a Request, with one step.
func appendSteps(b []byte, id transactionId, step *pbStep, waitMs uint32) []byte {
	var first, second [stepBytes]byte
	inner := appendStep(first[:0], step)
	items := appendBytes(second[:0], 5, inner)
	var name [40]byte
	execute := appendBytes(first[:0], 1, appendTransactionId(name[:0], id))
	execute = appendNumber(appendBytes(execute, 2, items), 3, uint64(waitMs))
	if b == nil {
		b = make([]byte, 0, len(execute)+8)
	}
	return appendBytes(b, 62, execute)
}

func appendTransactionId(b []byte, id transactionId) []byte {
	b = appendNumber(appendNumber(b, 1, uint64(id.session)), 2, uint64(id.lane))
	return appendNumber(appendFixed(b, 3, id.generation), 4, id.sequence)
}

func appendPart(b []byte, part *pbPart) []byte {
	return appendFixed(appendNumber(appendNumber(b, 1, part.Address), 2, part.Length), 3, part.Id)
}

func appendStep(b []byte, step *pbStep) []byte {
	var buffer [40]byte
	b = appendBytes(b, 1, appendPart(buffer[:0], step.Part))
	if put, is := step.Step.(*pbStep_DictPut); is {
		var inner [stepBytes]byte
		return appendBytes(b, 2, appendPut(inner[:0], put.DictPut))
	}
	rest, _ := proto.Marshal(&pbStep{Step: step.Step}) // can fail only on invalid UTF-8
	return append(b, rest...)
}

func appendPut(b []byte, put *pbDictPut) []byte {
	if len(put.Key) > 0 {
		b = appendBytes(b, 1, put.Key)
	}
	if field, data := valuePayload(put.Value); field == 0 {
		data, _ = proto.Marshal(put.Value)
		b = appendBytes(b, 2, data)
	} else {
		b = appendBytes(appendHeader(b, 2, 1+protowire.SizeBytes(len(data))), field, data)
	}
	return appendPutOptions(b, put)
}

// splitPut is like appendSteps for a put of bytes, text or JSON, but does not copy the value, which belongs between head and tail. head is nil for any other
// step.
func splitPut(b []byte, id transactionId, step *pbStep) (head, value, tail []byte) {
	put, kind := step.GetDictPut(), protowire.Number(2)
	if put == nil {
		put, kind = step.GetDictPutKeepExpiry(), 15
	}
	if put == nil || len(put.Key) == 0 {
		return nil, nil, nil
	}
	field, value := valuePayload(put.Value)
	if field == 0 {
		return nil, nil, nil
	}
	var buffers [3][40]byte
	name, part, options := appendTransactionId(buffers[0][:0], id), appendPart(buffers[1][:0], step.Part), appendPutOptions(buffers[2][:0], put)
	valueSize := sizeOfBytes(len(value))
	putSize := sizeOfBytes(len(put.Key)) + sizeOfBytes(valueSize) + len(options)
	stepSize := sizeOfBytes(len(part)) + protowire.SizeTag(kind) + protowire.SizeBytes(putSize)
	b = appendHeader(b, 62, sizeOfBytes(len(name))+sizeOfBytes(sizeOfBytes(stepSize)))
	b = appendHeader(appendHeader(appendBytes(b, 1, name), 2, sizeOfBytes(stepSize)), 5, stepSize)
	b = appendBytes(appendHeader(appendBytes(b, 1, part), kind, putSize), 1, put.Key)
	b = append(appendHeader(appendHeader(b, 2, valueSize), field, len(value)), options...)
	return b[:len(b)-len(options)], value, b[len(b)-len(options):]
}

// sizeOfBytes returns the length of a length-delimited field with a number below 16.
func sizeOfBytes(length int) int { return 1 + protowire.SizeBytes(length) }

// appendPutOptions encodes the fields of a DictPut that follow its value.
func appendPutOptions(b []byte, put *pbDictPut) []byte {
	b = appendNumber(b, 3, put.ExpireMs)
	switch only := put.Only.(type) {
	case *pbDictPut_IfAbsent:
		b = appendNumber(b, 4, 1)
	case *pbDictPut_IfPresent:
		b = appendNumber(b, 5, 1)
	case *pbDictPut_IfVersion:
		b = appendNumber(b, 6, only.IfVersion)
	}
	return b
}
