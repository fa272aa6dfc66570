// Package adminkey signs with the ed25519 key of an administrator, which is in a file or in ssh-agent.
//
// As with `ssh-keygen -Y sign`, the file of an OpenSSH public key stands for the private key in the agent.
// An agent's signature of the type ssh-ed25519 is a plain ed25519 signature of the message (RFC 8709 §6),
// so the nodes need not know where a key is. Every message begins with "ledgerd/", which no login of SSH does.
package adminkey

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"fmt"
	"io"
	"net"
	"os"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"ledgerd/consensus"
	"ledgerd/node/home"
)

// Open returns the key of a file: a private key as in home.ReadKey, whose errors it returns, or an OpenSSH
// public key. Only a signature connects to the agent, at the socket in the variable SSH_AUTH_SOCK.
func Open(path string) (crypto.Signer, error) {
	var text []byte
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() { // a pipe can be read only once
		text, _ = os.ReadFile(path) // ReadKey reports the error
	}
	public, _, _, _, err := ssh.ParseAuthorizedKey(text)
	switch {
	case bytes.Contains(text, []byte("BEGIN OPENSSH PRIVATE KEY")):
		return nil, fmt.Errorf("key %s: load it with `ssh-add %[1]s`, and name its public half, %[1]s.pub", path)
	case err != nil:
		return home.ReadKey(path)
	case public.Type() != ssh.KeyAlgoED25519:
		return nil, fmt.Errorf("key %s has the type %s, and administrators need ssh-ed25519; on a hardware token, use its OpenPGP or PIV function, not FIDO", path, public.Type())
	}
	return agentKey{path, os.Getenv("SSH_AUTH_SOCK"), public}, nil
}

// Public returns the public half of a key of Open.
func Public(key crypto.Signer) ed25519.PublicKey { return key.Public().(ed25519.PublicKey) }

// Sign signs a message with a key of Open. It waits while an agent asks its user for a PIN or a touch.
func Sign(key crypto.Signer, message []byte) (consensus.Signature, error) {
	raw, err := key.Sign(nil, message, crypto.Hash(0))
	if err != nil {
		return consensus.Signature{}, err
	}
	return consensus.Signature{Key: Public(key), Bytes: [ed25519.SignatureSize]byte(raw)}, nil
}

// An agentKey is a key in ssh-agent. It implements crypto.Signer as ed25519.PrivateKey does.
type agentKey struct {
	path, socket string
	public       ssh.PublicKey
}

func (k agentKey) Public() crypto.PublicKey { return k.public.(ssh.CryptoPublicKey).CryptoPublicKey() }

func (k agentKey) Sign(_ io.Reader, message []byte, _ crypto.SignerOpts) ([]byte, error) {
	if k.socket == "" {
		return nil, fmt.Errorf("%s is a public key, so ssh-agent must sign, but SSH_AUTH_SOCK is not set", k.path)
	}
	conn, err := net.Dial("unix", k.socket)
	if err != nil {
		return nil, fmt.Errorf("connect to ssh-agent: %w", err)
	}
	defer conn.Close()
	signature, err := agent.NewClient(conn).Sign(k.public, message)
	if err == nil {
		err = k.public.Verify(message, signature)
	}
	if err != nil {
		return nil, fmt.Errorf("ssh-agent has not signed with the key of %s; check that `ssh-add -l` lists %s, and confirm if it asks: %w", k.path, ssh.FingerprintSHA256(k.public), err)
	}
	return signature.Blob, nil
}
