package logapi

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
)

// A Quantity is a number whose JSON form is a hexadecimal string, such as "0x2a".
type Quantity uint64

func (q Quantity) MarshalText() ([]byte, error) {
	return strconv.AppendUint([]byte("0x"), uint64(q), 16), nil
}

// UnmarshalJSON also accepts decimal numbers, with or without quotes.
func (q *Quantity) UnmarshalJSON(raw []byte) error {
	text := bytes.Trim(raw, `"`)
	digits, base := text, 10
	if rest, ok := cutHexPrefix(text); ok {
		digits, base = rest, 16
	}
	n, err := strconv.ParseUint(string(digits), base, 64)
	if err != nil {
		return fmt.Errorf("invalid hex or decimal integer %q", text)
	}
	*q = Quantity(n)
	return nil
}

// Bytes are bytes whose JSON form is a hexadecimal string, such as "0x00ff".
type Bytes []byte

func (b Bytes) String() string { return "0x" + hex.EncodeToString(b) }

func (b Bytes) MarshalText() ([]byte, error) { return hex.AppendEncode([]byte("0x"), b), nil }

func (b *Bytes) UnmarshalText(text []byte) (err error) {
	digits, ok := cutHexPrefix(text)
	if !ok && len(text) > 0 {
		return errors.New("hex string without 0x prefix")
	}
	*b, err = hex.AppendDecode(Bytes{}, digits)
	return err
}

func cutHexPrefix(text []byte) (digits []byte, ok bool) {
	if len(text) < 2 || !bytes.EqualFold(text[:2], []byte("0x")) {
		return text, false
	}
	return text[2:], true
}
