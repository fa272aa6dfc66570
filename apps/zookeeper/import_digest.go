package zookeeper

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// An epoch may end at any zxid, and may be empty. So only the digest of the tree, which ZooKeeper
// logs with each transaction since 3.6, shows whether a log between two epochs is missing.

const digestVersion = 2

// readDigest returns the 8 bytes of the digest after a transaction's record, or nil.
func readDigest(r *jute.Reader) []byte {
	if len(r.Rest()) != 12 || r.Int() != digestVersion {
		return nil
	}
	return r.Rest()
}

// jump moves to a zxid of a later epoch.
func (s *source) jump(zxid int64) {
	s.jumps = append(s.jumps, fmt.Sprintf("between zxid %#x and %#x", s.zxid, zxid))
	s.zxid, s.digest = zxid, nil
}

// checkJumps removes the jumps if the digest shows that the tree is complete. Without a jump it does
// not compare, because ZooKeeper itself goes on with a wrong digest.
func (s *source) checkJumps() error {
	if s.jumps == nil || s.digest == nil {
		return nil
	}
	if s.treeDigest() != binary.BigEndian.Uint64(s.digest) {
		return fmt.Errorf("%w: the tree differs from ZooKeeper's digest, so transactions seem to be missing %s; "+
			"restart the ensemble without clients, which makes the leader write a snapshot, and import the leader's directory",
			consensus.ErrCorrupt, strings.Join(s.jumps, ", or "))
	}
	s.jumps = nil
	return nil
}

// treeDigest is the sum of the nodes' checksums, as ZooKeeper's DigestCalculator defines them.
func (s *source) treeDigest() (sum uint64) {
	var w jute.Writer
	for path, n := range s.nodes {
		if strings.HasPrefix(path, "/zookeeper/") {
			continue
		}
		w = append(append(w[:0], strings.TrimSuffix(path, root)...), n.data...)
		for _, v := range []int64{n.Czxid, n.Mzxid, n.Pzxid, n.Ctime, n.Mtime} {
			w.Long(v)
		}
		for _, v := range []int32{n.Version, n.Created, n.Aversion} {
			w.Int(v)
		}
		w.Long(n.Owner)
		sum += uint64(crc32.ChecksumIEEE(w))
	}
	return sum
}
