package chain

import (
	"context"
	"encoding/json"
	"fmt"
	"math/big"
)

// Announces reports whether a channel of notifications has rows: "blocks", "logs",
// "token_transfers", or the name of an event's table.
func (c *Chain) Announces(channel string) bool { return c.announced(channel) != nil }

func (c *Chain) announced(channel string) *table {
	for _, t := range c.tables() {
		if t.name == channel && (t.signature != nil || t == blocksTable || t == logsTable || t == transfersTable) {
			return t
		}
	}
	return nil
}

// Announcements returns the rows of a channel that a block has added, in JSON.
func (c *Chain) Announcements(ctx context.Context, channel string, block uint64) (all []string, err error) {
	t := c.announced(channel)
	if t == nil {
		return nil, nil
	}
	s, err := c.AtBlock(ctx, block)
	if err != nil {
		return nil, err
	}
	v := c.View()
	v.Show(ctx, s)
	f, err := newFilter(v, t)
	if err != nil {
		return nil, err
	}
	f.bound("=", int64(block))
	found, err := t.open(&f)
	if err != nil {
		return nil, err
	}
	for {
		r, err := found.next()
		if err != nil || r == nil {
			return all, err
		}
		text, err := jsonOf(t, r)
		if err != nil {
			return all, err
		}
		all = append(all, text)
	}
}

// jsonOf returns a row as a JSON object. Exact numbers are texts.
func jsonOf(t *table, r row) (string, error) {
	fields := make(map[string]any, len(t.columns))
	for i, c := range t.columns {
		if c.kind == hidden {
			continue
		}
		value := r.value(i)
		if raw := rawOf(value); raw != nil {
			fields[c.name] = string(appendHex(nil, raw))
			continue
		}
		switch v := value.(type) {
		case *big.Int:
			fields[c.name] = v.String()
		case blockTime:
			fields[c.name] = string(v.appendText(nil))
		case error:
			return "", v
		default:
			fields[c.name] = v
		}
	}
	out, err := json.Marshal(fields)
	if err != nil {
		return "", fmt.Errorf("row of %s: %w", t.name, err)
	}
	return string(out), nil
}
