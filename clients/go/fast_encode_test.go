// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"context"
	"errors"
	"math/rand"
	"testing"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"
)

// The fast encoder produces the same messages as the generated code.
func TestFastEncoderMatchesGeneratedCode(t *testing.T) {
	part := &pbPart{Address: 1 << 40, Length: 1 << 20, Id: 5}
	var steps []*pbStep
	for _, value := range []*pbValue{{Value: &pbValue_Data{}}, {Value: &pbValue_Data{Data: make([]byte, 3000)}}, {Value: &pbValue_Text{Text: []byte("x")}},
		{Value: &pbValue_Json{Json: []byte("[]")}}, {Value: &pbValue_Integer{Integer: -5}}, {Value: &pbValue_Real{Real: 0.5}}} {
		for _, put := range []*pbDictPut{{}, {Key: []byte("a"), ExpireMs: 1000}, {Key: make([]byte, 1000), Only: &pbDictPut_IfAbsent{IfAbsent: true}},
			{Key: []byte("a"), Only: &pbDictPut_IfPresent{IfPresent: true}}} {
			put.Value = value
			steps = append(steps, &pbStep{Part: part, Step: &pbStep_DictPut{DictPut: put}}, &pbStep{Part: part, Step: &pbStep_DictPutKeepExpiry{DictPutKeepExpiry: put}})
		}
	}
	steps = append(steps, &pbStep{Part: &pbPart{}, Step: &pbStep_DictRemove{DictRemove: &pbDictRemove{Key: []byte("a"), WantBefore: true}}})
	for _, step := range steps {
		for _, id := range []transactionId{{}, {session: 1 << 31, lane: 15, generation: 1 << 63, sequence: 1 << 50}} {
			for _, waitMs := range []uint32{0, 60000} {
				execute := &pbExecute{Id: id.message(), Items: &pbItems{Steps: []*pbStep{step}}, WaitMs: waitMs}
				expected, err := proto.Marshal(&pbRequest{Op: &pbRequest_ExecuteSteps{ExecuteSteps: execute}})
				if found := appendSteps(nil, id, step, waitMs); err != nil || !bytes.Equal(found, expected) {
					t.Errorf("%v: %x instead of %x, %v", execute, found, expected, err)
				}
				if head, value, tail := splitPut(nil, id, step); head != nil && waitMs == 0 {
					expectEqual(t, bytes.Join([][]byte{head, value, tail}, nil), expected)
				}
			}
		}
	}
}

func TestFastEncoderOfRangesAndGetsMatchesGeneratedCode(t *testing.T) {
	random := rand.New(rand.NewSource(1))
	number := func() uint64 { return random.Uint64() >> random.Intn(70) }
	for round := 0; round < 300; round++ {
		var s share
		for len(s.parts) < round%7 {
			data := make([]byte, random.Intn(1<<random.Intn(16)))
			random.Read(data)
			s.parts = append(s.parts, part{Item: Item{kind: itemKinds[random.Intn(len(itemKinds))], address: number(), delta: number(), data: data}})
		}
		id, waitMs := transactionId{uint32(number()), uint32(number()), number(), number()}, uint32(number())
		expected, err := proto.Marshal(&pbRequest{Op: &pbRequest_Execute{Execute: &pbExecute{Id: id.message(), Items: s.items(), WaitMs: waitMs}}})
		check(t, err)
		expectEqual(t, appendExecute(nil, id, s.parts, waitMs), expected)

		get := &pbDictGet{Part: &pbPart{Address: number(), Length: number(), Id: number()}, Key: bytes.Repeat([]byte("k"), round)}
		request := &pbRequest{RegionEpoch: number(), Op: &pbRequest_DictGet{DictGet: get}}
		expected, err = proto.Marshal(request)
		check(t, err)
		found, err := encodeRequest(request)
		check(t, err)
		expectEqual(t, found, expected)
	}
}

// A step with an unknown outcome is not repeated after its dictionary has moved and the node has lost the session.
func TestStepOfUnknownOutcomeIsNotRepeated(t *testing.T) {
	g, node, receive := dialFake(t)
	visits, found := g.Dict("visits"), errors.New("the client looks for the dictionary, to add again")
	visits.cache.parts = []*partRegion{{part: &pbPart{Length: 1 << 20, Id: 1}}}
	g.AddHook(refuse("read", found))
	ended := make(chan error)
	go func() { _, err := visits.Add(patient(t), "n", 1); ended <- err }()
	for _, response := range []*pbResponse{
		{Status: pbStatus_STATUS_OK, Result: &pbResponse_OpenSession{OpenSession: &pbOpenSessionResult{Generation: 1, Lanes: lanesOfSession}}},
		{Status: pbStatus_STATUS_INTERNAL},
		{Status: pbStatus_STATUS_NOT_FOUND},
		{Status: pbStatus_STATUS_OK, Result: &pbResponse_Transaction{Transaction: &pbTransactionResult{Outcome: pbTransactionResult_OUTCOME_NO_SESSION}}},
	} {
		response.Id = receive().Id
		protodelim.MarshalTo(node, response)
	}
	var failure *Error
	if err := <-ended; !errors.As(err, &failure) || failure.Unchanged() || errors.Is(err, NotFound) {
		t.Error(err)
	}
}

// refuse returns a Hook that fails all calls of one operation.
func refuse(op string, reason error) Hook {
	return Hook{Call: func(ctx context.Context, call Call, next func(context.Context) error) error {
		if call.Op == op {
			return reason
		}
		return next(ctx)
	}}
}
