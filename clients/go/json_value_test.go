// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"math"
	"math/big"
	"reflect"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
)

type attachment struct {
	Name    string
	Content []byte
	Extra   any    `json:",omitempty"`
	Skipped string `json:"-"`
	private string
	cached  string `json:"-"`
	onSave  func()
}

// guarded has data, but only in a private field.
type guarded struct {
	sync.Mutex
	count int
}

// streamedJSON and appendedText have only private fields, and the newer kinds of marshaler.
type (
	streamedJSON struct{ text string }
	appendedText struct{ text string }
)

func (s streamedJSON) MarshalJSONTo(to *jsontext.Encoder) error { return to.WriteValue([]byte(s.text)) }
func (a appendedText) AppendText(to []byte) ([]byte, error)     { return append(to, a.text...), nil }

func TestValuesThatJSONChangesAreRefused(t *testing.T) {
	strict, lenient := new(Grid), &Grid{config: Config{LenientValues: true}}
	cut := "Grüße"[:3]
	var deep any = 1
	for i := 0; i <= jsonDepthMax; i++ {
		deep = []any{deep}
	}
	for _, value := range []any{cut, named(cut), &cut, []string{cut}, map[string]int{cut: 1}, attachment{Name: cut}, &attachment{Extra: []any{cut}},
		map[string]any{"a": []byte{1}}, errors.New("x"), *big.NewInt(1), []json.Number{"1e999"}, json.Number("1e999"), deep,
		bytes.NewBufferString("x"), struct{ Sum big.Int }{*big.NewInt(7)}, &guarded{count: 1}, []*guarded{{count: 1}}, Expire(time.Hour),
		struct{ *bytes.Buffer }{bytes.NewBufferString("x")}, map[string]error{"a": errors.New("x")},
		json.RawMessage(`"\ud800"`), json.RawMessage(`"\ud800\u0041"`), json.RawMessage(`"` + cut + `"`), []json.RawMessage{[]byte(`"\udc00"`)},
		[]streamedJSON{{"1e999"}}, attachment{Name: "a", private: "b"}, []any{&attachment{private: "b"}}, struct{ guarded }{guarded{count: 1}},
		struct {
			Name string
			named
		}{"a", "b"}} {
		if encoded, err := strict.encodeValue(value); err == nil || err.Status != InvalidArgument {
			t.Errorf("%#v is stored as %v (%v)", value, encoded, err)
		}
		encoded, fail := lenient.encodeValue(value)
		if want, _ := json.Marshal(value); fail != nil || (string(encoded.GetJson()) != string(want) && string(encoded.GetText()) != cut) {
			t.Errorf("%#v is stored as %v (%v)", value, encoded, fail)
		}
	}
}

func TestJSONEncoding(t *testing.T) {
	locked, message := new(guarded), &pbPart{Id: 7}
	locked.Lock()
	proto.Size(message) // fills its private caches
	for _, c := range []struct {
		value any
		json  string
	}{
		{attachment{Name: "\ufffd", Content: []byte{0, 255}, Skipped: "\xff", cached: "\xff", onSave: func() {}}, "{\"Name\":\"\ufffd\",\"Content\":\"AP8=\"}"},
		{[]any{float64(1 << 60), int64(1<<60 + 1), "1152921504606847000", 3.0}, `[1152921504606847000.0,1152921504606846977,"1152921504606847000",3]`},
		{[]any{1e18, int64(1e18), math.Copysign(0, -1)}, `[1000000000000000000,1000000000000000000,-0.0]`},
		{[]any{big.NewInt(7), time.Unix(0, 0).UTC(), struct{}{}, nil, (*cart)(nil)}, `[7,"1970-01-01T00:00:00Z",{},null,null]`},
		{json.RawMessage(`"\ud83d\ude00 \\ud800"`), `"\ud83d\ude00 \\ud800"`},
		{struct {
			*guarded
			Tags map[string]int
			Idle *guarded
		}{locked, map[string]int{}, new(guarded)}, `{"Tags":{},"Idle":{}}`},
		{[]any{streamedJSON{"7"}, appendedText{"x"}}, `[7,"x"]`},
		{message, `{"id":7}`},
		{(*[]byte)(nil), "null"},
		{json.Number("123456789012345678901234567890"), "123456789012345678901234567890"},
	} {
		if encoded, err := new(Grid).encodeValue(c.value); err != nil || string(encoded.GetJson()) != c.json {
			t.Errorf("%#v is stored as %s (%v)", c.value, encoded.GetJson(), err)
		}
	}
}

func TestNamedByteSlicesAreStoredAsBytes(t *testing.T) {
	type blob []byte
	for _, value := range []any{blob{7}, &[]byte{7}} {
		if encoded, err := new(Grid).encodeValue(value); err != nil || string(encoded.GetData()) != "\x07" {
			t.Errorf("%T is stored as %v (%v)", value, encoded, err)
		}
	}
}

func TestLargeIntegersInInterfacesStayExact(t *testing.T) {
	type record struct {
		ID     any
		Number json.Number
		Fields map[string]any
		Rows   map[string]attachment
		Self   *record
	}
	stored := &pbValue{Value: &pbValue_Json{Json: []byte(`{"ID": 9007199254740993, "Number": 5, "Rows": {"a": {"Extra": -9007199254740993}},
		"Fields": {"a": [9007199254740992, 0.5, 18446744073709551615, 18446744073709551616]}}`)}}
	got := &record{}
	got.Self = got
	check(t, decodeValue("get", "x", stored, got))
	got.Self = nil
	want := &record{ID: int64(1<<53 + 1), Number: "5", Rows: map[string]attachment{"a": {Extra: int64(-1<<53 - 1)}},
		Fields: map[string]any{"a": []any{float64(1 << 53), 0.5, uint64(math.MaxUint64), json.Number("18446744073709551616")}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%#v", got)
	}
}

func TestMalformedJSONIsNotRepaired(t *testing.T) {
	for _, text := range []string{`"\ud800`, `"a" 12345678901234567890`, `"\`} {
		stored := &pbValue{Value: &pbValue_Json{Json: []byte(text)}}
		var typed string
		var natural any
		if err := decodeValue("get", "x", stored, &typed); err == nil {
			t.Errorf("%q is decoded as %q", text, typed)
		}
		if err := decodeValue("get", "x", stored, &natural); err != nil || !reflect.DeepEqual(natural, []byte(text)) {
			t.Errorf("%q is decoded as %#v (%v)", text, natural, err)
		}
	}
}

func TestInvalidCharactersAreDecodedAsByUnmarshal(t *testing.T) {
	var got any
	check(t, decodeValue("get", "x", &pbValue{Value: &pbValue_Json{Json: []byte("[\"\xff\", \"\\ud800\", 9007199254740993]")}}, &got))
	if !reflect.DeepEqual(got, []any{"\ufffd", "\ufffd", int64(1<<53 + 1)}) {
		t.Errorf("%#v", got)
	}
}
