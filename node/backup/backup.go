package backup

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"filippo.io/age"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted/s3"
	"ledgerd/consensus/network"
	"ledgerd/consensus/wait"
	"ledgerd/node/config"
	"ledgerd/node/specs"
)

var (
	// ErrBad means that an object of the backup is missing, damaged or foreign.
	ErrBad = errors.New("bad backup")
	// ErrKey means that the backup has another key, or that only one side has a key.
	ErrKey = errors.New("wrong key for the backup")
	// ErrRange means that the backup cannot restore a position, because it is too early or too late.
	ErrRange = errors.New("not in the backup")
)

// A Place says where a backup is.
type Place struct {
	URL     string // see config.CheckBackupURL
	KeyFile string // of NewKey; "": the backup is not encrypted
	Region  string // for the signatures of S3; "": us-east-1
	// Login returns the credentials for the URL of a bucket.
	Login func(address string) (engine.Login, error)
}

// PlaceOf returns the place in a node's settings.
func PlaceOf(c *config.Config) Place {
	return Place{URL: c.Backup.URL, KeyFile: c.Backup.Key, Region: c.Backup.Region, Login: c.Login}
}

// A Backup is the part of a place that belongs to one network. Its methods may be called concurrently.
type Backup struct {
	// Skipped, unless nil, gets the error of each bad object for which a reader has tried another one. Set it
	// before the first call.
	Skipped func(error)
	// Catalog has the formats of the closed files, for Verify and for a Point.
	Catalog specs.Catalog
	// Expected has closed files that Verify must find although no snapshot may name them yet, by application.
	Expected map[string][]filestore.Name

	url     string
	store   store
	keys    *keys
	genesis *network.Genesis

	known sync.Map // the verified *segment by its dir
	// sound, unless nil, gets each sound object that is read, decrypted and with its signature.
	sound func(name string, signed []byte) error
}

// view returns the same backup without the callbacks.
func (b *Backup) view() *Backup {
	return &Backup{Catalog: b.Catalog, Expected: b.Expected, url: b.url, store: b.store, keys: b.keys, genesis: b.genesis}
}

// Open returns the backup of a network, without asking the place. The caller closes it. Errors: ErrKey,
// home.ErrTooOpen, and the errors of reading the key.
func Open(p Place, g *network.Genesis) (*Backup, error) {
	if err := config.CheckBackupURL(p.URL); err != nil {
		return nil, fmt.Errorf("the backup's URL: %w", err)
	}
	b := &Backup{url: p.URL, store: &bucket{place: p}, keys: &keys{file: p.KeyFile}, genesis: g}
	if filepath.IsAbs(p.URL) {
		b.store = directory(p.URL)
	}
	if _, err := b.keys.reload(); err != nil {
		return nil, err
	}
	return b, nil
}

// Find is Open for a network that the place has already. id is the beginning of the network's id in
// hexadecimal, and may be empty if the place has one network. The key may be an offline recipient's.
// Further errors: ErrBad, consensus.ErrWrongNetwork, consensus.ErrVersion.
func Find(ctx context.Context, p Place, id string) (*Backup, error) {
	b, err := Open(p, nil)
	if err != nil {
		return nil, err
	}
	if err := b.find(ctx, id); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

// networksDir has the genesis of each network.
const networksDir = "networks"

func (b *Backup) find(ctx context.Context, id string) error {
	objects, err := b.store.list(ctx, networksDir)
	if err == nil && len(objects) == 0 {
		objects, err = b.store.list(ctx, copyName(networksDir, 1))
	}
	if err != nil {
		return b.failed("list", networksDir, err)
	}
	var all, found []string
	for _, o := range objects {
		name := path.Base(o.Key)
		if len(name) != 2*len(consensus.NetworkID{}) { // such as .DS_Store
			continue
		}
		if all = append(all, name); strings.HasPrefix(name, id) {
			found = append(found, name)
		}
	}
	switch {
	case len(all) == 0:
		return fmt.Errorf("%w: %s has no backup", ErrBad, b.url)
	case len(found) != 1:
		return fmt.Errorf("%w: want exactly one network that begins with %q, and %s has %.70q", consensus.ErrWrongNetwork, id, b.url, all)
	}
	if err := b.unlock(ctx, found[0]); err != nil {
		return err
	}
	name := networksDir + "/" + found[0]
	text, err := b.get(ctx, name, anyWriter)
	if err != nil {
		return err
	}
	if b.genesis, err = network.Parse(text); err != nil {
		return b.bad(name, "is no genesis: %w", err)
	} else if b.genesis.ID.String() != found[0] {
		return b.bad(name, "is the genesis of another network")
	}
	return nil
}

// Genesis returns the genesis of the network.
func (b *Backup) Genesis() *network.Genesis { return b.genesis }

// URL returns the place.
func (b *Backup) URL() string { return b.url }

// Close ends the connections.
func (b *Backup) Close() error { return b.store.Close() }

func (b *Backup) failed(verb, name string, err error) error {
	return fmt.Errorf("%s %s/%s: %w", verb, b.url, name, err)
}

// A damage is an ErrBad or an ErrKey that is the fault of one object. A changed bit in the header of age
// looks like another key.
type damage struct {
	error
	name string // of the object, or a snapshotName
}

func (d damage) Unwrap() error { return d.error }

func damaged(err error) bool { return errors.As(err, new(damage)) }

func (b *Backup) skip(err error) {
	if b.Skipped != nil {
		b.Skipped(err)
	}
}

// bad returns an ErrBad about an object.
func (b *Backup) bad(name, format string, args ...any) error {
	return damage{fmt.Errorf("%w: %s/%s "+format, append([]any{ErrBad, b.url, name}, args...)...), name}
}

const (
	magicPrefix = "ledgerd backup "
	format      = 1
	magic       = magicPrefix + "1\n"
	headerBytes = len(magic) + ed25519.PublicKeySize + ed25519.SignatureSize

	ageMagic = "age-encryption.org/"
)

func signedMessage(name string, content []byte) []byte {
	sum := sha256.Sum256(content)
	return slices.Concat([]byte("ledgerd/backup/1\x00"), sum[:], []byte(name))
}

// An object has up to maxCopies copies. Number 0 has the object's own name.
const copiesDir, maxCopies = "copies", 4

func copyName(name string, n int) string {
	if n == 0 {
		return name
	}
	return fmt.Sprintf("%s/%d/%s", copiesDir, n, name)
}

// put signs, encrypts and stores an object, unless it exists.
func (b *Backup) put(ctx context.Context, key ed25519.PrivateKey, name string, content []byte) error {
	return b.putCopy(ctx, key, name, 0, content, false)
}

func (b *Backup) putCopy(ctx context.Context, key ed25519.PrivateKey, name string, n int, content []byte, replace bool) error {
	header := []byte(magic)
	if !isFile(name) {
		header = slices.Concat(header, key.Public().(ed25519.PublicKey), ed25519.Sign(key, signedMessage(name, content)))
	}
	data, err := b.keys.encrypt(name, append(header, content...))
	if err != nil {
		return b.failed("encrypt", name, err)
	}
	if err := b.store.put(ctx, copyName(name, n), data, replace); err != nil {
		return b.failed("write", copyName(name, n), err)
	}
	return nil
}

// A check judges an object whose signature matches.
type check func(name string, content []byte, signer ed25519.PublicKey) error

func anyWriter(string, []byte, ed25519.PublicKey) error { return nil }

// get returns the content of the first sound copy of an object. A missing object is both a damage and an
// s3.ErrNoObject.
func (b *Backup) get(ctx context.Context, name string, check check) ([]byte, error) {
	content, err := b.getCopy(ctx, name, 0, check)
	for n := 1; n < maxCopies && damaged(err); n++ {
		other, failed := b.getCopy(ctx, name, n, check)
		if errors.Is(failed, s3.ErrNoObject) {
			break
		}
		content, err = other, failed
	}
	return content, err
}

// errUnreadable is part of a damage that nobody has seen, so the object may turn out to be sound.
var errUnreadable = errors.New("cannot be read, although other objects can")

// An object is read so many times, with growing pauses, before a failure counts as damage.
const readAttempts, readPause = 3, 500 * time.Millisecond

// fetch returns the stored bytes of a copy. A store with checksums of its own does not serve a damaged object,
// and each store has another error for that. So an object is damaged if its reads keep failing while the place
// serves the genesis. Timeouts and throttling prove nothing.
func (b *Backup) fetch(ctx context.Context, name string, n int) ([]byte, error) {
	for attempt := 1; ; attempt++ {
		data, err := b.store.get(ctx, copyName(name, n))
		switch {
		case err == nil:
			return data, nil
		case errors.Is(err, s3.ErrNoObject):
			return nil, b.bad(name, "is missing: %w", err)
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, s3.ErrBusy) && attempt == readAttempts, !b.servesGenesis(ctx, name):
			return nil, b.failed("read", copyName(name, n), err)
		case attempt == readAttempts:
			return nil, b.bad(name, "%w: %v", errUnreadable, err)
		}
		if err := wait.Sleep(ctx, time.Duration(attempt)*readPause); err != nil {
			return nil, err
		}
	}
}

// servesGenesis reports whether the place serves a copy of the genesis. During Find, name is the genesis's.
func (b *Backup) servesGenesis(ctx context.Context, name string) bool {
	if b.genesis != nil {
		name = networksDir + "/" + b.genesis.ID.String()
	}
	for n := range vitalCopies {
		if _, err := b.store.get(ctx, copyName(name, n)); err == nil {
			return true
		}
	}
	return false
}

func (b *Backup) getCopy(ctx context.Context, name string, n int, check check) ([]byte, error) {
	data, err := b.fetch(ctx, name, n)
	if err != nil {
		return nil, err
	}
	if data, err = b.decrypt(name, data); err != nil {
		return nil, damage{err, name}
	}
	content, signer, err := b.unwrap(name, data)
	if err != nil {
		return nil, err
	}
	if err = check(name, content, signer); err == nil && b.sound != nil {
		err = b.sound(name, data)
	}
	return content, err
}

// unwrap verifies the header of a decrypted object. A closed file has no signer (invariant 10).
func (b *Backup) unwrap(name string, data []byte) (content []byte, signer ed25519.PublicKey, _ error) {
	if content, ok := bytes.CutPrefix(data, []byte(magic)); ok && isFile(name) {
		return content, nil, nil
	}
	var version uint32
	if _, err := fmt.Sscanf(string(data[:min(len(data), 32)]), magicPrefix+"%d\n", &version); err != nil || len(data) < headerBytes || isFile(name) {
		return nil, nil, b.bad(name, "is damaged, or no object of a backup")
	}
	signer, content = data[len(magic):][:ed25519.PublicKeySize], data[headerBytes:]
	signed := ed25519.Verify(signer, signedMessage(name, content), data[headerBytes-ed25519.SignatureSize:headerBytes])
	if err := consensus.CheckVersion("the backup's object "+name, version, format); err != nil && !signed { // the signed message has the version too
		return nil, nil, err
	} else if err != nil || !signed {
		return nil, nil, b.bad(name, "is damaged or foreign: its signature does not match its name and content")
	}
	return content, signer, nil
}

func (b *Backup) decrypt(name string, data []byte) ([]byte, error) {
	ring := b.keys.ring.Load()
	switch encrypted := bytes.HasPrefix(data, []byte(ageMagic)); {
	case ring == nil && encrypted:
		return nil, fmt.Errorf("%w: %s/%s is encrypted, and no key was given", ErrKey, b.url, name)
	case ring == nil:
		return data, nil
	case bytes.HasPrefix(data, []byte(magicPrefix)):
		return nil, fmt.Errorf("%w: %s/%s is not encrypted, but a key was given", ErrKey, b.url, name)
	}
	var secrets []age.Identity
	for _, secret := range ring.secrets {
		secrets = append(secrets, secret)
	}
	r, err := age.Decrypt(bytes.NewReader(data), secrets...)
	if _, other := errors.AsType[*age.NoIdentityMatchError](err); other {
		return nil, fmt.Errorf("%w: %s/%s is encrypted with another key", ErrKey, b.url, name)
	}
	if err == nil {
		data, err = io.ReadAll(r)
	}
	if err != nil {
		return nil, b.bad(name, "is damaged: %v", err)
	}
	return data, nil
}
