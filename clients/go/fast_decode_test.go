// SPDX-License-Identifier: Apache-2.0

//go:build !race

package mcomp

import (
	"math/rand"
	"testing"

	"google.golang.org/protobuf/proto"
)

// The fast decoder agrees with the generated code, even on corrupt messages.
func TestFastDecoderMatchesGeneratedCode(t *testing.T) {
	done := func(result *pbTransactionResult) *pbResponse {
		return &pbResponse{Id: 7, Status: pbStatus_STATUS_OK, Result: &pbResponse_Transaction{Transaction: result}}
	}
	found := func(entry *pbDictEntry) *pbResponse {
		return &pbResponse{Id: 1 << 40, Status: pbStatus_STATUS_OK, Result: &pbResponse_DictGet{DictGet: &pbDictGetResult{Entry: entry}}}
	}
	data, integer := &pbValue{Value: &pbValue_Data{Data: []byte("abc")}}, &pbValue{Value: &pbValue_Integer{Integer: -3}}
	committed := pbTransactionResult_OUTCOME_COMMITTED
	usual := []*pbResponse{
		done(&pbTransactionResult{Outcome: committed, Steps: []*pbStepResult{{Jobs: []*pbJob{{Number: 1, Token: 1 << 63, Attempts: 2,
			Value: data, Phase: 2, DueMs: 9}}}}}),
		done(&pbTransactionResult{Outcome: committed, Steps: []*pbStepResult{{}, {}}}),
		done(&pbTransactionResult{Outcome: committed, Steps: []*pbStepResult{{Found: true, Sum: integer}}}),
		done(&pbTransactionResult{Outcome: pbTransactionResult_OUTCOME_PREPARED, Steps: []*pbStepResult{{Sum: integer}, {}, {Version: 3, Sum: integer}}}),
		done(&pbTransactionResult{Outcome: pbTransactionResult_OUTCOME_ABORTED, Reason: pbTransactionResult_REASON_BUSY}),
		done(&pbTransactionResult{Outcome: committed, Steps: []*pbStepResult{{Found: true, Version: 1 << 60}}}),
		done(&pbTransactionResult{Outcome: committed, Steps: []*pbStepResult{{Number: 300}}}),
		done(&pbTransactionResult{Outcome: committed, Steps: []*pbStepResult{{}}}),
		done(&pbTransactionResult{Outcome: committed}),
		done(&pbTransactionResult{Outcome: committed, Answer: []byte("12345678")}),
		done(&pbTransactionResult{Outcome: committed, Answer: make([]byte, 200)}),
		{Id: 300, Status: pbStatus_STATUS_OK, Result: &pbResponse_Write{Write: &pbWriteResult{}}},
		found(&pbDictEntry{Value: data, Version: 5}),
		found(&pbDictEntry{Value: &pbValue{Value: &pbValue_Text{}}, Version: 5, LeftMs: 1000}),
		found(&pbDictEntry{Value: &pbValue{Value: &pbValue_Json{Json: make([]byte, 5000)}}, Version: 5}),
	}
	others := []*pbResponse{
		{}, {Id: 3, Status: pbStatus_STATUS_ABORTED, Message: "x"},
		done(nil),
		done(&pbTransactionResult{Outcome: committed, Steps: []*pbStepResult{{Jobs: []*pbJob{{Number: 1, Value: integer}}}}}),
		done(&pbTransactionResult{Outcome: committed, Steps: []*pbStepResult{{Jobs: []*pbJob{{Number: 1, Value: data, Key: []byte("k")}}}}}),
		done(&pbTransactionResult{Outcome: committed, Steps: []*pbStepResult{{Found: true, Entry: &pbDictEntry{Value: data}}}}),
		done(&pbTransactionResult{Outcome: committed, Answer: []byte{1}, Steps: []*pbStepResult{{}}}),
		found(nil), found(&pbDictEntry{Value: integer, Version: 5}), found(&pbDictEntry{Key: []byte("k"), Value: data}), found(&pbDictEntry{Version: 5}),
	}
	random := rand.New(rand.NewSource(1))
	for i, response := range append(usual, others...) {
		body, err := proto.Marshal(response)
		if err != nil {
			t.Fatal(err)
		}
		if own := fastDecodeResponse(body); (own != nil) != (i < len(usual)) || own != nil && !proto.Equal(own, response) {
			t.Errorf("%v: %v", response, own)
		}
		for n := 0; n < 20000 && len(body) > 0; n++ {
			damaged := corrupt(random, body)
			own, other := fastDecodeResponse(damaged), new(pbResponse)
			if own != nil && (proto.Unmarshal(damaged, other) != nil || !proto.Equal(own, other)) {
				t.Fatalf("%x: %v instead of %v", damaged, own, other)
			}
		}
	}
}

func corrupt(random *rand.Rand, body []byte) []byte {
	damaged := append([]byte(nil), body[:len(body)-random.Intn(2)*random.Intn(len(body))]...)
	for changes := random.Intn(4); changes > 0 && len(damaged) > 0; changes-- {
		damaged[random.Intn(len(damaged))] = byte(random.Intn(256))
	}
	return damaged
}

func TestFastDecoderOfBatchesMatchesGeneratedCode(t *testing.T) {
	body, err := proto.Marshal(&pbResponse{Id: 9, Status: pbStatus_STATUS_OK, Result: &pbResponse_DictGetMany{DictGetMany: &pbDictGetManyResult{
		Entries: []*pbDictEntry{
			{Value: &pbValue{Value: &pbValue_Data{Data: []byte("abc")}}, Version: 5}, {}, {Value: &pbValue{Value: &pbValue_Text{}}, Version: 1, LeftMs: 7},
			{Value: &pbValue{Value: &pbValue_Integer{Integer: -3}}, Version: 1 << 50}, {Version: 2},
		}}}})
	check(t, err)
	items := make([]*batchItem, 50)
	for i := range items {
		items[i] = new(batchItem)
	}
	random, decoder, compared := rand.New(rand.NewSource(1)), new(entryDecoder), 0
	for range 20000 {
		damaged, generated := corrupt(random, body), new(pbResponse)
		id, result := encodedEntries(damaged)
		count := splitEntries(result, items)
		if proto.Unmarshal(damaged, generated) != nil || result == nil {
			continue
		}
		expectEqual(t, []any{id, count}, []any{generated.Id, len(generated.GetDictGetMany().Entries)})
		for i, entry := range generated.GetDictGetMany().Entries {
			value, err := decoder.decode(items[i].entry)
			if compared++; err != nil || (value != nil) != (entry.Version != 0) || (value != nil && entry.Value != nil && !proto.Equal(value, entry.Value)) {
				t.Fatalf("%x: %v, %v instead of %v", damaged, value, err, entry)
			}
		}
	}
	if compared == 0 {
		t.Error("the fast decoder accepts nothing")
	}
}
