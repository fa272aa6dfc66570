package request

import (
	"bytes"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/specs"
)

// Names of the formats, with their versions.
const (
	fileFormat      = "ledgerd request 5"
	signatureFormat = "ledgerd signature 1"
)

// An Asked is a request with the spec that it changes. Request.Before is the hash of this spec, so
// administrators without a node can trust the list of changes.
type Asked struct {
	consensus.Request
	Last consensus.Spec
}

// file is a request file.
type file struct {
	Format   string   `json:"format"`
	Hash     string   `json:"hash"` // of the request
	Network  string   `json:"network"`
	Epoch    uint64   `json:"epoch"`
	NotAfter uint64   `json:"notAfter,omitempty"` // the last LSN at which the request is valid; absent: no limit
	Expires  string   `json:"expires,omitempty"`  // the last time of the log at which the request is valid; absent: no limit
	Changes  []string `json:"changes"`
	Spec     specForm `json:"spec"`
	Before   string   `json:"before"`  // the encoded spec that the request changes
	Request  string   `json:"request"` // the signed bytes
}

type specForm struct {
	Engine         string                   `json:"engine"`
	Faults         string                   `json:"faults"`
	Params         map[string]string        `json:"params,omitempty"`
	Quorums        consensus.Quorums        `json:"quorums,omitzero"`
	Members        []network.Member         `json:"members"`
	Servers        []network.Member         `json:"servers,omitempty"`
	Observers      []network.Member         `json:"observers,omitempty"`
	Administrators []network.Administrator  `json:"administrators"`
	Threshold      int                      `json:"threshold"`
	Banned         []network.HexKey         `json:"banned,omitempty"`
	Applications   map[string]paramsForm    `json:"applications,omitempty"`
	Rules          map[string]uint32        `json:"rules,omitempty"`
	Organisations  []consensus.Organisation `json:"organisations,omitempty"`
}

func newFile(catalog specs.Catalog, q Asked) file {
	f := file{
		Format: fileFormat, Hash: q.Hash().String(), Network: q.NetworkID.String(), Epoch: uint64(q.Epoch), NotAfter: uint64(q.NotAfter), Expires: timeOf(q.Expires),
		Spec: newSpec(q.Spec), Before: hex.EncodeToString(q.Last.Encode()), Request: hex.EncodeToString(q.Encode()),
	}
	for _, l := range Compare(catalog, q.Last, q.Spec) {
		f.Changes = append(f.Changes, l.String())
	}
	return f
}

// timeOf formats a time of the log; "" for 0.
func timeOf(unixMilli uint64) string {
	if unixMilli == 0 {
		return ""
	}
	return time.UnixMilli(int64(unixMilli)).UTC().Format("2006-01-02T15:04:05.000Z")
}

func newSpec(s consensus.Spec) specForm {
	spec := specForm{
		Engine: s.Engine, Faults: s.Faults.String(), Params: s.Params, Quorums: s.Quorums, Rules: s.Rules, Threshold: s.Threshold,
		Members: []network.Member{}, Administrators: network.Administrators(s), Organisations: s.Organisations,
	}
	for _, m := range s.Members {
		spec.Members = append(spec.Members, network.NewMember(m))
	}
	for _, m := range s.Servers {
		spec.Servers = append(spec.Servers, network.NewMember(m))
	}
	for _, m := range s.Observers {
		spec.Observers = append(spec.Observers, network.NewMember(m))
	}
	for _, k := range s.Banned {
		spec.Banned = append(spec.Banned, network.HexKey(k))
	}
	for name, params := range s.Apps {
		if spec.Applications == nil {
			spec.Applications = make(map[string]paramsForm)
		}
		spec.Applications[name] = params
	}
	return spec
}

// paramsForm shows the parameters of an application as JSON if they are valid JSON, or else as a
// hexadecimal string.
type paramsForm []byte

// MarshalJSON implements json.Marshaler.
func (p paramsForm) MarshalJSON() ([]byte, error) {
	switch {
	case len(p) == 0:
		return []byte("{}"), nil
	case json.Valid(p):
		return p, nil
	}
	return json.Marshal(fmt.Sprintf("%#x", []byte(p)))
}

// Encode returns a request as the content of a file.
func Encode(catalog specs.Catalog, q Asked) []byte { return mustIndent(newFile(catalog, q)) }

func mustIndent(v any) []byte {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false) // for readers
	if err := e.Encode(v); err != nil {
		panic(fmt.Sprintf("request: %v", err)) // all its types can be encoded
	}
	return text.Bytes()
}

// Decode reads a request file. Except for its indentation, the file must be exactly as Encode
// writes it. The error has the first line that differs from the signed bytes (invariant 1).
func Decode(catalog specs.Catalog, text []byte) (Asked, error) {
	var f struct {
		Format  string `json:"format"`
		Before  string `json:"before"`
		Request string `json:"request"`
	}
	if err := json.Unmarshal(text, &f); err != nil || f.Format != fileFormat {
		return Asked{}, fmt.Errorf("not a %q", fileFormat)
	}
	q, last, err := decodeSigned(f.Request, f.Before, consensus.DecodeRequest)
	if err != nil {
		return Asked{}, err
	}
	if q.Before != last.Hash() {
		return Asked{}, errors.New("the request does not change the configuration in \"before\"; do not sign")
	}
	return Asked{q, last}, saysTheSame(text, Encode(catalog, Asked{q, last}))
}

// decodeSigned decodes the signed bytes of a file and the spec before them, both in hexadecimal.
func decodeSigned[T any](signed, before string, decode func([]byte) (T, error)) (v T, last consensus.Spec, err error) {
	raw, err := hex.DecodeString(signed)
	spec, specErr := hex.DecodeString(before)
	if err := errors.Join(err, specErr); err != nil {
		return v, last, fmt.Errorf("its bytes are not hexadecimal: %w", err)
	}
	if v, err = decode(raw); err == nil {
		last, err = consensus.DecodeSpec(spec)
	}
	return v, last, err
}

// saysTheSame compares the text of a file with the encoding of its signed bytes. It ignores
// indentation (invariant 1).
func saysTheSame(text, encoded []byte) error {
	var have bytes.Buffer
	if err := json.Indent(&have, text, "", "  "); err != nil {
		return err
	}
	said, meant := strings.Split(strings.TrimSpace(have.String()), "\n"), strings.Split(strings.TrimSpace(string(encoded)), "\n")
	for i := range max(len(said), len(meant)) {
		if a, b := line(said, i), line(meant, i); a != b {
			return fmt.Errorf("it says %s, but the signed bytes say %s; do not sign", a, b)
		}
	}
	return nil
}

func line(lines []string, i int) string {
	if i >= len(lines) {
		return "nothing"
	}
	return strings.TrimSuffix(strings.TrimSpace(lines[i]), ",")
}

// signatureFile is an administrator's signature over a request or a recovery.
type signatureFile struct {
	Format    string         `json:"format"`
	Request   string         `json:"request"` // its hash
	Key       network.HexKey `json:"key"`
	Signature string         `json:"signature"`
}

// Signable is what administrators sign: a consensus.Request or a consensus.Recovery.
type Signable interface {
	Hash() consensus.Digest
	SigningMessage() []byte
}

// EncodeSignature returns a signature as the content of a file.
func EncodeSignature(q Signable, s consensus.Signature) []byte {
	return mustIndent(signatureFile{
		Format: signatureFormat, Request: q.Hash().String(), Key: network.HexKey(s.Key), Signature: hex.EncodeToString(s.Bytes[:]),
	})
}

// DecodeSignature reads the output of EncodeSignature. It returns an error unless the signature is
// valid for q and the key.
func DecodeSignature(q Signable, text []byte) (consensus.Signature, error) {
	var f signatureFile
	if err := decodeStrictly(text, &f); err != nil {
		return consensus.Signature{}, err
	}
	raw, err := hex.DecodeString(f.Signature)
	s := consensus.Signature{Key: ed25519.PublicKey(f.Key)}
	switch {
	case f.Format != signatureFormat:
		return consensus.Signature{}, fmt.Errorf("not a %q", signatureFormat)
	case f.Request != q.Hash().String():
		return consensus.Signature{}, fmt.Errorf("it signs request %s instead of %v", f.Request, q.Hash())
	case err != nil || len(raw) != ed25519.SignatureSize || len(s.Key) != ed25519.PublicKeySize || !ed25519.Verify(s.Key, q.SigningMessage(), raw):
		return consensus.Signature{}, fmt.Errorf("the signature does not belong to key %x", []byte(f.Key))
	}
	copy(s.Bytes[:], raw)
	return s, nil
}

// decodeStrictly decodes one JSON value without unknown keys.
func decodeStrictly(text []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected text after the JSON value")
	}
	return nil
}
