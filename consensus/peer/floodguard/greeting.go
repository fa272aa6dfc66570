package floodguard

import (
	"crypto/ed25519"
	"slices"
)

// GreetingBytes is the length of a greeting.
const GreetingBytes = ed25519.PublicKeySize + ed25519.SignatureSize

const greetingTag = "ledgerd/greet/1\x00"

func greetingMessage(realm [32]byte, to ed25519.PublicKey) []byte {
	return slices.Concat([]byte(greetingTag), realm[:], to)
}

// Greet returns the greeting with which the owner of key begins a connection to the node with the
// key to.
func Greet(key ed25519.PrivateKey, realm [32]byte, to ed25519.PublicKey) []byte {
	return slices.Concat(key.Public().(ed25519.PublicKey), ed25519.Sign(key, greetingMessage(realm, to)))
}

// Greeter returns the key of a greeting that was made for this realm and for the node self, or
// false. known is asked before the signature is verified, which is the expensive part.
func Greeter(greeting []byte, realm [32]byte, self ed25519.PublicKey, known func(ed25519.PublicKey) bool) (ed25519.PublicKey, bool) {
	if len(greeting) != GreetingBytes {
		return nil, false
	}
	key := ed25519.PublicKey(greeting[:ed25519.PublicKeySize])
	if !known(key) || !ed25519.Verify(key, greetingMessage(realm, self), greeting[ed25519.PublicKeySize:]) {
		return nil, false
	}
	return key, true
}
