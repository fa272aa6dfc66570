package consensus

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"unicode/utf8"
)

// EncodeParams returns parameters of an application as the bytes in consensus.Spec.Apps: a JSON
// object of strings with sorted keys, or nil if there are none.
func EncodeParams(params map[string]string) []byte {
	if len(params) == 0 {
		return nil
	}
	raw, err := json.Marshal(params)
	if err != nil {
		panic(fmt.Sprintf("encode parameters: %v", err)) // strings can be encoded
	}
	return raw
}

// DecodeParams reads an application's bytes in consensus.Spec.Apps. Empty bytes have no parameters.
// All replicas must read the same, so the object is read token by token: encoding/json would accept
// other spellings of a key and the last of two values.
func DecodeParams(raw []byte) (map[string]string, error) {
	params := make(map[string]string)
	if len(raw) == 0 {
		return params, nil
	}
	if !utf8.Valid(raw) {
		return nil, errors.New("not UTF-8")
	}
	tokens := json.NewDecoder(bytes.NewReader(raw))
	if t, err := tokens.Token(); err != nil || t != json.Delim('{') {
		return nil, errors.New("not a JSON object")
	}
	for tokens.More() {
		key, err := tokens.Token()
		if err != nil {
			return nil, err
		}
		value, err := tokens.Token()
		if err != nil {
			return nil, err
		}
		name := key.(string) // of an object
		text, ok := value.(string)
		if !ok {
			return nil, fmt.Errorf("%s: %v is not a string", name, value)
		}
		if _, there := params[name]; there {
			return nil, fmt.Errorf("%s: occurs twice", name)
		}
		params[name] = text
	}
	if _, err := tokens.Token(); err != nil {
		return nil, err
	}
	if _, err := tokens.Token(); err != io.EOF {
		return nil, errors.New("data after the JSON object")
	}
	return params, nil
}

// Params returns the parameters of an application that are in force in an epoch: those that the
// segments have set since the segment that added the application. Bytes that are no
// parameters change nothing, on every replica.
func Params(segments []Segment, app string, epoch Epoch) map[string]string {
	params := make(map[string]string)
	for _, seg := range segments {
		if seg.Epoch > epoch {
			break
		}
		raw, runs := seg.Spec.Apps[app]
		if !runs {
			clear(params)
		}
		if change, err := DecodeParams(raw); err == nil {
			maps.Copy(params, change)
		}
	}
	return params
}
