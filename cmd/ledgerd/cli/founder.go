package cli

import (
	"cmp"
	"crypto"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus/network"
	"ledgerd/node/adminkey"
	"ledgerd/node/card"
	"ledgerd/node/home"
)

// issue returns the signed card of a member, and stores it in the home. It makes the missing keys.
// Before the home has a genesis, the card is a founder's.
func (c Console) issue(f memberFlags, m network.Member) (own card.Card, err error) {
	h := home.Home(f.home)
	own.Member = m
	files := []string{h.NodeKey(), h.ConsensusKey()}
	if !h.Exists() {
		lock, err := h.Make()
		if err != nil {
			return own, err
		}
		defer lock.Close()
		if err := c.equip(h, &own); err != nil {
			return own, err
		}
		files, own.Organisation = append(files, cmp.Or(f.adminKey, h.File(home.AdminKey))), f.organisation
	} else if underAuthority(h) {
		pair, err := ensureCertificate(h.File(home.TLSCert), h.File(home.TLSKey), own.NewCertificate)
		if err == nil {
			own.TLS, err = own.CertificateRequest(pair.PrivateKey.(crypto.Signer))
		}
		if err != nil {
			return own, err
		}
	}
	keys := make([]crypto.Signer, len(files))
	for i, public := range []*network.HexKey{&own.NodeKey, &own.ConsensusKey, &own.Admin}[:len(files)] {
		if files[i] == f.adminKey {
			keys[i], err = adminkey.Open(files[i])
		} else {
			keys[i], err = home.EnsureKey(files[i])
		}
		if err != nil {
			return own, err
		}
		*public = publicHalf(keys[i])
	}
	text, err := own.Sign(c.Program.Catalog(), keys...)
	if err != nil {
		return own, err
	}
	own, err = card.Parse(c.Program.Catalog(), text)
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
	server, err := ensureCertificate(h.File(home.TLSCert), h.File(home.TLSKey), own.NewCertificate)
	if err != nil {
		return err
	}
	client, err := ensureCertificate(h.File(home.ClientCert), h.File(home.ClientKey), func() ([]byte, []byte, error) {
		return access.NewCertificate(own.ClientName())
	})
	if err != nil {
		return err
	}
	if own.TLS, own.Client = server.Leaf.Raw, client.Leaf.Raw; c.chain() != nil {
		own.Account, err = c.chain().Account(h.File(home.AccountKey))
	}
	return err
}

// ensureCertificate returns a certificate with its key. If certFile is missing, it makes both.
func ensureCertificate(certFile, keyFile string, create func() (cert, key []byte, err error)) (tls.Certificate, error) {
	if missing(certFile) {
		cert, key, err := create()
		if err == nil {
			err = home.WriteFile(keyFile, key, 0o600)
		}
		if err == nil {
			err = home.WriteFile(certFile, cert, 0o644)
		}
		if err != nil {
			return tls.Certificate{}, err
		}
	}
	return tls.LoadX509KeyPair(certFile, keyFile)
}

// followCard makes a removed tls.crt of a complete home again, and names the steps that clients need
// after a change of the host.
func (c Console) followCard(h home.Home, last, own card.Card) error {
	certFile := h.File(home.TLSCert)
	if last.Host() != own.Host() {
		fmt.Fprintf(c.Stderr, "note: for clients, replace %q by %q in %s, and restart the node\n", last.Host(), own.Host(), h.Config())
		if underAuthority(h) {
			fmt.Fprintln(c.Stderr, "note: the new host needs a certificate; see `ledgerd authority issue` and `ledgerd authority install`")
		} else if !missing(certFile) {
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
	pair, err := ensureCertificate(certFile, h.File(home.TLSKey), own.NewCertificate)
	if err != nil {
		return err
	}
	fmt.Fprintf(c.Stderr, "note: made %s; give this node's clients the new %s\n", certFile, h.File(home.Bundle))
	return home.WriteFile(h.File(home.Bundle), own.Rebundle(bundle, pair.Leaf.Raw), 0o644)
}

func missing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

func publicHalf(key crypto.Signer) network.HexKey { return network.HexKey(adminkey.Public(key)) }
