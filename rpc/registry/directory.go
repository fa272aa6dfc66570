package registry

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/ethereum/go-ethereum/crypto"
)

// MaxFileBytes bounds a file that a client uploads.
const MaxFileBytes = 64 << 20

// ReadDir calls file for each file of a build directory that Parse accepts, such as those in
// Foundry's out or Hardhat's artifacts. Foundry's directory has no sources, so ReadDir looks for
// them in the two directories above, and calls source for those with the hash that the compiler names.
// A file of more than maxBytes is an error.
func ReadDir(dir string, maxBytes int64, file, source func(raw []byte) error) error {
	seen := make(map[string]bool)
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return fmt.Errorf("registry: %w", err)
		}
		if !d.Type().IsRegular() || filepath.Ext(path) != ".json" {
			return nil
		}
		if info, err := d.Info(); err != nil || info.Size() > maxBytes {
			return fmt.Errorf("registry: %s is larger than %d bytes, or gone", path, maxBytes)
		}
		raw, err := os.ReadFile(path)
		if err != nil {
			return fmt.Errorf("registry: %w", err)
		}
		contracts, _, err := Parse(raw)
		if errors.Is(err, ErrNoArtifact) {
			return nil
		}
		if err = errors.Join(err, file(raw)); err != nil {
			return err
		}
		for _, c := range contracts {
			for _, text := range above(dir, c, seen) {
				if err := source(text); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// above returns the sources of a contract in the two directories above dir that were not seen yet.
func above(dir string, c *Contract, seen map[string]bool) (texts [][]byte) {
	absolute, err := filepath.Abs(dir)
	if err != nil {
		return nil
	}
	for path, want := range c.Sources {
		if seen[path] || !filepath.IsLocal(path) || strings.HasPrefix(path, ".") {
			continue
		}
		seen[path] = true
		for _, root := range []string{filepath.Dir(absolute), filepath.Dir(filepath.Dir(absolute))} {
			text, err := os.ReadFile(filepath.Join(root, path))
			if err == nil && hex.EncodeToString(crypto.Keccak256(text)) == hex.EncodeToString(want[:]) {
				texts = append(texts, text)
				break
			}
		}
	}
	return texts
}
