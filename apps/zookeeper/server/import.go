package server

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/adler32"
	"io"
	"net"
	"os"
	"slices"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// errNotEmpty means that the tree of an import has nodes already.
var errNotEmpty = errors.New("the tree has nodes already")

// Imported counts what an import has done.
type Imported struct {
	Nodes   int `json:"nodes"`
	Skipped int `json:"skipped"` // ephemeral nodes, whose sessions do not come over
}

// Import copies the nodes of a snapshot file of ZooKeeper (snapshot.ZXID) to an empty tree, with
// their ACLs, versions and times. conn is a new connection to a node. progress gets the number of
// written nodes.
//
// Errors: consensus.ErrCorrupt, errNotEmpty, and the connection's.
func Import(ctx context.Context, conn net.Conn, file string, progress func(done, all int)) (done Imported, err error) {
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	text, err := os.ReadFile(file)
	if err != nil {
		return done, err
	}
	nodes, err := readZooKeeper(text)
	if err != nil {
		return done, fmt.Errorf("%s: %w: %w", file, consensus.ErrCorrupt, err)
	}
	all := len(nodes)
	nodes = slices.DeleteFunc(nodes, func(c jute.Change) bool { return c.Mode == jute.Ephemeral })
	i := importer{conn: conn, in: bufio.NewReader(conn)}
	if err := i.begin(); err != nil {
		return done, err
	}
	first, second := plan(nodes)
	total := len(first) + len(second)
	for n, step := range [][]jute.Change{first, second} {
		if err := i.send(step, func(done int) { progress(n*len(first)+done, total) }); err != nil {
			return done, err
		}
	}
	return Imported{Nodes: len(nodes), Skipped: all - len(nodes)}, nil
}

// plan returns the nodes to create, and then the nodes to change. A node may belong to another
// user, who alone may create nodes below. So the import owns such nodes until all nodes are there.
func plan(nodes []jute.Change) (first, second []jute.Change) {
	for _, c := range nodes {
		if len(c.ACL) != 1 || c.ACL[0] != (jute.ACL{Perms: jute.PermAll, ID: jute.ID{Scheme: "world", ID: "anyone"}}) {
			second = append(second, c)
			c.ACL = []jute.ACL{{Perms: jute.PermAll, ID: jute.ID{Scheme: "auth"}}}
		}
		first = append(first, c)
	}
	slices.Reverse(second)
	return first, second
}

// readZooKeeper reads the nodes of a snapshot, parents before their children. Only ephemeral nodes
// have the mode Ephemeral.
func readZooKeeper(text []byte) (nodes []jute.Change, err error) {
	r := jute.NewReader(text)
	if magic, version, _ := r.Int(), r.Int(), r.Long(); magic != 0x5a4b534e || version != 2 { // "ZKSN"
		return nil, errors.New("not a snapshot of ZooKeeper, or a compressed one")
	}
	for range r.Count(12) { // sessions
		_, _ = r.Long(), r.Int()
	}
	acls := map[int64][]jute.ACL{-1: {{Perms: jute.PermAll, ID: jute.ID{Scheme: "world", ID: "anyone"}}}}
	for range r.Count(12) {
		id := r.Long()
		acls[id] = r.ACLs()
	}
	for r.Err() == nil {
		path := r.String()
		if path == "/" { // the end; the root's path is empty
			break
		}
		c := jute.Change{Op: jute.OpRestore, Path: path, Data: r.Buffer(), ACL: acls[r.Long()], TTL: -1, Stat: jute.Stat{
			Czxid: r.Long(), Mzxid: r.Long(), Ctime: r.Long(), Mtime: r.Long(),
			Version: r.Int(), Cversion: r.Int(), Aversion: r.Int(), EphemeralOwner: r.Long(), Pzxid: r.Long(),
		}}
		c.Mode, c.TTL = zookeeper.ModeOf(c.Stat.EphemeralOwner)
		if path == "" {
			c.Path = "/"
		}
		if path != "/zookeeper" && path != "/zookeeper/config" && path != "/zookeeper/quota" {
			nodes = append(nodes, c)
		}
	}
	sum := adler32.Checksum(text[:len(text)-len(r.Rest())])
	if r.Long() != int64(sum) || r.Err() != nil {
		return nil, errors.New("the checksum differs")
	}
	return nodes, nil
}

// An importer is a client of a node.
type importer struct {
	conn net.Conn
	in   *bufio.Reader
}

// begin opens a session, and makes sure that the tree is empty.
func (i importer) begin() error {
	err := i.write(func(w *jute.Writer) {
		w.Int(0)
		w.Long(0)
		w.Int(40_000)
		w.Long(0)
		w.Buffer(make([]byte, passwordBytes))
	})
	if err == nil {
		_, err = i.read()
	}
	if err != nil {
		return fmt.Errorf("open a session: %w", err)
	}
	user := fmt.Sprintf("import:%x", random())
	if _, err := i.call(jute.OpAuth, func(w *jute.Writer) { w.Int(0); w.String("digest"); w.String(user) }); err != nil {
		return err
	}
	names, err := i.call(jute.OpGetChildren, func(w *jute.Writer) { w.String("/"); w.Bool(false) })
	if err != nil {
		return err
	}
	if all := names.Strings(); len(all) > 1 {
		return fmt.Errorf("%w, such as /%s", errNotEmpty, all[0])
	}
	return nil
}

// send restores nodes. Many requests are under way at a time.
func (i importer) send(nodes []jute.Change, progress func(done int)) error {
	var sender errgroup.Group
	sender.Go(func() error {
		for _, c := range nodes {
			if err := i.request(jute.OpRestore, c.WriteRestore); err != nil {
				return err
			}
		}
		return nil
	})
	for n, c := range nodes {
		if _, err := i.answer(); err != nil {
			i.conn.Close() // ends the sender
			_ = sender.Wait()
			return fmt.Errorf("import %s: %w", c.Path, err)
		}
		progress(n + 1)
	}
	return sender.Wait()
}

func (i importer) call(op jute.Op, record func(*jute.Writer)) (*jute.Reader, error) {
	if err := i.request(op, record); err != nil {
		return nil, err
	}
	return i.answer()
}

func (i importer) request(op jute.Op, record func(*jute.Writer)) error {
	return i.write(func(w *jute.Writer) {
		w.Int(0)
		w.Int(int32(op))
		record(w)
	})
}

// answer returns the record of the next answer.
func (i importer) answer() (*jute.Reader, error) {
	r, err := i.read()
	if err != nil {
		return nil, err
	}
	if _, _, code := r.Int(), r.Long(), jute.Code(r.Int()); code != jute.OK {
		return nil, fmt.Errorf("the node answers with ZooKeeper's code %d", code)
	}
	return r, nil
}

func (i importer) write(record func(*jute.Writer)) error {
	w := make(jute.Writer, 4)
	record(&w)
	binary.BigEndian.PutUint32(w, uint32(len(w)-4))
	_, err := i.conn.Write(w)
	return err
}

func (i importer) read() (*jute.Reader, error) {
	var length uint32
	if err := binary.Read(i.in, binary.BigEndian, &length); err != nil {
		return nil, err
	}
	var frame bytes.Buffer
	_, err := io.CopyN(&frame, i.in, int64(length))
	return jute.NewReader(frame.Bytes()), err
}
