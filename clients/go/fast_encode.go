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

// An openMessage is a nested message whose length is not known yet. The bytes [lengthAt, start) are reserved for that.
type openMessage struct{ lengthAt, start int }

// beginMessage starts a nested message. If its size is far from the estimate, end has to move it.
func beginMessage(b []byte, number protowire.Number, estimate int) ([]byte, openMessage) {
	lengthAt := len(b) + protowire.SizeTag(number)
	b = appendHeader(b, number, estimate)
	return b, openMessage{lengthAt, len(b)}
}

// end completes the message, which reaches to the end of b.
func (m openMessage) end(b []byte) []byte {
	var buffer [10]byte
	size := len(b) - m.start
	length := protowire.AppendVarint(buffer[:0], uint64(size))
	if start := m.lengthAt + len(length); start != m.start {
		b = append(b, length...) // makes space
		b = b[:start+copy(b[start:], b[m.start:m.start+size])]
	}
	copy(b[m.lengthAt:], length)
	return b
}

// appendVote encodes the field of a Request that executes a share or, if there are participants, prepares it.
func appendVote(b []byte, id transactionId, s *share, participants []voter, waitMs uint32) []byte {
	fields, estimate := [2]protowire.Number{26, 27}, 0 // execute and prepare
	for i := range s.parts {
		estimate += sizeOfBytes(s.parts[i].encodedSize())
	}
	for i := range s.steps {
		fields = [2]protowire.Number{62, 68} // execute_steps and prepare_steps
		estimate += valueBytes(valueOfStep(s.steps[i].step))
	}
	if len(participants) > 0 {
		fields[0] = fields[1]
	}
	var name [40]byte
	b, vote := beginMessage(b, fields[0], estimate)
	b, items := beginMessage(appendBytes(b, 1, appendTransactionId(name[:0], id)), 2, estimate)
	b = appendRanges(b, s.parts)
	for i := range s.steps {
		b = appendStepField(b, s.steps[i].step)
	}
	b = items.end(b)
	for i := range participants {
		node, there := uint64(participants[i].node.number), appendTransactionId(name[:0], participants[i].id)
		b = appendBytes(appendNumber(appendHeader(b, 3, sizeOfNumber(node)+sizeOfBytes(len(there))), 1, node), 2, there)
	}
	return vote.end(appendNumber(b, 3, uint64(waitMs)))
}

// appendStepField encodes an element of Items.steps.
func appendStepField(b []byte, step *pbStep) []byte {
	length := valueBytes(valueOfStep(step))
	b, message := beginMessage(b, 5, length)
	if length < stepBytes {
		return message.end(appendStep(b, step))
	}
	b, _ = proto.MarshalOptions{}.MarshalAppend(b, step) // copies the value only once, and can fail only on invalid UTF-8
	return message.end(b)
}

// encodeDecide encodes the field `decide` of a Request.
func encodeDecide(id transactionId, commit, wantAnswer bool) []byte {
	var name [40]byte
	b, message := beginMessage(make([]byte, 0, 48), 28, 0)
	b = appendBytes(b, 1, appendTransactionId(name[:0], id))
	return message.end(appendNumber(appendNumber(b, 2, protowire.EncodeBool(commit)), 3, protowire.EncodeBool(wantAnswer)))
}

// appendRanges encodes the fields of Items other than steps.
func appendRanges(b []byte, parts []part) []byte {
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
	return b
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
	add := step.GetDictAdd()
	if delta, is := add.GetDelta().(*pbDictAdd_Integer); is && len(add.Key) > 0 {
		b, message := beginMessage(b, 4, len(add.Key))
		b = protowire.AppendTag(appendBytes(b, 1, add.Key), 2, protowire.VarintType)
		return message.end(appendNumber(protowire.AppendVarint(b, protowire.EncodeZigZag(delta.Integer)), 4, add.ExpireMs))
	}
	switch s := step.Step.(type) {
	case *pbStep_JobPut:
		if field, data := valuePayload(s.JobPut.Value); field != 0 {
			b = appendHeader(b, 8, sizeOfBytes(sizeOfBytes(len(data)))+sizeOfNumber(s.JobPut.DelayMs))
			return appendNumber(appendBytes(appendHeader(b, 1, sizeOfBytes(len(data))), field, data), 2, s.JobPut.DelayMs)
		}
	case *pbStep_JobTake:
		take := appendNumber(buffer[:0], 2, uint64(s.JobTake.LeaseMs))
		if s.JobTake.ToleratesDrop {
			take = appendNumber(take, 3, 1)
		}
		return appendBytes(b, 9, take)
	case *pbStep_JobDone:
		return appendBytes(b, 11, appendNumber(appendNumber(buffer[:0], 1, s.JobDone.Number), 2, s.JobDone.Token))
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
