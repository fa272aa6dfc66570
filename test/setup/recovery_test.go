package setup

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// TestRecoveryGuide runs each command of docs/recovery.md. Only the slots need a switch to Paxos, at the end.
func TestRecoveryGuide(t *testing.T) {
	testenv.Shard(t, "operations")
	r := openRunbook(t, "docs/recovery.md", 8)
	r.do("a$ ledgerd backup key node/backup.key")
	r.backUp("a")
	r.write("before-jump", "a")
	r.do("a$ ledgerd clients add after-jump kv:read --home node")
	r.halt("abcd")
	require.Contains(t, r.follow("The log's time is ahead", 0), "app=access")
	r.follow("The log's time is ahead", 1)
	require.NotContains(t, r.serves("dcba", "before-jump"), "after-jump")

	r.write("before-loss", "")
	r.loseDisks("cd")
	r.halt("ab")
	require.Regexp(t, `(?s)gives up .* ago.*may be lost.*leaves +bank-c.*leaves +bank-d`, r.follow("The steps", 0, 1, 2))
	r.follow("The steps", 3, 4, 5)
	r.do("d$ ledgerd start --home node", "a$ ledgerd log reconfigure --home node --add bank-d"+r.signed())
	r.serves("abcd", "before-loss")

	r.moveAll()

	r.do("a$ ledgerd log reconfigure --home node --engine paxos" + r.signed())
	r.write("in-slots", "")
	r.loseDisks("cd")
	r.halt("ab")
	r.erase("abcd", "recovery*")
	r.follow("With Paxos and log servers", 0)
	r.follow("The steps", 1, 2, 3, 4)
	r.serves("ab", "in-slots")
}

// moveAll moves the members to other hosts. One of them lacks the last entries, and must fetch them from the new addresses.
func (r *runbook) moveAll() {
	r.halt("d")
	r.write("before-move", "")
	r.halt("abc")
	r.moved = byte(copy(r.dirs[4:], r.dirs[:4]))
	r.ends(69, "e$ ledgerd start --home node")
	r.install("sed", testenv.Need(r.t, "sed"))
	r.follow("All members get new addresses", 0, 1)
	r.serves("abcd", "before-move")
	r.do("d$ curl --fail --cacert node/network.crt --cert node/client.crt --key node/client.key https://10.0.0.8:9545/metrics")
}
