package hostedtest

import (
	"fmt"
	"testing"
	"time"

	"ledgerd/consensus/hosted"
	"ledgerd/test/testenv"
)

func TestMemoryIsASequence(t *testing.T) {
	var m Memory
	Run(t, m.Driver("memory"), hosted.Target{}, func(name string, position uint64) error {
		m.Edit(func(all map[string]*Stored) { all[name].Frames[position] = nil })
		return nil
	})
}

func TestLoglet(t *testing.T) {
	for _, members := range testenv.Size([]int{3}, []int{3}, []int{1, 3, 5}) {
		t.Run(fmt.Sprint("members=", members), func(t *testing.T) {
			t.Parallel()
			driver := new(Memory).Driver("memory")
			driver.Poll = 10 * time.Millisecond
			RunLoglet(t, driver, hosted.Target{Address: "memory"}, members)
		})
	}
}
