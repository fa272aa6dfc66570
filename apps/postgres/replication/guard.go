package replication

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// GuardSlot is the name of the Guard's physical slot, which keeps rows and no WAL.
const GuardSlot = "ledgerd_xmin"

// A Horizon has the oldest transactions whose deleted rows must stay, in all tables and in the
// catalogues. 0 means none.
type Horizon struct{ Xmin, CatalogXmin uint32 }

// precedes compares two transactions, whose ids wrap around. It is false if one of them is 0.
func precedes(a, b uint32) bool { return a != 0 && b != 0 && int32(a-b) < 0 }

// CatalogXmin returns the oldest catalog_xmin of the slots in some sets, or 0.
func CatalogXmin(sets ...Set) (xmin uint32) {
	for _, set := range sets {
		for _, s := range set.Slots {
			if own := s.number(catalogXminOffset); xmin == 0 || precedes(own, xmin) {
				xmin = own
			}
		}
	}
	return xmin
}

// A Guard keeps VACUUM from removing rows, by the feedback of a standby. It keeps its replication
// connection, because consumers may take all others. Its methods may be called concurrently.
type Guard struct {
	Connect func(context.Context) (*pgconn.PgConn, error) // for physical replication
	Query   func(ctx context.Context, sql string) ([][]string, error)

	using sync.Mutex
	conn  *pgconn.PgConn
}

// Close closes the connection. The horizon stays, and the next call connects again.
func (g *Guard) Close(ctx context.Context) {
	g.using.Lock()
	defer g.using.Unlock()
	if g.conn != nil {
		_ = g.conn.Close(ctx) // nothing depends on it
	}
}

// Flushed returns the end of the WAL on the server's disk, in PostgreSQL's notation.
func (g *Guard) Flushed(ctx context.Context) (string, error) {
	g.using.Lock()
	defer g.using.Unlock()
	return g.flushed(ctx)
}

func (g *Guard) flushed(ctx context.Context) (_ string, err error) {
	fresh := g.conn == nil || g.conn.IsClosed()
	if fresh {
		if g.conn, err = g.Connect(ctx); err != nil {
			return "", err
		}
	}
	results, err := g.conn.Exec(ctx, "IDENTIFY_SYSTEM").ReadAll()
	if !fresh && g.conn.IsClosed() { // a superuser may have ended it
		return g.flushed(ctx)
	} else if err != nil || len(results) == 0 || len(results[0].Rows) == 0 || len(results[0].Rows[0]) < 3 {
		return "", errors.Join(errors.New("the server does not report its WAL"), err)
	}
	return string(results[0].Rows[0][2]), nil
}

// Hold moves the horizon, also on a standby. It ignores an Xmin that the server has not reached.
func (g *Guard) Hold(ctx context.Context, want Horizon) error {
	held, next, err := g.look(ctx)
	if precedes(uint32(next), want.Xmin) { // the server would ignore the whole message
		want.Xmin = 0
	}
	if err != nil || held == want {
		return err
	}
	// The server moves a horizon back only by way of 0. A logical slot has the older CatalogXmin meanwhile.
	if precedes(want.Xmin, held.Xmin) {
		held.Xmin = 0
	}
	if precedes(want.CatalogXmin, held.CatalogXmin) {
		held.CatalogXmin = 0
	}
	if err := g.send(ctx, held.feedback(next), want.feedback(next)); err != nil {
		return err
	}
	if held, _, err = g.look(ctx); err == nil && held.CatalogXmin != want.CatalogXmin {
		return fmt.Errorf("the slot %s has catalog_xmin %d instead of %d", GuardSlot, held.CatalogXmin, want.CatalogXmin)
	}
	return err
}

// look returns the horizon and the id of the next transaction, with its epoch. It creates a missing slot.
func (g *Guard) look(ctx context.Context) (held Horizon, next uint64, _ error) {
	found, err := g.Query(ctx, `SELECT coalesce(s.xmin, '0'), coalesce(catalog_xmin, '0'), pg_snapshot_xmax(pg_current_snapshot()),
		CASE WHEN slot_name IS NULL THEN pg_create_physical_replication_slot(own) END
		FROM (VALUES (name '`+GuardSlot+`')) v(own) LEFT JOIN pg_replication_slots s ON slot_name = own`)
	if err != nil || len(found) == 0 {
		return held, 0, errors.Join(errors.New("the server lacks the slot "+GuardSlot), err)
	}
	_, err = fmt.Sscan(strings.Join(found[0], " "), &held.Xmin, &held.CatalogXmin, &next)
	return held, next, err
}

// feedback returns a standby's message. near is the id of a recent transaction, with its epoch.
//
//	'h' | clock 8 | xmin 4 | epoch 4 | catalog_xmin 4 | epoch 4
func (h Horizon) feedback(near uint64) []byte {
	b := binary.BigEndian.AppendUint64([]byte{'h'}, 0)
	for _, id := range []uint32{h.Xmin, h.CatalogXmin} {
		full := int64(near) + int64(int32(id-uint32(near)))
		if full < 0 { // before the first transaction
			id, full = 0, 0
		}
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, id), uint32(full>>32))
	}
	return b
}

// send streams from the slot just long enough for some messages.
func (g *Guard) send(ctx context.Context, messages ...[]byte) error {
	g.using.Lock()
	defer g.using.Unlock()
	at, err := g.flushed(ctx)
	if err != nil {
		return err
	}
	server := g.conn.Frontend()
	server.Send(&pgproto3.Query{String: "START_REPLICATION SLOT " + GuardSlot + " PHYSICAL " + at})
	for _, m := range messages {
		server.Send(&pgproto3.CopyData{Data: m})
	}
	server.Send(&pgproto3.CopyDone{})
	for err = server.Flush(); err == nil; {
		var answer pgproto3.BackendMessage
		answer, err = g.conn.ReceiveMessage(ctx)
		switch m := answer.(type) {
		case *pgproto3.ErrorResponse:
			err = pgconn.ErrorResponseToPgError(m)
		case *pgproto3.ReadyForQuery:
			return nil
		}
	}
	return errors.Join(err, g.conn.Close(ctx))
}
