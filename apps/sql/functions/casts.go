package functions

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ncruces/go-sqlite3"
)

var castFunctions = []scalar{
	{"to_numeric", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		d, err := parseDecimal(arg[0].Text())
		ctx.ResultText(textOf(d, err))
		return err
	}},
	{"to_integer", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		if arg[0].Type() == sqlite3.INTEGER {
			ctx.ResultInt64(arg[0].Int64())
			return nil
		}
		if arg[0].Type() == sqlite3.FLOAT && math.Abs(arg[0].Float()) < 1<<63 {
			ctx.ResultInt64(int64(math.RoundToEven(arg[0].Float())))
			return nil
		}
		d, err := parseDecimal(arg[0].Text())
		if err != nil || arg[0].Type() == sqlite3.TEXT && d.scale > 0 && !strings.Contains(arg[0].Text(), ".") {
			return fmt.Errorf("invalid input syntax for type integer: %q", arg[0].Text())
		}
		if d = d.rescale(0); !d.coefficient.IsInt64() {
			return errors.New("value overflows integer")
		}
		ctx.ResultInt64(d.coefficient.Int64())
		return nil
	}},
	{"float_text", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		ctx.ResultRawText(AppendFloat(nil, arg[0].Float()))
		return nil
	}},
	{"numeric_fit", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error { // value, precision, scale
		d, err := parseDecimal(arg[0].Text())
		if err != nil {
			return err
		}
		if d = d.rescale(max(0, min(arg[2].Int(), maxScale))); d.coefficient.CmpAbs(power10(min(arg[1].Int(), maxDigits))) >= 0 {
			return errors.New("numeric field overflow")
		}
		ctx.ResultText(d.String())
		return nil
	}},
	{"json_text", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) (err error) {
		text := arg[0].Text()
		if text == "null" {
			return nil
		}
		if strings.HasPrefix(text, `"`) {
			err = json.Unmarshal([]byte(text), &text)
		}
		ctx.ResultText(text)
		return err
	}},
	{"checksummed", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error { // EIP-55
		text := arg[0].Text()
		if common.IsHexAddress(text) {
			text = common.HexToAddress(text).Hex()
		}
		ctx.ResultText(text)
		return nil
	}},
	{"to_boolean", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		if arg[0].Type() != sqlite3.TEXT {
			ctx.ResultBool(arg[0].Bool())
			return nil
		}
		switch strings.ToLower(strings.TrimSpace(arg[0].Text())) {
		case "t", "true", "y", "yes", "on", "1":
			ctx.ResultBool(true)
		case "f", "false", "n", "no", "off", "0":
			ctx.ResultBool(false)
		default:
			return fmt.Errorf("invalid input syntax for type boolean: %q", arg[0].Text())
		}
		return nil
	}},
	{"to_bytea", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		binary := arg[0].Type() == sqlite3.BLOB
		text, isHex := strings.CutPrefix(arg[0].Text(), `\x`)
		if !isHex || binary {
			ctx.ResultBlob(append([]byte{}, arg[0].RawBlob()...)) // nil would be NULL
			return nil
		}
		raw, err := hex.DecodeString(text)
		ctx.ResultBlob(raw)
		return err
	}},
}
