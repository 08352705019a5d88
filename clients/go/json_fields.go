// SPDX-License-Identifier: Apache-2.0

package mcomp

// Of several fields with one JSON name, encoding/json writes only the least nested one, preferring one with a tag. If that leaves a tie, it writes none.
// The functions here find the fields that it leaves out.

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// A jsonField is a field of a struct, or of the structs that it embeds.
type jsonField struct {
	name     string // in JSON
	path     string // in Go, such as "Customer.ID"
	index    []int  // for reflect.Value.FieldByIndex
	isTagged bool
	isCyclic bool // an embedded pointer to an enclosing struct, all of whose fields are hidden
}

// rank returns a number that is lowest for the field that has precedence.
func (f jsonField) rank() int {
	if f.isTagged {
		return 2 * len(f.index)
	}
	return 2*len(f.index) + 1
}

// listJSONFields returns the fields of the last struct in enclosing, which is reached through parent.
func listJSONFields(enclosing []reflect.Type, parent jsonField) (fields []jsonField) {
	for field := range enclosing[len(enclosing)-1].Fields() {
		tag, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		found := jsonField{name: cmp.Or(tag, field.Name), path: parent.path + "." + field.Name, index: slices.Concat(parent.index, field.Index), isTagged: tag != ""}
		of := field.Type
		if of.Kind() == reflect.Pointer {
			of = of.Elem()
		}
		embedsStruct := field.Anonymous && of.Kind() == reflect.Struct
		found.isCyclic = embedsStruct && tag == "" && slices.Contains(enclosing, of)
		switch {
		case !isEncoded(field):
		case embedsStruct && tag == "" && !found.isCyclic:
			fields = append(fields, listJSONFields(append(slices.Clip(enclosing), of), found)...)
		case field.IsExported() || embedsStruct:
			fields = append(fields, found)
		}
	}
	return fields
}

var hiddenFieldCache sync.Map // reflect.Type to []jsonField

// hiddenFields returns the fields of a struct type that encoding/json leaves out because of their names.
func hiddenFields(t reflect.Type) (hidden []jsonField) {
	if cached, ok := hiddenFieldCache.Load(t); ok {
		return cached.([]jsonField)
	}
	fields := listJSONFields([]reflect.Type{t}, jsonField{})
	for _, field := range fields {
		hides := func(other jsonField) bool {
			return other.name == field.name && other.path != field.path && !other.isCyclic && other.rank() <= field.rank()
		}
		if field.isCyclic || slices.ContainsFunc(fields, hides) {
			hidden = append(hidden, field)
		}
	}
	hiddenFieldCache.Store(t, hidden)
	return hidden
}

// checkHiddenFields returns an error if a struct has data in a field that encoding/json leaves out because of its name.
func checkHiddenFields(v reflect.Value) error {
	for _, field := range hiddenFields(v.Type()) {
		if value, err := v.FieldByIndexErr(field.index); err == nil && !value.IsZero() {
			return fmt.Errorf("the field %s of %s has the same JSON name as another, and would be lost: give it a tag with its own name, "+
				"or `json:\"-\"` to leave it out", field.path[1:], v.Type())
		}
	}
	return nil
}
