package logapi

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHistoryRisks(t *testing.T) {
	whole, window, joining := FileHealth{Local: 2}, FileHealth{Local: 1, Pruned: 1}, FileHealth{Missing: 2}
	evicted := func(place Quantity) FileHealth { return FileHealth{Evicted: 2, Place: place} }
	for name, c := range map[string]struct {
		members []FileHealth
		lost    []bool // of each risk
	}{
		"no files":               {[]FileHealth{{}, {}}, nil},
		"one member has all":     {[]FileHealth{window, whole}, nil},
		"a bucket and a disk":    {[]FileHealth{evicted(1), whole}, nil},
		"two buckets":            {[]FileHealth{evicted(1), evicted(3)}, nil},
		"a moved bucket":         {[]FileHealth{{Unverified: 2, Place: 1}}, []bool{false}},
		"one bucket":             {[]FileHealth{evicted(1), evicted(1), window}, []bool{false}},
		"windows and a newcomer": {[]FileHealth{window, window, joining, {}}, []bool{true}},
	} {
		var p Positions
		for _, files := range c.members {
			p.Members = append(p.Members, Position{Apps: []AppHealth{{Name: "ledger", Files: files}}})
		}
		var lost []bool
		for _, risk := range p.HistoryRisks() {
			lost = append(lost, risk.Lost)
		}
		require.Equal(t, c.lost, lost, name)
	}
}
