package network

import (
	"bytes"
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"slices"

	"ledgerd/consensus"
)

// Member is a member or a log server of the first segment: a consensus.Member in the file's form.
type Member struct {
	ID           uint64            `json:"id,omitempty"`           // for engines; Parse fills it in
	Name         string            `json:"name,omitempty"`         // for people: [a-z0-9-], unique
	NodeKey      HexKey            `json:"nodeKey,omitempty"`      // identifies the member
	ConsensusKey HexKey            `json:"consensusKey,omitempty"` // signs votes, if there are any
	PeerAddress  string            `json:"peerAddress,omitempty"`  // host:port for other members
	Zone         string            `json:"zone,omitempty"`         // nodes of one zone may fail together
	EngineData   map[string]string `json:"engineData,omitempty"`   // for an engine, by its name
}

// Log returns m in the log's form.
func (m Member) Log() consensus.Member {
	return consensus.Member{
		ID: m.ID, Name: m.Name, NodeKey: ed25519.PublicKey(m.NodeKey), ConsensusKey: ed25519.PublicKey(m.ConsensusKey), PeerAddress: m.PeerAddress,
		Zone: m.Zone, EngineData: m.EngineData,
	}
}

// NewMember returns m in the file's form.
func NewMember(m consensus.Member) Member {
	return Member{
		ID: m.ID, Name: m.Name, NodeKey: HexKey(m.NodeKey), ConsensusKey: HexKey(m.ConsensusKey), PeerAddress: m.PeerAddress,
		Zone: m.Zone, EngineData: m.EngineData,
	}
}

// An Administrator may sign reconfigurations of the log. The file has the key, or name=key.
type Administrator struct {
	Name string // same characters as a member's name; may be empty
	Key  HexKey
}

// MarshalText implements encoding.TextMarshaler.
func (a Administrator) MarshalText() ([]byte, error) {
	if a.Name == "" {
		return a.Key.MarshalText()
	}
	return fmt.Appendf(nil, "%s=%x", a.Name, []byte(a.Key)), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (a *Administrator) UnmarshalText(text []byte) error {
	name, key, named := bytes.Cut(text, []byte("="))
	if !named {
		name, key = nil, text
	} else if len(name) == 0 {
		return fmt.Errorf("%q has no name before the =", text)
	}
	a.Name = string(name)
	return a.Key.UnmarshalText(key)
}

// Administrators returns the administrators of a spec in the file's form.
func Administrators(s consensus.Spec) []Administrator {
	all := make([]Administrator, len(s.Admins))
	for i, key := range s.Admins {
		all[i] = Administrator{s.AdminName(key), HexKey(key)}
	}
	return all
}

// SetAdministrators replaces the administrators of a spec.
func SetAdministrators(s *consensus.Spec, all []Administrator) {
	s.Admins, s.AdminNames = nil, nil
	for _, a := range all {
		s.Admins, s.AdminNames = append(s.Admins, ed25519.PublicKey(a.Key)), append(s.AdminNames, a.Name)
	}
	if !slices.ContainsFunc(s.AdminNames, func(name string) bool { return name != "" }) {
		s.AdminNames = nil
	}
}

// HexKey is an ed25519 public key, written as 64 hexadecimal digits.
type HexKey ed25519.PublicKey

// MarshalText implements encoding.TextMarshaler.
func (k HexKey) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(k)), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *HexKey) UnmarshalText(text []byte) error {
	raw, err := hex.DecodeString(string(bytes.TrimPrefix(text, []byte("0x"))))
	if err != nil || len(raw) != ed25519.PublicKeySize {
		return fmt.Errorf("%q is not an ed25519 public key of %d hexadecimal bytes", text, ed25519.PublicKeySize)
	}
	*k = raw
	return nil
}
