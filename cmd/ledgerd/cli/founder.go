package cli

import (
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus/network"
	"ledgerd/node/card"
	"ledgerd/node/home"
)

// issue returns the signed card of a member, and stores it in the home. It makes the missing keys.
// Before the home has a genesis, the card is a founder's.
func (c Console) issue(h home.Home, m network.Member, organisation string) (card.Card, error) {
	own, files := card.Card{Member: m}, []string{h.NodeKey(), h.ConsensusKey()}
	if !h.Exists() {
		lock, err := h.Make()
		if err != nil {
			return own, err
		}
		defer lock.Close()
		if err := c.equip(h, &own); err != nil {
			return own, err
		}
		files, own.Organisation = append(files, h.File(home.AdminKey)), organisation
	}
	var keys []ed25519.PrivateKey
	for i, public := range []*network.HexKey{&own.NodeKey, &own.ConsensusKey, &own.Admin}[:len(files)] {
		key, err := home.EnsureKey(files[i])
		if err != nil {
			return own, err
		}
		keys, *public = append(keys, key), publicHalf(key)
	}
	own, err := card.Parse(c.Program.Catalog(), own.Sign(c.Program.Catalog(), keys...))
	if err != nil {
		return own, Usagef("%s has another card: %w; for another name or host, remove %s and %s there", h, err, home.TLSCert, home.ClientCert)
	}
	return own, home.WriteFile(h.File(home.MemberCard), []byte(own.Text+"\n"), 0o644)
}

// equip gives a card the certificates and the account of a home, and makes the missing ones.
func (c Console) equip(h home.Home, own *card.Card) (err error) {
	if err := (access.Record{Name: own.ClientName()}).Validate(); err != nil {
		return Usagef("--name: %w", err)
	}
	if own.TLS, err = ensureCertificate(h.File(home.TLSCert), h.File(home.TLSKey), own.NewCertificate); err != nil {
		return err
	}
	own.Client, err = ensureCertificate(h.File(home.ClientCert), h.File(home.ClientKey), func() ([]byte, []byte, error) {
		return access.NewCertificate(own.ClientName())
	})
	if err == nil && c.chain() != nil {
		own.Account, err = c.chain().Account(h.File(home.AccountKey))
	}
	return err
}

// ensureCertificate returns the certificate of a file in DER. If the file is missing, it makes a
// certificate and its key.
func ensureCertificate(certFile, keyFile string, create func() (cert, key []byte, err error)) ([]byte, error) {
	if missing(certFile) {
		cert, key, err := create()
		if err == nil {
			err = home.WriteFile(keyFile, key, 0o600)
		}
		if err == nil {
			err = home.WriteFile(certFile, cert, 0o644)
		}
		if err != nil {
			return nil, err
		}
	}
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	return pair.Certificate[0], nil
}

// followCard makes a removed tls.crt of a complete home again, and names the steps that clients need
// after a change of the host.
func (c Console) followCard(h home.Home, last, own card.Card) error {
	certFile := h.File(home.TLSCert)
	if last.Host() != own.Host() {
		fmt.Fprintf(c.Stderr, "note: for clients, replace %q by %q in %s, and restart the node\n", last.Host(), own.Host(), h.Config())
		if !missing(certFile) {
			fmt.Fprintf(c.Stderr, "note: if %s names the old host, remove it, and repeat this command\n", certFile)
		}
	}
	if !missing(certFile) {
		return nil
	}
	bundle, err := os.ReadFile(h.File(home.Bundle))
	if err != nil {
		return err
	}
	der, err := ensureCertificate(certFile, h.File(home.TLSKey), own.NewCertificate)
	if err != nil {
		return err
	}
	fmt.Fprintf(c.Stderr, "note: made %s; give this node's clients the new %s\n", certFile, h.File(home.Bundle))
	return home.WriteFile(h.File(home.Bundle), own.Rebundle(bundle, der), 0o644)
}

func missing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

func publicHalf(key ed25519.PrivateKey) network.HexKey {
	return network.HexKey(key.Public().(ed25519.PublicKey))
}
