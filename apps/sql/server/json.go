package server

import (
	"encoding/json"
	"strconv"

	"github.com/ncruces/go-sqlite3"
)

// jsonTextAt implements the operator #>>. SQLite's paths cannot express it, because the same step
// may be the key of an object or the index of an array.
func jsonTextAt(ctx sqlite3.Context, arg ...sqlite3.Value) {
	path, err := elementsOf(arg[1])
	if err != nil {
		ctx.ResultError(err)
		return
	}
	value := json.RawMessage(arg[0].Text())
	for _, step := range path {
		key, ok := step.(string)
		if !ok {
			return
		}
		value = jsonMember(value, key)
	}
	if len(value) == 0 || string(value) == "null" || arg[1].Type() == sqlite3.NULL {
		return
	}
	var text string
	if json.Unmarshal(value, &text) != nil {
		text = string(value)
	}
	ctx.ResultText(text)
}

// jsonMember returns a member of an object or an array, nil if there is none. A negative index
// counts from the end.
func jsonMember(value json.RawMessage, key string) json.RawMessage {
	var object map[string]json.RawMessage
	if json.Unmarshal(value, &object) == nil {
		return object[key]
	}
	var array []json.RawMessage
	n, err := strconv.Atoi(key)
	if err != nil || json.Unmarshal(value, &array) != nil || n < -len(array) || n >= len(array) {
		return nil
	}
	return array[(n+len(array))%len(array)]
}
