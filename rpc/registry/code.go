package registry

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

// codeHashes returns the hashes of code with zeros in its holes: without and with the metadata
// that the compiler has put at its end.
func codeHashes(code []byte, holes []Range) (body, whole common.Hash) {
	if len(holes) > 0 {
		code = slices.Clone(code)
		for _, h := range holes {
			if 0 <= h.Start && h.Start <= len(code) && 0 <= h.Length && h.Length <= len(code)-h.Start {
				clear(code[h.Start : h.Start+h.Length])
			}
		}
	}
	return crypto.Keccak256Hash(code[:len(code)-metadataLength(code)]), crypto.Keccak256Hash(code)
}

// metadataLength returns the length of the compiler's metadata at the end of code: a map in CBOR,
// and its length in two bytes (Solidity, "Encoding of the Metadata Hash in the Bytecode").
func metadataLength(code []byte) int {
	if len(code) < 2 {
		return 0
	}
	length := int(binary.BigEndian.Uint16(code[len(code)-2:])) + 2
	if length < 4 || length > len(code) || code[len(code)-length]>>5 != 5 { // CBOR's major type of a map
		return 0
	}
	return length
}

// signature is the text that a selector or topic is the hash of.
type signature struct{ id, text string }

// signatures returns the signature of all functions, errors and events of an ABI. An invalid ABI has none.
func signatures(raw json.RawMessage) (all []signature) {
	parsed, err := abi.JSON(bytes.NewReader(raw))
	if err != nil {
		return nil
	}
	for _, m := range parsed.Methods {
		all = append(all, signature{string(m.ID), m.Sig})
	}
	for _, e := range parsed.Errors {
		all = append(all, signature{string(e.ID[:4]), e.Sig})
	}
	for _, e := range parsed.Events {
		all = append(all, signature{string(e.ID[:]), e.Sig})
	}
	return all
}

// isSignature reports whether a text is a signature as it is hashed: with canonical names of types,
// without names of parameters and without spaces.
func isSignature(text string) bool {
	if len(text) > maxSignatureLength || strings.IndexByte(text, '(') < 1 {
		return false
	}
	method, err := ParseSignature(text)
	return err == nil && method.Sig == text
}

// ParseSignature returns the name and the inputs of a signature such as "transfer(address,uint256)".
func ParseSignature(text string) (abi.Method, error) {
	selector, err := abi.ParseSelector(text)
	if err != nil {
		return abi.Method{}, err
	}
	raw, err := json.Marshal([]abi.SelectorMarshaling{selector})
	if err != nil {
		return abi.Method{}, err
	}
	parsed, err := abi.JSON(bytes.NewReader(raw))
	return parsed.Methods[selector.Name], err
}
