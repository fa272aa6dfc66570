package home

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
)

// ErrTooOpen is returned for a secret that other users can read.
var ErrTooOpen = errors.New("other users can read it; chmod 600, and make a new secret if somebody may have read it")

// ReadSecret reads a file that only its owner may access, or returns ErrTooOpen (invariant 3).
func ReadSecret(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat() // of the open file, so that nobody can replace it before the read
	if err != nil {
		return nil, err
	}
	// Windows has no such modes. The operator must set its access lists.
	if mode := info.Mode().Perm(); mode&0o077 != 0 && runtime.GOOS != "windows" {
		return nil, fmt.Errorf("secret file %s has mode %04o: %w", path, mode, ErrTooOpen)
	}
	if info.Size() > 1<<16 {
		return nil, fmt.Errorf("secret file %s has %d bytes, which is too long for a key or a secret", path, info.Size())
	}
	data := make([]byte, info.Size())
	if _, err := f.ReadAt(data, 0); err != nil && info.Size() > 0 {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return data, nil
}

// absent returns an error if the file exists.
func absent(path string) error {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w %s: the file exists, and ledgerd never overwrites a key", ErrCannotCreate, path)
	}
	return nil
}

// NewSecret writes a secret to a new file that only its owner can read. The error is ErrCannotCreate.
func NewSecret(path string, secret []byte) error {
	if err := absent(path); err != nil {
		return err
	}
	return WriteFile(path, secret, 0o600)
}

// NewKey makes an ed25519 key and writes it to a new file, in PKCS #8 and PEM as `openssl genpkey
// -algorithm ed25519` does.
func NewKey(path string) (ed25519.PrivateKey, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return key, NewSecret(path, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

// ReadKey reads a key file of NewKey.
func ReadKey(path string) (ed25519.PrivateKey, error) {
	data, err := ReadSecret(path)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(data)
	if block == nil {
		return nil, fmt.Errorf("key %s: no PEM block", path)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("key %s: %w", path, err)
	}
	key, ok := parsed.(ed25519.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("key %s: is a %T, not ed25519", path, parsed)
	}
	return key, nil
}
