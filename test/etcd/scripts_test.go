package etcd

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/testenv"
)

func keys(s *session) {
	s.run("get a")
	s.run("get a -w json")
	for _, key := range []string{"a", "b", "b1", "b2", "c"} {
		s.run("put " + key + " v-" + key)
	}
	s.run("endpoint hashkv") // of the same history
	s.run("put a v2 --prev-kv")
	s.run("put a v3 --prev-kv -w json")
	s.input("from standard input", "put a")
	s.run("put a --ignore-value")
	s.run("put missing --ignore-value")
	s.run("put missing v --ignore-lease")
	s.run("put a v --ignore-value")
	s.run("put '' v")
	s.run("put a ''")
	for _, format := range []string{"simple", "json", "fields", "table"} {
		s.run("get a -w " + format)
	}
	s.run("get a --hex")
	s.run("get a --print-value-only")
	s.run("get ''")
	for _, flags := range []string{
		"", "--prefix", "--from-key", "--keys-only --prefix", "--limit=2 --prefix", "--limit=2 --prefix -w json", "--count-only --prefix -w fields",
		"--prefix --sort-by=CREATE --order=DESCEND", "--prefix --sort-by=MODIFY", "--prefix --sort-by=VALUE --order=ASCEND", "--prefix --sort-by=VERSION",
		"--prefix --order=DESCEND", "--prefix --consistency=s", "--rev=3 --prefix", "--rev=1000",
	} {
		s.run("get b " + flags)
	}
	s.run("get '' --prefix -w json")
	s.run("get '' --from-key")
	s.run("get a b2")
	s.run("get b2 a")
	s.run("get b --prefix --from-key")
	s.run("del b1 --prev-kv")
	s.run("del b1")
	s.run("get b1 --rev=4")
	s.run("put b1 again")
	s.run("get b1 -w json")
	s.run("del a b1 -w json")
	s.run("del b --prefix --prev-kv -w json")
	s.run("del '' --from-key")
	s.run("get '' --prefix -w json")
	s.input(strings.Repeat("x", 2<<20), "put large")
	s.input(strings.Repeat("x", 1700<<10), "put large")
	s.input(strings.Repeat("x", 1000<<10), "put large")
	s.run("get large --keys-only")
	s.run("get large --rev=0 --command-timeout=1ns")
	s.run("version")
}

func transactions(s *session) {
	s.run("put a 1")
	s.run("put b 2")
	s.input("value(\"a\") = \"1\"\n\nput a 5\nget a\nget b\ndel b\nget b\n\nget a\n\n", "txn")
	s.input("value(\"a\") = \"1\"\n\nput a 6\n\nget a\nput c 3\n\n", "txn -w json")
	s.run("get '' --prefix -w json")
	for _, compare := range []string{
		`mod("a") = "4"`, `mod("a") > "1"`, `create("a") < "3"`, `create("none") = "0"`, `version("a") = "2"`, `version("a") != "2"`,
		`value("none") = ""`, `value("a") > "4"`, `value("a") < "4"`, `wrong("a") = "1"`,
	} {
		s.input(compare+"\n\nput yes 1\n\nput no 1\n\n", "txn")
	}
	s.input("\nput a 1\nput a 2\n\n\n", "txn")
	s.input("\nput a 1\ndel a\n\n\n", "txn")
	s.input("\ndel a\nput a 1\n\n\n", "txn")
	s.input("\ndel a z\nput b 1\n\n\n", "txn")
	s.input("\nget a\nget a\ndel a\ndel a\n\n\n", "txn -w json")
	s.input("\nget a --rev=100\n\n\n", "txn")
	s.input("\nput a 1 --lease=123\n\n\n", "txn")
	s.input("\nput none --ignore-value\n\n\n", "txn")
	s.input("\nput ok 1\nput none --ignore-value\n\n\n", "txn")
	s.input("\n"+operations("put many-%d 1\n", 128)+"\n\n", "txn")
	s.input("\n"+operations("put more-%d 1\n", 129)+"\n\n", "txn")
	s.input("\n\n\n", "txn -w json")
	s.run("get '' --prefix -w json")
}

func operations(format string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

func compaction(s *session) {
	for i := range 8 {
		s.run(fmt.Sprintf("put a %d", i))
	}
	s.run("compaction 5")
	s.run("compaction 5")
	s.run("compaction 3")
	s.run("compaction 100")
	s.run("compaction 0")
	s.run("compaction -- -1")
	s.run("compaction x")
	s.run("get a --rev=4")
	s.run("get a --rev=5")
	s.run("get a --rev=6")
	s.run("watch a --rev=3")
	s.start("watch a --rev=5").until("7").interrupt()
	s.run("compaction 9 --physical -w json")
	s.run("get a --rev=8")
	s.run("endpoint hashkv")
	s.run("endpoint hashkv --rev=9")
	s.run("endpoint hashkv --rev=3")
	s.run("endpoint hashkv --rev=100")
	s.run("defrag")
	s.run("get a -w json")
}

func watches(s *session) {
	for _, key := range []string{"a", "b", "b1", "a", "c"} {
		s.run("put " + key + " v")
	}
	s.run("del b1")
	s.run("del none")
	s.input("\nput a in-txn\nput b in-txn\nput c in-txn\n\n\n", "txn")
	for _, w := range []struct{ flags, last string }{
		{"a --rev=1", "a\nin-txn\n"},
		{"a --prefix --rev=1", "a\nin-txn\n"},
		{"a --rev=4 --prev-kv", "a\nin-txn\n"},
		{"b --prefix --rev=1", "b\nin-txn\n"},
		{"a c --rev=3", "b\nin-txn\n"},
		{"'' --prefix --rev=2 --prev-kv", "c\nin-txn\n"},
		{"'' --prefix --rev=2 -w fields", "\"CreateRevision\" : 6\n\"ModRevision\" : 8\n\"Version\" : 2\n\"Value\" : \"in-txn\"\n\"Lease\" : 0\n"},
	} {
		s.start("watch " + w.flags).until(w.last).interrupt()
	}
	s.start("watch '' --prefix --rev=2 --prev-kv -w json").until(`"Canceled"`).interrupt()
	live := s.start("watch live --rev=10 --prefix --prev-kv")
	ahead := s.start("watch live --rev=12 --prefix")
	s.run("put live1 1")
	s.run("put live1 2")
	s.run("put live2 3")
	s.run("del live --prefix")
	s.run("put live-end end-of-watch")
	live.until("end-of-watch").interrupt()
	ahead.until("end-of-watch").interrupt()

	several := s.start("watch -i")
	fmt.Fprint(several.in, "watch live1 --rev=10\n")
	several.until("DELETE\nlive1\n\n")
	fmt.Fprint(several.in, "watch live2 --rev=10\n")
	several.until("DELETE\nlive2\n\n").interrupt()
	s.start("watch b1 --rev=1 -- echo heard").until("DELETE\nb1\n\nheard\nheard\n").interrupt()

	// A mirror reads everything and then watches.
	mirror := startReference(s.t, "")
	s.hidden = append(s.hidden, mirror.addresses[0])
	copying := s.start("make-mirror " + mirror.addresses[0])
	copied := &session{t: s.t, server: mirror, etcdctl: s.etcdctl}
	s.run("put mirrored yes")
	testenv.Eventually(s.t, "the mirror has the key", func() bool { return strings.Contains(copied.run("get mirrored"), "yes") })
	copying.interrupt()
	s.record("make-mirror", copied.run("get '' --prefix"))
}

func leases(s *session) {
	id := s.lease(100)
	s.run("lease list")
	s.run("lease timetolive " + id)
	s.run("put a 1 --lease=" + id)
	s.run("lease timetolive --keys " + id)
	s.run("lease timetolive --keys -w json " + id)
	s.run("put b 2 --lease=" + id)
	s.run("put c 3")
	s.run("get a -w fields")
	s.run("put a 4 --ignore-lease")
	s.run("put b 5")
	s.run("lease timetolive --keys " + id)
	s.run("lease keep-alive --once " + id)
	s.start("lease keep-alive " + id).until("keepalived").interrupt()
	s.run("lease revoke " + id)
	s.run("lease revoke " + id)
	s.run("get '' --prefix -w json")
	s.run("lease timetolive " + id)
	s.run("lease keep-alive " + id)
	s.run("lease list")
	s.run("put a 1 --lease=1234")
	s.run("put a 1 --lease=xyz")
	s.run("lease revoke 1234")
	s.run("lease timetolive 1234 -w json")
	s.run("lease grant 0")
	s.run("lease grant -- -5")
	s.run("lease grant 9000000001")
	s.run("lease grant x")
	short := s.lease(1)
	s.run("put short-lived 1 --lease=" + short)
	s.start("watch short-lived --rev=1").until("DELETE\nshort-lived\n\n").interrupt()
	s.run("get short-lived")
	s.run("lease timetolive " + short)
	s.run("lease list")
}

func locks(s *session) {
	s.run("lock m echo inside")
	first := s.start("lock m").until("m/")
	second := s.start("lock m --ttl=5")
	s.run("get m --prefix --keys-only --limit=1")
	first.interrupt()
	second.until("m/").interrupt()
	s.run("get m --prefix")
	s.run("lock m --ttl=5 false")

	listener := s.start("elect e --listen")
	leader := s.start("elect e candidate-1").until("candidate-1")
	listener.until("candidate-1")
	next := s.start("elect e candidate-2")
	leader.interrupt()
	next.until("candidate-2")
	listener.until("candidate-2").interrupt()
	next.interrupt()
	s.run("get e --prefix")
}

// snapshots restores a snapshot with etcd's own program and reads it with an etcd.
func snapshots(s *session) {
	id := s.lease(1000)
	s.run("put leased 1 --lease=" + id)
	for i := range 20 {
		s.run(fmt.Sprintf("put k%d %d", i%7, i))
	}
	s.run("del k3")
	s.run("compaction 9")
	dir := s.t.TempDir()
	s.hidden = append(s.hidden, dir)
	file, restored := filepath.Join(dir, "snapshot.db"), filepath.Join(dir, "restored")
	said := s.run("snapshot save " + file)
	require.FileExists(s.t, file, said)
	s.run("snapshot restore " + file + " --data-dir " + filepath.Join(dir, "unused")) // only the old etcdctl can
	s.run("snapshot status " + file + " -w json")
	s.differently("ledgerd keeps its position in the log in the same file", `"revision":23|^Manages`)
	etcdutl := etcd.Program(s.t, "etcdutl")
	out, err := exec.Command(etcdutl, "snapshot", "restore", file, "--data-dir", restored).CombinedOutput()
	require.NoError(s.t, err, string(out))

	after := &session{t: s.t, server: startReference(s.t, restored), etcdctl: s.etcdctl}
	hash := func(s *session) string {
		_, hash, _ := strings.Cut(s.run("endpoint hashkv"), ",") // after the address
		return hash
	}
	s.record("the hashes before and after are equal:", fmt.Sprint(hash(&session{t: s.t, server: s.server, etcdctl: s.etcdctl}) == hash(after)))
	after.steps = nil
	for _, command := range []string{"get '' --prefix -w json", "get k1 --rev=12", "get k1 --rev=8", "lease timetolive --keys " + id, "put new 1", "get new -w json"} {
		after.run(command)
	}
	s.steps = append(s.steps, after.steps...)
}

// Allowed differences, and what ledgerd prints then.
const (
	reconfigures = "members change with `ledgerd log reconfigure`"
	named        = "ledgerd names its members"
	memberList   = `^([0-9a-f]+, started, \S+, \S*, http://ADDRESS, false\n)+\(code 0\)$`
)

func members(s *session) {
	s.run("endpoint health")
	s.run("endpoint health --cluster")
	const several = "a network has several members"
	s.differently(several, `^(http://ADDRESS is healthy: successfully committed proposal: took = TIME\n)+\(code 0\)$`)
	s.run("alarm list")
	s.run("alarm disarm")
	s.run("defrag")
	s.run("defrag --cluster")
	s.differently(several, `^(Finished defragmenting etcd member\[http://ADDRESS\](. took TIME)?\n)+\(code 0\)$`)

	const versions = "ledgerd has its own version and numbers of entries"
	s.run("endpoint status")
	s.differently(versions, `^ADDRESS, [0-9a-f]+, 3\.[0-9.]+, .*(true|false), false, [0-9]+, [0-9]+, [0-9]+, `)
	s.run("endpoint status -w json")
	s.differently(versions, `"leader":ID`)

	s.run("member list")
	s.differently(named, memberList)
	for _, command := range []string{
		"member remove 1234", "member update 1234 --peer-urls=http://127.0.0.1:1", "member promote 1234", "move-leader 1234",
		"downgrade validate 3.6", "downgrade enable 3.6", "downgrade cancel", "member add another --peer-urls=http://127.0.0.1:1",
	} {
		s.run(command)
		s.differently(reconfigures, "ledgerd |unknown command|no leader endpoint") // or the client has no such command, or asks no follower
	}
}

func authentication(s *session) {
	s.run("auth enable")
	s.run("user add root:secret")
	s.run("user add root:secret")
	s.run("user add :secret")
	s.run("role add root")
	s.run("user grant-role root root")
	s.run("user add reader:r")
	s.run("user add nobody --no-password")
	s.run("role add readers")
	s.run("role add readers")
	s.run("role grant-permission readers read pub/ --prefix")
	s.run("role grant-permission readers readwrite own")
	s.run("role grant-permission readers write a c")
	s.run("role grant-permission readers other a")
	s.run("role grant-permission none read a")
	s.run("role get readers")
	s.run("role get readers -w json")
	s.run("role get none")
	s.run("role list")
	s.run("user grant-role reader readers")
	s.run("user grant-role reader none")
	s.run("user grant-role none readers")
	s.run("user get reader")
	s.run("user get reader --detail")
	s.run("user get none")
	s.run("user list")
	s.run("put pub/1 hello")
	s.run("auth enable")
	s.run("auth enable")
	dir := s.t.TempDir()
	s.hidden = append(s.hidden, dir)
	for _, user := range []string{"", " --user=reader:r", " --user=root:secret"} {
		for _, command := range []string{
			"get pub/1", "get pub/ --prefix", "get '' --prefix", "put pub/1 changed", "put own mine", "put b 2", "get b", "del own --prev-kv",
			"compaction 2", "lease grant 500", "lease list", "user list", "user get reader", "role list", "role get readers", "auth status",
			"endpoint hashkv", "alarm list", "defrag", "snapshot save " + filepath.Join(dir, "snapshot.db"),
		} {
			s.run(command + user)
		}
		s.run("member list" + user)
		if user != "" {
			s.differently(named, memberList)
		}
		s.run("member remove 1" + user)
		if strings.Contains(user, "root") {
			s.differently(reconfigures, "ledgerd ")
		}
		s.input("\nget pub/1\nput own 1\n\n\n", "txn"+user)
		s.input("\nget pub/1\nput pub/1 1\n\n\n", "txn"+user)
	}
	for _, user := range []string{"reader:wrong", "none:r", "nobody:x", "reader:"} {
		s.run("get pub/1 --user=" + user)
	}
	s.start("watch pub/ --prefix --rev=2 --user=reader:r").until("pub/1\n1\n").interrupt()
	s.run("watch own2 --user=reader:r")
	s.input("new\nnew\n", "user passwd reader --interactive=false --user=root:secret")
	s.run("get pub/1 --user=reader:r")
	s.run("get pub/1 --user=reader:new")
	s.run("role revoke-permission readers pub/ --prefix --user=root:secret")
	s.run("role revoke-permission readers pub/ --prefix --user=root:secret")
	s.run("get pub/1 --user=reader:new")
	s.run("user revoke-role reader readers --user=root:secret")
	s.run("user revoke-role reader readers --user=root:secret")
	s.run("get own --user=reader:new")
	s.run("user delete reader --user=root:secret")
	s.run("user delete reader --user=root:secret")
	s.run("user delete root --user=root:secret")
	s.run("user revoke-role root root --user=root:secret")
	s.run("role delete readers --user=root:secret")
	s.run("role delete readers --user=root:secret")
	s.run("role delete root --user=root:secret")
	s.run("auth disable --user=root:secret")
	s.run("auth disable")
	s.run("get pub/1")
}

// gateway calls the JSON interface.
func gateway(s *session) {
	s.post("/v3/kv/put", `{"key":"YQ==","value":"MQ=="}`)
	s.post("/v3/kv/range", `{"key":"YQ=="}`)
	s.post("/v3/kv/range", `{"key":"YQ==","revision":"100"}`)
	s.post("/v3/kv/range", `{"key":""}`)
	s.post("/v3/kv/range", `{"key":1}`)
	s.post("/v3/kv/range", `nonsense`)
	s.post("/v3/kv/txn", `{"compare":[{"result":"EQUAL","target":"CREATE","key":"YQ==","createRevision":"2"}],"success":[{"requestPut":{"key":"YQ==","value":"Mg=="}}]}`)
	s.post("/v3/kv/deleterange", `{"key":"YQ==","prev_kv":true}`)
	s.post("/v3/kv/compaction", `{"revision":"3"}`)
	s.post("/v3/kv/compaction", `{"revision":"3"}`)
	s.post("/v3/lease/grant", `{"TTL":"100","ID":"77"}`)
	s.post("/v3/lease/grant", `{"TTL":"100","ID":"77"}`)
	s.post("/v3/lease/timetolive", `{"ID":"77","keys":true}`)
	s.post("/v3/lease/leases", `{}`)
	s.post("/v3/lease/keepalive", `{"ID":"77"}`)
	s.post("/v3/lease/revoke", `{"ID":"77"}`)
	s.post("/v3/lease/revoke", `{"ID":"77"}`)
	s.post("/v3/maintenance/alarm", `{}`)
	s.post("/v3/maintenance/hash", `{"revision":"4"}`)
	s.post("/v3/auth/status", `{}`)
	s.post("/v3/auth/user/list", `{}`)
	s.post("/v3/none", `{}`)
}
