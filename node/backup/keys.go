package backup

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"filippo.io/age"

	"ledgerd/node/home"
)

// A keyring is the content of a key file: a secret or a public key of age in each line. It is not changed
// once it is shared.
type keyring struct {
	text       []byte
	secrets    []*age.HybridIdentity  // the first one encrypts, and all of them decrypt
	recipients []*age.HybridRecipient // may read the keyring in the place
}

// maxKeyringBytes is the limit of home.ReadSecret. It suffices for about 800 keys.
const maxKeyringBytes = 1 << 16

// parseKeyring never repeats a line in its error, because the line may be a secret.
func parseKeyring(text []byte) (*keyring, error) {
	if len(text) > maxKeyringBytes {
		return nil, errors.New("too many keys; begin a new backup with a new key file")
	}
	r := &keyring{text: text}
	for i, line := range strings.Split(string(text), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		} else if secret, err := age.ParseHybridIdentity(line); err == nil {
			r.secrets = append(r.secrets, secret)
		} else if public, err := age.ParseHybridRecipient(line); err == nil {
			r.recipients = append(r.recipients, public)
		} else {
			return nil, fmt.Errorf("line %d is no key of `ledgerd backup key` or of age-keygen -pq", i+1)
		}
	}
	return r, nil
}

// readKeyring returns a keyring with at least one secret. It returns last, which may be nil, if the file has
// not changed.
func readKeyring(file string, last *keyring) (*keyring, error) {
	text, err := home.ReadSecret(file)
	if err != nil {
		return nil, fmt.Errorf("the backup's key: %w", err)
	} else if last != nil && bytes.Equal(text, last.text) {
		return last, nil
	}
	r, err := parseKeyring(text)
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %v", ErrKey, file, err)
	} else if len(r.secrets) == 0 {
		return nil, fmt.Errorf("%w: %s has no secret key", ErrKey, file)
	}
	return r, nil
}

func readRecipients(files []string) (all []*age.HybridRecipient, err error) {
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrKey, err)
		}
		r, err := parseKeyring(text)
		if err != nil || len(r.secrets) > 0 || len(r.recipients) == 0 {
			return nil, fmt.Errorf("%w: %s must have only public keys, as `ledgerd backup key --public` writes them", ErrKey, file)
		}
		all = append(all, r.recipients...)
	}
	return all, nil
}

// KeyOptions of NewKey.
type KeyOptions struct {
	Rotate bool // the file exists, and keeps its keys for the old objects
	// Recipients, unless nil, replaces the offline recipients by the public keys in these files.
	Recipients []string
}

// NewKey makes a key for Place.KeyFile, and returns its public key as a line. Errors: home.ErrCannotCreate,
// ErrKey, and as of home.ReadSecret.
func NewKey(file string, opts KeyOptions) (public []byte, err error) {
	r, write := new(keyring), home.NewSecret
	if opts.Rotate {
		if r, err = readKeyring(file, nil); err == nil {
			file, err = filepath.EvalSymlinks(file)
		}
		write = func(file string, text []byte) error { return home.WriteFile(file, text, 0o600) }
	}
	if err == nil && opts.Recipients != nil {
		r.recipients, err = readRecipients(opts.Recipients)
	}
	if err != nil {
		return nil, err
	}
	secret, err := age.GenerateHybridIdentity()
	if err != nil {
		return nil, err
	}
	text := fmt.Appendln(nil, secret)
	for _, old := range r.secrets {
		text = fmt.Appendln(text, old)
	}
	for _, recipient := range r.recipients {
		text = fmt.Appendln(text, recipient)
	}
	if _, err := parseKeyring(text); err != nil {
		return nil, fmt.Errorf("%w %s: %v", home.ErrCannotCreate, file, err)
	}
	return fmt.Appendln(nil, secret.Recipient()), write(file, text)
}

// keyID names a key in the place, without revealing its public key.
func keyID(secret *age.HybridIdentity) string {
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte("ledgerd/backup/key\x00"+secret.String())))
}

func (r *keyring) ids() map[string]bool {
	all := make(map[string]bool)
	for _, secret := range r.secrets {
		all[keyID(secret)] = true
	}
	return all
}

// keysDir has the keyrings of each network.
const keysDir = "keys"

// keys are the keys of an encrypted Backup.
type keys struct {
	file   string // "": the keyring stays as it is
	ring   atomic.Pointer[keyring]
	stored atomic.Pointer[[]string] // the names of the keyrings in the place, as of the last listing
}

// reload returns the keyring as the file has it now, or nil without encryption.
func (k *keys) reload() (*keyring, error) {
	last := k.ring.Load()
	if k.file == "" {
		return last, nil
	}
	r, err := readKeyring(k.file, last)
	if err != nil || r == last {
		return r, err
	}
	if has := r.ids(); last != nil && slices.ContainsFunc(last.secrets, func(old *age.HybridIdentity) bool { return !has[keyID(old)] }) {
		return nil, fmt.Errorf("%w: %s has lost a key that old objects may need; put it back, or restart the node", ErrKey, k.file)
	}
	k.ring.CompareAndSwap(last, r)
	return r, nil
}

// current is reload, but refuses a keyring that a rotation has replaced (invariant 9).
func (k *keys) current() (*keyring, error) {
	stored := k.stored.Load()
	r, err := k.reload()
	if err != nil || stored == nil {
		return r, err
	}
	has := r.ids()
	for _, name := range *stored {
		if id, _, _ := strings.Cut(path.Base(name), "-"); !has[id] {
			return nil, fmt.Errorf("%w: the object %s names a key that the key file lacks; use the file of the last rotation", ErrKey, name)
		}
	}
	return r, nil
}

// encrypt returns the stored form of a signed object.
func (k *keys) encrypt(name string, data []byte) ([]byte, error) {
	r, err := k.current()
	if err != nil || r == nil {
		return data, err
	}
	to := []*age.HybridRecipient{r.secrets[0].Recipient()}
	if strings.HasPrefix(name, keysDir+"/") {
		to = append(to, r.recipients...)
	}
	return encryptFor(to, data)
}

func encryptFor(recipients []*age.HybridRecipient, data []byte) ([]byte, error) {
	var to []age.Recipient
	for _, r := range recipients {
		to = append(to, r)
	}
	sealed := bytes.NewBuffer(make([]byte, 0, len(data)+len(data)>>10+2048*len(to)))
	w, err := age.Encrypt(sealed, to...)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(data)
	err = errors.Join(err, w.Close())
	return sealed.Bytes(), err
}

// listKeyrings returns the names of a network's keyrings in a folder, which is keysDir or a copy of it.
func (b *Backup) listKeyrings(ctx context.Context, dir, network string) (names []string, err error) {
	objects, err := b.store.list(ctx, dir+"/"+network)
	if err != nil {
		return nil, b.failed("list", dir, err)
	}
	for _, o := range objects {
		if leaf := path.Base(o.Key); len(leaf) == 65 && leaf[32] == '-' {
			names = append(names, path.Join(keysDir, network, leaf))
		}
	}
	return names, nil
}

// unlock gives an offline recipient the keys that the place has for it. Anybody may have written these
// keyrings, so a Writer never uses them.
func (b *Backup) unlock(ctx context.Context, network string) error {
	own := b.keys.ring.Load()
	if own == nil {
		return nil
	}
	names, err := b.listKeyrings(ctx, keysDir, network)
	if err != nil {
		return err
	}
	copies, err := b.listKeyrings(ctx, copyName(keysDir, 1), network)
	if err != nil {
		return err
	}
	names = slices.Compact(slices.Sorted(slices.Values(append(names, copies...))))
	mine := func(r *age.HybridRecipient) bool { return r.String() == own.secrets[0].Recipient().String() }
	var found []*keyring
	for _, name := range names {
		text, err := b.get(ctx, name, anyWriter)
		if err != nil && !damaged(err) { // damage shows when an object needs the key
			return err
		} else if r, err := parseKeyring(text); err == nil && slices.ContainsFunc(r.recipients, mine) {
			found = append(found, r)
		}
	}
	slices.SortStableFunc(found, func(x, y *keyring) int { return len(y.secrets) - len(x.secrets) }) // the newest first
	all := new(keyring)
	for _, r := range append(found, own) {
		all.secrets = append(all.secrets, r.secrets...)
	}
	b.keys = new(keys)
	b.keys.ring.Store(all)
	b.keys.stored.Store(&names)
	return nil
}

// joinKeys stores the keyring, unless it is a single key as in 1.0. reread checks a stored one.
func (w *Writer) joinKeys(ctx context.Context, reread bool) error {
	b, network := w.backup, w.backup.genesis.ID.String()
	if b.keys.ring.Load() == nil {
		return nil
	}
	names, err := b.listKeyrings(ctx, keysDir, network)
	if err != nil {
		return err
	}
	b.keys.stored.Store(&names)
	r, err := b.keys.current()
	if err != nil {
		return err
	}
	name := fmt.Sprintf("%s/%s/%s-%.16x", keysDir, network, keyID(r.secrets[0]), sha256.Sum256(r.text))
	if len(r.secrets)+len(r.recipients) > 1 && (reread || r != w.joined.Load() || !slices.Contains(names, name)) {
		err = w.mend(ctx, name, r.text, vitalCopies, func(name string, content []byte, _ ed25519.PublicKey) error {
			if !bytes.Equal(content, r.text) {
				return b.bad(name, "is not the keyring of its name")
			}
			return nil
		})
	}
	if err == nil && w.joined.Swap(r) != r {
		w.opts.Logger.Info("the backup uses its key file", "keys", len(r.secrets), "recipients", len(r.recipients))
	}
	return err
}
