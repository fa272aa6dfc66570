package snapshot

import (
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// ErrUnproven means that too few members have signed a state, or that an application does not trust
// the maker of the file.
var ErrUnproven = errors.New("the snapshot is not proven")

// An Attestation says that a state has a state hash at one place of the log.
type Attestation struct {
	Network   consensus.NetworkID
	LSN       consensus.LSN
	Digest    consensus.Digest // of the log at LSN
	State     string           // an apply.StateName, or consensus.AppLog for the log's own state
	StateHash consensus.Digest
}

// fileState is the State of the attestation by which a maker signs its file.
const fileState = "/file"

// ClosedFile follows an apply.StateName in the State of an attestation about a closed file. The file's ID follows in
// decimal, and StateHash is the hash in its name.
const ClosedFile = "/closed/"

func attestationOf(log store.LogState, state string, stateHash consensus.Digest) Attestation {
	return Attestation{log.Network, log.LSN, log.Digest(), state, stateHash}
}

func (s Attestation) message() []byte {
	b := binary.BigEndian.AppendUint64(append([]byte("ledgerd/state/1\x00"), s.Network[:]...), uint64(s.LSN))
	return slices.Concat(b, s.Digest[:], s.StateHash[:], []byte(s.State))
}

// A Signature is a node's signature of an Attestation.
type Signature struct {
	Key       ed25519.PublicKey // the node key
	Signature []byte
}

// Sign signs the attestation with a node key.
func (s Attestation) Sign(key ed25519.PrivateKey) Signature {
	return Signature{key.Public().(ed25519.PublicKey), ed25519.Sign(key, s.message())}
}

// SignedBy reports whether a signature is valid for the attestation.
func (s Attestation) SignedBy(by Signature) bool {
	return len(by.Key) == ed25519.PublicKeySize && ed25519.Verify(by.Key, s.message(), by.Signature)
}

// Proven reports whether one more member of a spec than may be Byzantine has signed the attestation.
func (s Attestation) Proven(spec consensus.Spec, signatures []Signature) bool {
	signers := 0
	for _, m := range spec.Members {
		i := slices.IndexFunc(signatures, func(by Signature) bool { return by.Key.Equal(m.NodeKey) })
		if i >= 0 && s.SignedBy(signatures[i]) {
			signers++
		}
	}
	return signers > spec.MaxByzantine()
}

// Attestation returns what the file says about an application, or about the log for consensus.AppLog,
// with the signatures that the maker has collected. File.RestoreApp checks that the content has
// this state hash.
func (f *File) Attestation(app string) (Attestation, []Signature) {
	p := f.parts[app]
	if app == consensus.AppLog {
		return attestationOf(f.State, app, f.State.StateHash()), f.table.LogSignatures
	}
	return attestationOf(f.State, apply.StateName(f.State.Segments, app), p.StateHash), p.Signatures
}

// ListAttestation is Attestation for the newest closed file of an application. It is needed only if the state hash
// does not prove the names of the files (filestore.Format.Chained).
func (f *File) ListAttestation(kind apps.Kind) (a Attestation, _ []Signature, needed bool) {
	a, needed = listAttestation(f.State, kind, f.Files[kind.Name])
	return a, f.parts[kind.Name].ListSignatures, needed
}

func listAttestation(log store.LogState, kind apps.Kind, list filestore.List) (_ Attestation, needed bool) {
	if kind.Files == nil || !kind.Files.Chained || len(list.Closed) == 0 {
		return Attestation{}, false
	}
	newest := list.Closed[len(list.Closed)-1]
	return attestationOf(log, fmt.Sprint(apply.StateName(log.Segments, kind.Name), ClosedFile, newest.ID), newest.Hash), true
}

// Maker returns the key of the node that has signed the file's bytes, or nil.
func (f *File) Maker() ed25519.PublicKey {
	if attestationOf(f.State, fileState, f.content).SignedBy(f.table.Maker) {
		return f.table.Maker.Key
	}
	return nil
}
