package logserver

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/consensus/store"
	"ledgerd/node"
	"ledgerd/node/recovery"
)

// Export writes the slots of a stopped server for a recovery (recovery.Source.WriteFile). Options
// and errors: as of Serve.
func Export(ctx context.Context, opts node.Options, to io.Writer) error {
	return with(ctx, opts, new(store.Damage), func(s *Server) error { return s.source().WriteFile(to) })
}

// serveTunnel lets a node that may read the log read the slots.
func (s *Server) serveTunnel(_ context.Context, name string, from ed25519.PublicKey, conn net.Conn) {
	if name != recovery.Tunnel {
		return
	}
	if err := s.source().ServeTunnel(conn); errors.Is(err, consensus.ErrCorrupt) {
		s.damaged.Store(&err)
	} else if err != nil {
		s.logger.Warn("a node has not received the slots for a recovery", "peer", fmt.Sprintf("%x", []byte(from)), "err", err)
	}
}

func (s *Server) source() recovery.Source {
	st := s.now()
	inventory := recovery.NewInventory(s.opts.Genesis.ID, network.HexKey(s.key.Public().(ed25519.PublicKey)))
	for _, end := range st.ends {
		inventory.Ends = append(inventory.Ends, end.Encode())
	}
	for _, p := range st.parts {
		inventory.Segments[p.seg.Identity] = p.Status().Slots > 0
	}
	return recovery.Source{Inventory: inventory, Copy: func(identity consensus.Digest, to io.Writer) error {
		p, has := st.part(identity)
		if !has {
			return fmt.Errorf("%w: this server has no segment with the identity %v", consensus.ErrInvalid, identity)
		}
		if s.disk.store.Fenced(p.seg) {
			return fmt.Errorf("%w: this server has lost slots of epoch %d by damage", consensus.ErrInvalid, p.seg.Epoch)
		}
		kind, err := s.engine(p.seg)
		if err != nil {
			return err
		}
		return kind.Export(s.disk.store.EngineArea(areaOf(p.seg)), p.seg, 0, to)
	}}
}
