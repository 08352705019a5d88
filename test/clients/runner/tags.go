// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
)

func mapMembers(value any, convert func(any) any) any {
	switch v := value.(type) {
	case []any:
		converted := make([]any, len(v))
		for i, member := range v {
			converted[i] = convert(member)
		}
		return converted
	case map[string]any:
		converted := map[string]any{}
		for key, member := range v {
			converted[convert(key).(string)] = convert(member)
		}
		return converted
	}
	return value
}

// untag converts a tagged tree to the Go value that it stands for.
func untag(tree any) any {
	leaf, isLeaf := tree.(string)
	if !isLeaf {
		return mapMembers(tree, untag)
	}
	text := leaf[2:]
	switch leaf[0] {
	case 'i':
		if integer, err := strconv.ParseInt(text, 10, 64); err == nil {
			return integer
		}
		if integer, err := strconv.ParseUint(text, 10, 64); err == nil {
			return integer
		}
		return json.Number(text)
	case 'r':
		return must(strconv.ParseFloat(text, 64))
	case 't':
		return string(must(hex.DecodeString(text)))
	}
	return must(hex.DecodeString(text))
}

// tag is the inverse of untag.
func tag(value any) any {
	switch v := value.(type) {
	case string:
		return fmt.Sprintf("t:%x", v)
	case []byte:
		return fmt.Sprintf("b:%x", v)
	case float64:
		return fmt.Sprint("r:", v)
	case int, int64, uint32, uint64, json.Number:
		return fmt.Sprint("i:", v)
	}
	return mapMembers(value, tag)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
