package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/node/home"
	"ledgerd/rpc/listen"
)

const (
	slowSync    = 50 * time.Millisecond // every write of a client waits for a sync
	renewBefore = 30 * 24 * time.Hour
)

func (e *exam) checkKeys() {
	h := e.Home
	secrets := []string{h.Next().NodeKey(), h.Next().ConsensusKey()}
	names, _ := fs.Glob(os.DirFS(string(h)), "*.key") // the pattern is valid
	for _, name := range names {
		secrets = append(secrets, h.File(name))
	}
	for _, name := range e.Config.Ports() {
		secrets = append(secrets, e.Config.Port(name).Key)
	}
	secrets = append(secrets, e.Config.HostSecrets(h.Config())...)
	for _, path := range slices.Compact(slices.Sorted(slices.Values(secrets))) {
		if permits(path, 0o077) {
			e.add(problem, "keys", "run chmod 600 "+path+", and replace the key if somebody may have read it", "other users can access %s", path)
		}
	}
	for _, path := range []string{string(h), h.Config(), h.Genesis()} {
		if permits(path, 0o002) {
			e.add(problem, "keys", "run chmod o-w "+path, "all users can change %s", path)
		}
	}
	if _, err := home.ReadKey(h.ConsensusKey()); err != nil && slices.Contains(secrets, h.ConsensusKey()) && !permits(h.ConsensusKey(), 0o077) {
		e.add(problem, "keys", "restore the file from a backup", "%v", err)
	}
	e.otherwise("keys", "only their owner can read them")
	if _, err := os.Stat(h.File(home.AdminKey)); err == nil {
		e.add(warning, "keys", "move it to another machine; `ledgerd keys sign` needs no node", "the administrator's key is in the node's home, %s", h.File(home.AdminKey))
	}
	for _, name := range []string{home.AccountKey, home.ClientKey} {
		if _, err := os.Stat(h.File(name)); err == nil {
			e.add(warning, "keys", "move it to another machine; the node does not need it", "%s administers for your organisation, and is in the node's home", h.File(name))
		}
	}
	if _, err := os.Stat(h.Next().NodeKey()); err == nil {
		e.add(warning, "keys", "sign and send the request of `ledgerd keys rotate`, and let the node run", "a rotation is pending in %s", h.Next())
	}
}

func (e *exam) checkDirs() {
	for _, dir := range e.Home.Exposed() {
		advice := fmt.Sprintf("run chmod %o %s, and replace the clients' tokens if somebody may have read the data", home.DirMode(), dir)
		e.add(problem, "folders", advice, "other users can access %s", dir)
	}
	if other := e.Home.SharedFor(); other != "" {
		advice := fmt.Sprintf("if only the node uses it, run chmod %o %s", home.DirMode(), e.Home)
		e.add(warning, "folders", advice, "other users can access %s; the node leaves it open, because %s is not its own", e.Home, other)
	}
	e.otherwise("folders", "only their owner can read the data")
}

// permits reports whether a file has one of some permissions. Windows has no such modes.
func permits(path string, some fs.FileMode) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&some != 0 && runtime.GOOS != "windows"
}

func (e *exam) checkDisk() {
	dir := e.Home.DataDir()
	if _, err := os.Stat(dir); err != nil {
		dir = string(e.Home)
	}
	usage, err := vfs.Default.GetDiskUsage(dir)
	took, syncErr := timeSync(dir)
	if err := errors.Join(err, syncErr); err != nil {
		e.add(problem, "disk", "check the disk, and the owner of the directory", "cannot write to %s: %v", dir, err)
		return
	}
	const free = "free some space, or set log.retain and snapshot.every"
	switch reserve := uint64(e.Config.Log.Reserve); {
	case usage.AvailBytes < reserve:
		e.add(problem, "disk", free, "%d MiB are free, less than log.reserve, so the node refuses writes", usage.AvailBytes>>20)
	case usage.AvailBytes/2 < reserve:
		e.add(warning, "disk", free, "%d MiB are free, less than twice log.reserve, so the node limits writes", usage.AvailBytes>>20)
	}
	if took > slowSync {
		e.add(warning, "disk", "use a local SSD that no other program keeps busy", "a sync takes %v, and every write waits for one", took)
	}
	e.otherwise("disk", "%d MiB are free, and a sync takes %v", usage.AvailBytes>>20, took)
}

// timeSync returns the median time of a small synced write in a directory.
func timeSync(dir string) (_ time.Duration, err error) {
	f, err := os.CreateTemp(dir, "doctor-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()
	times := make([]time.Duration, 9)
	for i := range times {
		begun := time.Now()
		_, err := f.Write(make([]byte, 4096))
		if err := errors.Join(err, f.Sync()); err != nil {
			return 0, err
		}
		times[i] = time.Since(begun).Round(10 * time.Microsecond)
	}
	slices.Sort(times)
	return times[len(times)/2], nil
}

func (e *exam) checkCertificates() {
	checked := make(map[[2]string]bool)
	for _, name := range e.Config.Ports() {
		p := e.Config.Port(name)
		switch public, _ := listen.Reachable(p.Listen); {
		case p.Listen == "":
			continue
		case public && p.Cert == "":
			e.add(warning, "certificates", "set "+name+".cert and "+name+".key", "other machines reach %s.listen without TLS", name)
		case p.Cert != "" && !checked[[2]string{p.Cert, p.Key}]:
			checked[[2]string{p.Cert, p.Key}] = true
			e.checkCertificate(p.Cert, p.Key, time.Now())
		}
		if text, _ := os.ReadFile(p.ClientCA); p.ClientCA != "" && !x509.NewCertPool().AppendCertsFromPEM(text) {
			e.add(problem, "certificates", "correct "+name+".client_ca", "no certificate can be read from %s", p.ClientCA)
		}
	}
	e.otherwise("certificates", "no port has or needs one")
}

func (e *exam) checkCertificate(cert, key string, now time.Time) {
	const renew = "replace the certificate and its key; the next connection uses them"
	host, _, _ := net.SplitHostPort(e.self.PeerAddress)
	pair, err := tls.LoadX509KeyPair(cert, key)
	switch c := pair.Leaf; {
	case err != nil:
		e.add(problem, "certificates", renew, "%s with %s: %v", cert, key, err)
	case now.Before(c.NotBefore):
		e.add(problem, "certificates", "set the clock, or "+renew, "%s is valid only from %v", cert, c.NotBefore)
	case now.After(c.NotAfter):
		e.add(problem, "certificates", renew, "%s has expired at %v", cert, c.NotAfter)
	case now.Add(renewBefore).After(c.NotAfter):
		e.add(warning, "certificates", renew, "%s expires at %v", cert, c.NotAfter)
	case host != "" && c.VerifyHostname(host) != nil:
		e.add(warning, "certificates", "let clients use a name of the certificate, or "+renew, "%s: %v", cert, c.VerifyHostname(host))
	default:
		e.add(fine, "certificates", "", "%s is valid until %s", cert, c.NotAfter.Format(time.DateOnly))
	}
}
