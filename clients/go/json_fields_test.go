// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"encoding/json"
	"reflect"
	"testing"
)

func TestFieldsWithOneNameAreRefusedIfTheyLoseData(t *testing.T) {
	type Customer struct{ ID, Age int }
	type Product struct{ ID, Price int }
	type Tagged struct {
		Number int `json:"ID"`
	}
	type order struct {
		Customer
		*Product
	}
	type shadowing struct {
		Customer
		ID int
	}
	type preferred struct {
		Customer
		Tagged
	}
	type renamed struct {
		Customer `json:"customer"`
		Product
	}
	type Chain struct {
		*Chain
		ID int
	}
	for _, value := range []any{
		order{Customer{7, 1}, &Product{42, 5}}, order{Customer{7, 1}, nil}, order{Customer{0, 1}, &Product{0, 5}}, []order{{Customer{7, 1}, nil}},
		shadowing{Customer{7, 1}, 8}, shadowing{Customer{0, 1}, 8}, preferred{Customer{7, 1}, Tagged{8}}, preferred{Customer{0, 1}, Tagged{8}},
		renamed{Customer{7, 1}, Product{42, 5}}, Chain{&Chain{nil, 1}, 2}, Chain{nil, 2}, map[string]shadowing{"a": {Customer{7, 1}, 8}},
	} {
		text, _ := json.Marshal(value)
		back := reflect.New(reflect.TypeOf(value))
		check(t, json.Unmarshal(text, back.Interface()))
		_, err := new(Grid).encodeValue(value)
		if isKept := reflect.DeepEqual(back.Elem().Interface(), value); isKept != (err == nil) {
			t.Errorf("%+v comes back as %+v, and the error is %v", value, back.Elem(), err)
		}
	}
}
