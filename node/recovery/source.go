package recovery

import (
	"archive/zip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/network"
	"ledgerd/consensus/store"
)

// A Source is a log server or a stopped member whose slots another node merges into its own. The
// slots travel in a file or through a tunnel:
//
//	file     a ZIP archive with inventory.json, and the slots of each segment under its identity
//	tunnel   the reader sends 32 bytes: zeros for the inventory, or an identity for its slots
type Source struct {
	Inventory
	// Copy writes the slots of a segment in the inventory, as engine.Kind.Export does.
	Copy func(identity consensus.Digest, to io.Writer) error
}

// An Inventory lists what a Source has.
type Inventory struct {
	Version uint32              `json:"version"` // NewInventory sets it
	Network consensus.NetworkID `json:"network"`
	NodeKey network.HexKey      `json:"nodeKey"`
	// Ends are the encoded ends of a log server's segments, from epoch 1 on. The reader verifies them.
	Ends [][]byte `json:"ends"`
	// Segments has the identities of the segments with slots or votes. A value is true if the source
	// is known to have accepted a slot there.
	Segments map[consensus.Digest]bool `json:"segments"`
}

const (
	inventoryVersion  = 1
	inventoryFile     = "inventory.json"
	maxInventoryBytes = 256 << 20

	// Tunnel is the name of the tunnel to a log server's slots.
	Tunnel = "log-slots"
	// tunnelTimeout is how long a tunnel may be silent.
	tunnelTimeout = 30 * time.Second
)

// NewInventory returns an empty inventory of a node.
func NewInventory(id consensus.NetworkID, node network.HexKey) Inventory {
	return Inventory{Version: inventoryVersion, Network: id, NodeKey: node, Segments: make(map[consensus.Digest]bool)}
}

func decodeInventory(r io.Reader) (i Inventory, err error) {
	text, err := io.ReadAll(io.LimitReader(r, maxInventoryBytes)) // to the end, where a file's checksum is verified
	if err == nil {
		err = json.Unmarshal(text, &i)
	}
	if err != nil {
		return i, fmt.Errorf("read the inventory: %w", err)
	}
	return i, consensus.CheckVersion("the format of the slots", i.Version, inventoryVersion)
}

// WriteFile writes the inventory and all slots.
func (s Source) WriteFile(to io.Writer) error {
	archive := zip.NewWriter(to)
	add := func(name string, write func(io.Writer) error) error {
		w, err := archive.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Store})
		if err != nil {
			return err
		}
		return write(w)
	}
	for identity := range s.Segments {
		if err := add(identity.String(), func(w io.Writer) error { return s.Copy(identity, w) }); err != nil {
			return err
		}
	}
	if err := add(inventoryFile, func(w io.Writer) error { return json.NewEncoder(w).Encode(s.Inventory) }); err != nil {
		return err
	}
	return archive.Close()
}

// ReadFile returns the source in a file of WriteFile, which must stay open while the source is used.
func ReadFile(file io.ReaderAt, size int64) (s Source, err error) {
	archive, err := zip.NewReader(file, size)
	if err != nil {
		return s, err
	}
	r, err := archive.Open(inventoryFile)
	if err != nil {
		return s, err
	}
	defer r.Close()
	s.Inventory, err = decodeInventory(r)
	s.Copy = func(identity consensus.Digest, to io.Writer) error {
		r, err := archive.Open(identity.String())
		if err != nil {
			return err
		}
		defer r.Close()
		_, err = io.Copy(to, r)
		return err
	}
	return s, err
}

// ServeTunnel answers one request of Dial.
func (s Source) ServeTunnel(conn net.Conn) error {
	var identity consensus.Digest
	if _, err := io.ReadFull(patient{conn}, identity[:]); err != nil {
		return err
	}
	if identity == (consensus.Digest{}) {
		return json.NewEncoder(patient{conn}).Encode(s.Inventory)
	}
	return s.Copy(identity, patient{conn})
}

// Dial returns the source behind the tunnels that dial opens.
func Dial(dial func() (net.Conn, error)) (s Source, err error) {
	ask := func(identity consensus.Digest, read func(io.Reader) error) error {
		conn, err := dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err := (patient{conn}).Write(identity[:]); err != nil {
			return err
		}
		return read(patient{conn})
	}
	s.Copy = func(identity consensus.Digest, to io.Writer) error {
		return ask(identity, func(r io.Reader) error {
			_, err := io.Copy(to, r)
			return err
		})
	}
	err = ask(consensus.Digest{}, func(r io.Reader) (err error) {
		s.Inventory, err = decodeInventory(r)
		return err
	})
	return s, err
}

// patient is a connection whose every read and write has tunnelTimeout.
type patient struct{ conn net.Conn }

func (p patient) Read(b []byte) (int, error) {
	_ = p.conn.SetDeadline(time.Now().Add(tunnelTimeout)) // after an error, Read fails too
	return p.conn.Read(b)
}

func (p patient) Write(b []byte) (int, error) {
	_ = p.conn.SetDeadline(time.Now().Add(tunnelTimeout)) // after an error, Write fails too
	return p.conn.Write(b)
}

// Import merges the source's slots of a segment into a store, if it has some.
func (s Source) Import(kind engine.Kind, store *store.Store, seg consensus.Segment) error {
	if _, has := s.Segments[seg.Identity]; !has {
		return nil
	}
	r, w := io.Pipe()
	copied := make(chan error, 1)
	go func() {
		err := s.Copy(seg.Identity, w)
		_ = w.CloseWithError(err) // never fails
		copied <- err
	}()
	err := kind.Import(store, seg, r)
	if err == nil {
		_, err = io.Copy(io.Discard, r) // a file's checksum is verified at its end
	}
	r.Close()
	if failed := <-copied; failed != nil && !errors.Is(failed, io.ErrClosedPipe) {
		return failed
	}
	return err
}

// End returns how a segment has ended, if the source knows an end that passes verify.
func (s Source) End(seg consensus.Segment, verify func(consensus.Segment, consensus.SegmentEnd) error) (consensus.SegmentEnd, bool) {
	if int(seg.Epoch) > len(s.Ends) {
		return consensus.SegmentEnd{}, false
	}
	end, err := consensus.DecodeSegmentEnd(s.Ends[seg.Epoch-1])
	return end, err == nil && verify(seg, end) == nil
}
