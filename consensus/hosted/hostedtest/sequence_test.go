package hostedtest

import (
	"testing"

	"ledgerd/consensus/hosted"
)

func TestMemoryIsASequence(t *testing.T) {
	var m Memory
	Run(t, m.Driver("memory"), hosted.Target{}, func(name string, position uint64) error {
		m.Edit(func(all map[string]*Stored) { all[name].Frames[position] = nil })
		return nil
	})
}
