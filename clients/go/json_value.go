// SPDX-License-Identifier: Apache-2.0

package mcomp

// JSON for stored values. encoding/json silently replaces invalid UTF-8, and rounds large integers that it decodes into an interface. The functions here
// keep integers exact, and find the other changes, which are refused unless Config.LenientValues is set.

import (
	"bytes"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	"google.golang.org/protobuf/runtime/protoimpl"
)

const (
	jsonDepthMax    = 512     // maximum nesting of arrays and objects
	exactIntegerMax = 1 << 53 // a float64 represents all integers up to this value exactly
)

var (
	errNotUTF8 = errors.New("it has a string that is not valid UTF-8: repair it with strings.ToValidUTF8, or store it as []byte")
	errTooDeep = fmt.Errorf("it has more than %d levels of nesting: flatten it", jsonDepthMax)
)

// marshalerTypes are the interfaces through which json.Marshal lets a value encode itself.
var marshalerTypes = []reflect.Type{reflect.TypeFor[json.Marshaler](), reflect.TypeFor[jsonv2.MarshalerTo](),
	reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextAppender]()}

// ---- JSON text ----

// scanJSON checks that all clients read a JSON text unchanged, and calls visit, which may be nil, with the position of each number. It does not check the
// syntax.
func scanJSON(text []byte, visit func(start, end int)) error {
	if !utf8.Valid(text) {
		return errNotUTF8
	}
	for at, depth := 0, 0; at < len(text); {
		start, first := at, text[at]
		at++
		switch {
		case first == '"':
			if at = skipString(text, at); at < 0 {
				return errors.New("it has an unpaired surrogate, which UTF-8 cannot represent")
			}
		case first == '[' || first == '{':
			if depth++; depth > jsonDepthMax {
				return errTooDeep
			}
		case first == ']' || first == '}':
			depth--
		case first == '-' || '0' <= first && first <= '9':
			for at < len(text) && strings.IndexByte("0123456789.eE+-", text[at]) >= 0 {
				at++
			}
			if number := text[start:at]; overflowsFloat(number) {
				return fmt.Errorf("the number %.40s is too large for a float64", number)
			}
			if visit != nil {
				visit(start, at)
			}
		}
	}
	return nil
}

// overflowsFloat reports whether a floating-point literal is out of range. Integer literals may have any length.
func overflowsFloat(number []byte) bool {
	if !bytes.ContainsAny(number, "eE") && (len(number) < 309 || bytes.IndexByte(number, '.') < 0) {
		return false
	}
	_, err := strconv.ParseFloat(string(number), 64)
	return errors.Is(err, strconv.ErrRange)
}

// skipString returns the position after the string whose content starts at `at`, or -1 if the string has an unpaired surrogate.
func skipString(text []byte, at int) int {
	for ; at < len(text) && text[at] != '"'; at++ {
		if text[at] != '\\' {
			continue
		}
		if unit := escapedUnit(text[at:]); utf16.IsSurrogate(unit) {
			at += len(`\uD800`)
			if utf16.DecodeRune(unit, escapedUnit(text[at:])) == utf8.RuneError {
				return -1
			}
		}
		at++
	}
	return at + 1
}

// escapedUnit returns the value of a \uXXXX escape at the start of text, or 0.
func escapedUnit(text []byte) rune {
	if len(text) < len(`\uD800`) || text[0] != '\\' || text[1] != 'u' {
		return 0
	}
	unit, _ := strconv.ParseUint(string(text[2:6]), 16, 16)
	return rune(unit)
}

// ---- encoding ----

// marshalValue is json.Marshal, but writes large floats so that other languages do not take them for integers. If isStrict is set, it refuses a value that
// some language would not read back unchanged.
func marshalValue(value any, isStrict bool) ([]byte, error) {
	text, err := json.Marshal(value) // marshal first, because json.Marshal detects cycles
	if err != nil {
		return nil, err
	}
	walk := valueWalk{isStrict: isStrict}
	err = walk.check(reflect.ValueOf(&value).Elem(), 0)
	if isStrict && err == nil && walk.needsScan {
		err = scanJSON(text, nil)
	}
	if isStrict && err != nil {
		return nil, err
	}
	if err != nil || walk.floats == nil {
		return text, nil
	}
	var marked []byte
	copied := 0
	err = scanJSON(text, func(start, end int) {
		if number := text[start:end]; walk.floats[string(number)] && !walk.integers[string(number)] {
			marked = append(append(marked, text[copied:end]...), ".0"...)
			copied = end
		}
	})
	if err == nil && marked != nil {
		text = append(marked, text[copied:]...)
	}
	return text, nil
}

// A valueWalk visits the parts of a value that json.Marshal encodes.
type valueWalk struct {
	// Literals of large numbers, and of negative zero. json.Marshal writes such floats like integers, with digits that other languages would take as exact.
	floats, integers map[string]bool
	// If isStrict is set, an unexported or hidden field that holds data is an error.
	isStrict bool
	// needsScan is set by the walk if it cannot vouch for the text, because a part supplies its own or is deeply nested.
	needsScan bool
}

func addLiteral(set *map[string]bool, literal string) {
	if *set == nil {
		*set = map[string]bool{}
	}
	(*set)[literal] = true
}

func marshalsItself(v reflect.Value) bool {
	t := v.Type()
	if v.CanAddr() && t.Kind() != reflect.Pointer {
		t = reflect.PointerTo(t)
	}
	return t.NumMethod() > 0 && slices.ContainsFunc(marshalerTypes, t.Implements)
}

func isByteSlice(v reflect.Value) bool {
	return v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8 && reflect.PointerTo(v.Type().Elem()).NumMethod() == 0
}

// isEncoded reports whether encoding/json looks at a field.
func isEncoded(field reflect.StructField) bool {
	return (field.IsExported() || field.Anonymous) && field.Tag.Get("json") != "-"
}

// hasExportedFields reports whether a struct has exported fields other than embedded structs, such as a mutex.
func hasExportedFields(t reflect.Type) bool {
	for _, field := range reflect.VisibleFields(t) {
		of := field.Type
		if of.Kind() == reflect.Pointer {
			of = of.Elem()
		}
		if field.IsExported() && (!field.Anonymous || of.Kind() != reflect.Struct) {
			return true
		}
	}
	return false
}

// checkDynamic rejects a value in an interface if it cannot be decoded again without a declared type.
func checkDynamic(v reflect.Value) error {
	if v = reflect.Indirect(v); !v.IsValid() || marshalsItself(v) {
		return nil
	}
	if isByteSlice(v) {
		return errors.New("JSON has no bytes: store them as a value of their own, in a []byte field of a struct, or as base64")
	}
	if v.Kind() != reflect.Struct || v.NumField() == 0 {
		return nil
	}
	for i := 0; i < v.NumField(); i++ {
		if field := v.Type().Field(i); field.IsExported() || field.Anonymous {
			return nil
		}
	}
	return opaqueError(v.Type())
}

func opaqueError(t reflect.Type) error {
	return fmt.Errorf("%s has no exported fields, and would become {}: export them, convert the value, or give it a MarshalJSON method. "+
		"If only its pointer has that method, pass a pointer", t)
}

func unexportedError(t reflect.Type, field string) error {
	if !hasExportedFields(t) {
		return opaqueError(t)
	}
	return fmt.Errorf("the field %s of %s is not exported, and would be lost: export it, or tag it with `json:\"-\"` to leave it out", field, t)
}

// holdsData reports whether anything is lost when a value of this type, or its unexported fields, are not stored. That is not so for functions, channels,
// locks, and the caches in messages of protocol buffers.
func holdsData(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch t.Kind() {
	case reflect.Func, reflect.Chan:
		return false
	case reflect.Struct:
		if t.PkgPath() == "sync" {
			return t.Name() == "Map"
		}
		isMessage := t.NumField() > 0 && t.Field(0).Type == reflect.TypeFor[protoimpl.MessageState]()
		return !isMessage || !hasExportedFields(t)
	}
	return true
}

func (w *valueWalk) recordNumber(v reflect.Value) {
	switch {
	case v.CanFloat():
		if f := v.Float(); math.Abs(f) > exactIntegerMax && math.Abs(f) < 1e21 || f == 0 && math.Signbit(f) {
			addLiteral(&w.floats, strconv.FormatFloat(f, 'f', -1, v.Type().Bits()))
		}
	case v.CanInt() && (v.Int() > exactIntegerMax || v.Int() < -exactIntegerMax):
		addLiteral(&w.integers, strconv.FormatInt(v.Int(), 10))
	case v.CanUint() && v.Uint() > exactIntegerMax:
		addLiteral(&w.integers, strconv.FormatUint(v.Uint(), 10))
	}
}

// check returns an error if json.Marshal changes a part of v. depth counts calls: a cycle may pass through fields that json.Marshal ignores.
func (w *valueWalk) check(v reflect.Value, depth int) (err error) {
	if !v.IsValid() {
		return nil
	}
	if v.Kind() != reflect.Interface && marshalsItself(v) {
		w.needsScan = w.needsScan || v.Type() != reflect.TypeFor[time.Time]()
		return nil
	}
	if depth++; depth > 8*jsonDepthMax {
		return errTooDeep
	}
	w.needsScan = w.needsScan || depth > jsonDepthMax
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			err = errNotUTF8
		}
	case reflect.Interface:
		if err = checkDynamic(v.Elem()); err == nil {
			err = w.check(v.Elem(), depth)
		}
	case reflect.Pointer:
		err = w.check(v.Elem(), depth)
	case reflect.Slice, reflect.Array:
		if isByteSlice(v) {
			return nil
		}
		for i := 0; err == nil && i < v.Len(); i++ {
			err = w.check(v.Index(i), depth)
		}
	case reflect.Map:
		for entry := v.MapRange(); err == nil && entry.Next(); {
			if key := entry.Key(); key.Kind() == reflect.String && !utf8.ValidString(key.String()) {
				return errNotUTF8
			}
			err = w.check(entry.Value(), depth)
		}
	case reflect.Struct:
		if err = w.checkFields(v, depth); err == nil && w.isStrict {
			err = checkHiddenFields(v)
		}
	default:
		w.recordNumber(v)
	}
	return err
}

// checkFields checks the encoded fields of a struct. Those of an embedded struct count as its own, so that one need not have any.
func (w *valueWalk) checkFields(v reflect.Value, depth int) (err error) {
	if depth > 8*jsonDepthMax {
		return errTooDeep
	}
	for i := 0; err == nil && i < v.NumField(); i++ {
		switch field, value := v.Type().Field(i), v.Field(i); {
		case field.Tag.Get("json") == "-":
		case field.Anonymous && field.Tag.Get("json") == "" && reflect.Indirect(value).Kind() == reflect.Struct:
			err = w.checkFields(reflect.Indirect(value), depth+1)
		case field.IsExported() || field.Anonymous && reflect.Indirect(value).Kind() == reflect.Struct:
			err = w.check(value, depth)
		case w.isStrict && !value.IsZero() && holdsData(field.Type) && holdsData(v.Type()):
			err = unexportedError(v.Type(), field.Name)
		}
	}
	return err
}

// ---- decoding ----

// unmarshalValue is json.Unmarshal, but keeps large integers exact in interfaces.
func unmarshalValue(text []byte, into any) error {
	hasLongNumber := false
	err := scanJSON(text, func(start, end int) {
		hasLongNumber = hasLongNumber || end-start >= len("9007199254740993") && !bytes.ContainsAny(text[start:end], ".eE")
	})
	if err == nil && !hasLongNumber || !json.Valid(text) {
		return json.Unmarshal(text, into)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	err = decoder.Decode(into)
	convertNumbers(reflect.ValueOf(into), map[reference]bool{})
	return err
}

// A reference identifies a pointer, map or slice that convertNumbers has followed. The caller's variable may have had cycles before it was decoded into.
type reference struct {
	address uintptr
	of      reflect.Type
}

// naturalNumber returns a float64, except for an integer beyond 2^53: that becomes an int64 or uint64, or stays a json.Number if it is larger still.
func naturalNumber(number json.Number) any {
	if !strings.ContainsAny(string(number), ".eE") {
		if signed, err := number.Int64(); err != nil {
			if unsigned, err := strconv.ParseUint(string(number), 10, 64); err == nil {
				return unsigned
			}
			return number
		} else if signed > exactIntegerMax || signed < -exactIntegerMax {
			return signed
		}
	}
	real, _ := number.Float64()
	return real
}

// convertNumbers replaces each json.Number that an interface within v holds by its naturalNumber.
func convertNumbers(v reflect.Value, seen map[reference]bool) {
	if kind := v.Kind(); kind == reflect.Pointer || kind == reflect.Map || kind == reflect.Slice {
		here := reference{v.Pointer(), v.Type()}
		if seen[here] {
			return
		}
		seen[here] = true
	}
	switch v.Kind() {
	case reflect.Interface:
		if v.CanSet() && v.NumMethod() == 0 {
			if number, is := v.Interface().(json.Number); is {
				v.Set(reflect.ValueOf(naturalNumber(number)))
			}
		}
		convertNumbers(v.Elem(), seen)
	case reflect.Pointer:
		convertNumbers(v.Elem(), seen)
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len(); i++ {
			convertNumbers(v.Index(i), seen)
		}
	case reflect.Map:
		for entry := v.MapRange(); v.CanInterface() && entry.Next(); {
			element := reflect.New(v.Type().Elem()).Elem() // elements of maps are not addressable
			element.Set(entry.Value())
			convertNumbers(element, seen)
			v.SetMapIndex(entry.Key(), element)
		}
	case reflect.Struct:
		for i := 0; i < v.NumField(); i++ {
			if isEncoded(v.Type().Field(i)) {
				convertNumbers(v.Field(i), seen)
			}
		}
	}
}
