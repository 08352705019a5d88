// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"bytes"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"math"
	"reflect"
	"unicode/utf8"
	"unsafe"
)

const valueBytesMax = 16 << 20

// bytesOf returns the bytes of a string without copying them. They must not be modified.
func bytesOf(text string) []byte { return unsafe.Slice(unsafe.StringData(text), len(text)) }

// stringOf converts Value.text without copying it. Each decoded Value has its own bytes, which are never modified.
func stringOf(text []byte) string { return unsafe.String(unsafe.SliceData(text), len(text)) }

// encodeValue converts a Go value to the typed representation that all clients share. It obeys Config.LenientValues.
func (g *Grid) encodeValue(value any) (*pbValue, *Error) {
	encoded, fail := encodeAny(value, !g.config.LenientValues)
	if n := valueBytes(encoded); n > valueBytesMax {
		return nil, valueTooLong(n)
	}
	return encoded, fail
}

func valueTooLong(bytes int) *Error {
	return failf(InvalidArgument, "a value of %d bytes: values have up to 16 MiB. Store it in parts, or in a region", bytes)
}

func unstorable(reason error) *Error {
	return failf(InvalidArgument, "the value cannot be stored: %v", reason)
}

// checkValueBytes returns an error if a value is too long for this grid.
func (g *Grid) checkValueBytes(bytes int) *Error {
	if bytes > valueBytesMax {
		return valueTooLong(bytes)
	}
	if most := g.config.MaxMessage; uint64(bytes) > most {
		return failf(InvalidArgument, "a value of %d bytes: server.max_message = %d is too small. Raise it, or store the value in parts", bytes, most)
	}
	return nil
}

// hasMarshaler reports whether the value implements one of marshalerTypes.
func hasMarshaler(value any) bool {
	switch value.(type) {
	case json.Marshaler, jsonv2.MarshalerTo, encoding.TextMarshaler, encoding.TextAppender:
		return true
	}
	return false
}

func valueBytes(value *pbValue) int {
	return len(value.GetData()) + len(value.GetText()) + len(value.GetJson())
}

// encodeAny encodes a value of any length. If isStrict is set, it refuses one that some language would not read back unchanged.
func encodeAny(value any, isStrict bool) (*pbValue, *Error) {
	switch v := value.(type) {
	case json.RawMessage:
		if !json.Valid(v) {
			return nil, failf(InvalidArgument, "the json.RawMessage is no JSON")
		}
		if isStrict {
			if err := scanJSON(v, nil); err != nil {
				return nil, unstorable(err)
			}
		}
		return &pbValue{Value: &pbValue_Json{Json: v}}, nil
	case json.Number:
		if _, err := json.Marshal(v); err == nil && v != "" { // otherwise it is just a string
			return encodeJSON(value, isStrict)
		}
	case []byte:
		data := new(struct {
			value pbValue
			is    pbValue_Data
		})
		data.value.Value, data.is.Data = &data.is, v
		return &data.value, nil
	default:
		if hasMarshaler(value) {
			return encodeJSON(value, isStrict)
		}
	}
	switch v := reflect.ValueOf(value); v.Kind() {
	case reflect.Slice, reflect.Pointer:
		if v = reflect.Indirect(v); isByteSlice(v) {
			return encodeAny(v.Bytes(), isStrict)
		}
	case reflect.String:
		if isStrict && !utf8.ValidString(v.String()) {
			return nil, unstorable(errNotUTF8)
		}
		return &pbValue{Value: &pbValue_Text{Text: bytesOf(v.String())}}, nil
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return &pbValue{Value: &pbValue_Integer{Integer: v.Int()}}, nil
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64, reflect.Uintptr:
		if v.Uint() > math.MaxInt64 {
			return nil, failf(InvalidArgument, "%d does not fit into a signed integer of 64 bits: store it as a string", v.Uint())
		}
		return &pbValue{Value: &pbValue_Integer{Integer: int64(v.Uint())}}, nil
	case reflect.Float32, reflect.Float64:
		return &pbValue{Value: &pbValue_Real{Real: v.Float()}}, nil
	}
	return encodeJSON(value, isStrict)
}

func encodeJSON(value any, isStrict bool) (*pbValue, *Error) {
	text, err := marshalValue(value, isStrict)
	if err != nil {
		return nil, unstorable(err)
	}
	return &pbValue{Value: &pbValue_Json{Json: text}}, nil
}

// checkVariable returns an error unless `into` is nil or a non-nil pointer.
func checkVariable(op string, into any) error {
	if pointer := reflect.ValueOf(into); into != nil && (pointer.Kind() != reflect.Pointer || pointer.IsNil()) {
		return failf(InvalidArgument, "a value is stored where a pointer leads, not in a %T", into).of(op, nil, nil)
	}
	return nil
}

// decodeValue stores a value in the variable that `into` points to.
func decodeValue(op, key string, value *pbValue, into any) error {
	if err := checkVariable(op, into); err != nil || into == nil {
		return err
	}
	variable := reflect.ValueOf(into).Elem()
	if variable.Kind() == reflect.Interface && variable.NumMethod() == 0 {
		natural, err := naturalValue(value)
		if err == nil && natural != nil {
			variable.Set(reflect.ValueOf(natural))
		} else if err == nil {
			variable.Set(reflect.Zero(variable.Type()))
		}
		return typeMismatch(op, key, value, into, err)
	}
	fits := false
	switch v := value.GetValue().(type) {
	case *pbValue_Json:
		if raw, is := into.(*json.RawMessage); is && json.Valid(v.Json) {
			*raw = append((*raw)[:0], bytes.TrimSpace(v.Json)...)
			return nil
		}
		return typeMismatch(op, key, value, into, unmarshalValue(v.Json, into))
	case *pbValue_Data:
		if variable.Kind() == reflect.Pointer && isByteSlice(reflect.Zero(variable.Type().Elem())) {
			variable.Set(reflect.New(variable.Type().Elem()))
			variable = variable.Elem()
		}
		if fits = variable.Kind() == reflect.Slice && variable.Type().Elem().Kind() == reflect.Uint8; fits {
			variable.SetBytes(v.Data)
		}
	case *pbValue_Text:
		if fits = variable.Kind() == reflect.String; fits {
			variable.SetString(stringOf(v.Text))
		}
	case *pbValue_Integer:
		fits = setInteger(variable, v.Integer)
	case *pbValue_Real:
		if fits = variable.CanFloat() && !variable.OverflowFloat(v.Real); fits {
			variable.SetFloat(v.Real)
		}
	}
	if !fits {
		return typeMismatch(op, key, value, into, failf(InvalidArgument, "it does not fit"))
	}
	return nil
}

func setInteger(variable reflect.Value, integer int64) bool {
	switch {
	case variable.CanInt() && !variable.OverflowInt(integer):
		variable.SetInt(integer)
	case variable.CanUint() && integer >= 0 && !variable.OverflowUint(uint64(integer)):
		variable.SetUint(uint64(integer))
	case variable.Kind() == reflect.Float64 && isExactFloat(float64(integer), integer),
		variable.Kind() == reflect.Float32 && isExactFloat(float64(float32(integer)), integer):
		variable.SetFloat(float64(integer))
	default:
		return false
	}
	return true
}

func isExactFloat(real float64, integer int64) bool { return real < 1<<63 && int64(real) == integer }

// naturalValue converts a value to its default Go type. Malformed JSON is returned as []byte.
func naturalValue(value *pbValue) (natural any, err error) {
	switch v := value.GetValue().(type) {
	case *pbValue_Json:
		var decoded any // not the result variable, which would then be allocated for every type of value
		if unmarshalValue(v.Json, &decoded) != nil {
			return v.Json, nil
		}
		natural = decoded
	case *pbValue_Data:
		natural = v.Data
	case *pbValue_Text:
		natural = stringOf(v.Text)
	case *pbValue_Integer:
		natural = v.Integer
	case *pbValue_Real:
		natural = v.Real
	default:
		err = failf(InvalidArgument, "it is none")
	}
	return natural, err
}

// typeMismatch wraps err in an error saying that the value does not fit the variable. It returns nil if err is nil.
func typeMismatch(op, key string, value *pbValue, into any, err error) error {
	if err == nil {
		return nil
	}
	name := "the value of a limiter"
	switch value.GetValue().(type) {
	case *pbValue_Json:
		name = "a JSON text"
	case *pbValue_Data:
		name = "a []byte"
	case *pbValue_Text:
		name = "a string"
	case *pbValue_Integer:
		name = "an integer"
	case *pbValue_Real:
		name = "a float"
	}
	fail := failf(InvalidArgument, "%q has %s, which does not fit into a %T: %v", key, name, into, err)
	fail.Err = err
	return fail.of(op, nil, nil)
}
