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
	steps := []*pbStep{
		{Part: part, Step: &pbStep_JobTake{JobTake: &pbJobTake{LeaseMs: 500}}},
		{Part: part, Step: &pbStep_JobDone{JobDone: &pbJobDone{Number: 3, Token: 1 << 63}}},
	}
	for _, value := range []*pbValue{{Value: &pbValue_Data{}}, {Value: &pbValue_Data{Data: make([]byte, 3000)}}, {Value: &pbValue_Text{Text: []byte("x")}},
		{Value: &pbValue_Json{Json: []byte("[]")}}, {Value: &pbValue_Integer{Integer: -5}}, {Value: &pbValue_Real{Real: 0.5}}} {
		steps = append(steps, &pbStep{Part: part, Step: &pbStep_JobPut{JobPut: &pbJobPut{Value: value, DelayMs: 500}}})
		for _, put := range []*pbDictPut{{}, {Key: []byte("a"), ExpireMs: 1000}, {Key: make([]byte, 1000), Only: &pbDictPut_IfAbsent{IfAbsent: true}},
			{Key: []byte("a"), Only: &pbDictPut_IfPresent{IfPresent: true}}} {
			put.Value = value
			steps = append(steps, &pbStep{Part: part, Step: &pbStep_DictPut{DictPut: put}},
				&pbStep{Part: part, Step: &pbStep_DictPutKeepExpiry{DictPutKeepExpiry: put}})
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

// items returns the share as a message for the generated encoder.
func (s *share) items() *pbItems {
	items := new(pbItems)
	for _, p := range s.parts {
		switch p.kind {
		case compare:
			items.Compares = append(items.Compares, &pbCompare{Address: p.address, Expected: p.data})
		case read:
			items.Reads = append(items.Reads, &pbRead{Address: p.address, Length: p.length()})
		case write:
			items.Writes = append(items.Writes, &pbWrite{Address: p.address, Data: p.data})
		case add:
			items.Adds = append(items.Adds, &pbFetchAdd{Address: p.address, Delta: p.delta})
		}
	}
	for _, s := range s.steps {
		items.Steps = append(items.Steps, s.step)
	}
	return items
}

func TestFastEncoderOfRangesAndGetsMatchesGeneratedCode(t *testing.T) {
	random := rand.New(rand.NewSource(1))
	number := func() uint64 { return random.Uint64() >> random.Intn(70) }
	for round := range 300 {
		var s share
		for len(s.parts) < round%7 {
			data := make([]byte, random.Intn(1<<random.Intn(16)))
			random.Read(data)
			s.parts = append(s.parts, part{kind: itemKinds[random.Intn(len(itemKinds))], address: number(), delta: number(), data: data})
		}
		id, waitMs := transactionId{uint32(number()), uint32(number()), number(), number()}, uint32(number())
		expected, err := proto.Marshal(&pbRequest{Op: &pbRequest_Execute{Execute: &pbExecute{Id: id.message(), Items: s.items(), WaitMs: waitMs}}})
		check(t, err)
		expectEqual(t, appendVote(nil, id, &s, nil, waitMs), expected)

		key, location := bytes.Repeat([]byte("k"), round), &pbPart{Address: number(), Length: number(), Id: number()}
		add := &pbDictAdd{Key: key, Delta: &pbDictAdd_Integer{Integer: -int64(number())}, ExpireMs: number()}
		put := &pbDictPut{Key: key, Value: &pbValue{Value: &pbValue_Data{Data: make([]byte, number()%20000)}}}
		s.steps = []numberedStep{{step: &pbStep{Part: location, Step: &pbStep_DictAdd{DictAdd: add}}},
			{step: &pbStep{Part: location, Step: &pbStep_DictPut{DictPut: put}}}}
		prepare := &pbPrepare{Id: id.message(), Items: s.items(), Participants: []*pbParticipant{{Node: uint32(round), Id: id.message()}}}
		decoded := new(pbRequest)
		check(t, proto.Unmarshal(appendVote(nil, id, &s, []voter{{node: &node{number: round}, id: id}}, 0), decoded))
		expectEqual(t, proto.Equal(decoded.GetPrepareSteps(), prepare), true)

		decide := &pbDecide{Id: id.message(), Commit: round%2 == 0, WantAnswer: round%3 == 0}
		expected, err = proto.Marshal(&pbRequest{Op: &pbRequest_Decide{Decide: decide}})
		check(t, err)
		expectEqual(t, encodeDecide(id, decide.Commit, decide.WantAnswer), expected)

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
