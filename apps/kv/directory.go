package kv

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"google.golang.org/protobuf/proto"
)

// A directory has the URLs for clients of each member. The log's list of members does not have
// them. A client that knows one node asks it for the URLs of the others.
type directory struct {
	db   *database
	mu   sync.RWMutex
	urls map[string][]string // by name of the member
}

const (
	urlsKey = "urls/"
	maxURLs = 1024 // bytes
)

func loadDirectory(db *database) *directory {
	d := &directory{db: db, urls: make(map[string][]string)}
	db.tx.LockOutsideApply()
	defer db.tx.Unlock()
	keys, values := db.tx.UnsafeRange(own, []byte(urlsKey), []byte(urlsKey[:len(urlsKey)-1]+"0"), 0)
	for i, key := range keys {
		d.urls[string(key[len(urlsKey):])] = strings.Split(string(values[i]), "\n")
	}
	return d
}

// Announce returns a command with which a member tells the URLs for its clients. A member can only
// announce its own, because the log has its name (apps.Command.Author).
func Announce(urls []string) []byte {
	payload, err := proto.Marshal(&etcdserverpb.InternalRaftRequest{
		ClusterMemberAttrSet: &membershippb.ClusterMemberAttrSetRequest{MemberAttributes: &membershippb.Attributes{ClientUrls: urls}},
	})
	if err != nil {
		panic(fmt.Sprintf("encode a command: %v", err)) // URLs are UTF-8
	}
	return payload
}

// set performs a command of Announce.
func (d *directory) set(member string, urls []string) error {
	value := strings.Join(urls, "\n")
	if value == "" || len(value) > maxURLs {
		return errInvalid
	}
	d.db.tx.LockInsideApply()
	defer d.db.tx.Unlock()
	d.db.tx.UnsafePut(own, []byte(urlsKey+member), []byte(value))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.urls[member] = strings.Split(value, "\n")
	return nil
}

func (d *directory) get(member string) []string {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return slices.Clone(d.urls[member])
}
