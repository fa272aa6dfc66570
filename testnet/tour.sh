#!/usr/bin/env bash
# A short tour of ledgerd. Four members serve a writer of each application, while
# the leader is killed and the log moves from Raft to Paxos and to CometBFT. Then one commit changes
# all applications. At last, two members trade in a private network, and pay on the shared chain. The tour
# ends with code 0 only if every node has every acknowledged write, and no other member has the trade.
#
#   testnet/tour.sh                    builds bin/ledgerd first
#   LEDGERD_BIN=ledgerd testnet/tour.sh
#
# It uses 60 ports of 127.0.0.1 from TOUR_PORT (18545) on, and a temporary directory, which it removes.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
base=${TOUR_PORT:-18545}
apps='ledger kv postgres zookeeper topics'

fail() { echo "tour: $*" >&2; exit 1; }
say() { printf '\n[%3d s] %s\n' $SECONDS "$*"; }

# `make client-programs` installs cast. Debian's Python has kazoo, even if another one is first on the PATH.
for dir in "$root"/test/clients/node_modules/@foundry-rs/cast-*/bin /usr/lib/postgresql/*/bin; do PATH=$PATH:$dir; done
python=python3
if /usr/bin/python3 -c 'import kazoo' 2>/dev/null; then python=/usr/bin/python3; fi
missing=
need() { "${@:2}" >/dev/null 2>&1 || missing+=$'\n  '$1; }
need 'cast, of Foundry: npm ci --prefix test/clients' cast --version
need 'etcdctl: sudo apt install etcd-client' etcdctl version
need 'PostgreSQL 15 or newer, with psql: sudo apt install postgresql' eval 'postgres --version && psql --version'
need "Python's kazoo: sudo apt install python3-kazoo" $python -c 'import kazoo'
need 'curl: sudo apt install curl' curl -V
need 'kcat: sudo apt install kcat' kcat -V
[[ -z $missing ]] || fail "these programs are missing:$missing"
[[ ${LEDGERD_BIN:-} ]] || make -C "$root" --no-print-directory build
ledgerd=${LEDGERD_BIN:-$root/bin/ledgerd}
[[ $ledgerd == /* || $ledgerd != */* ]] || ledgerd=$PWD/$ledgerd # the tour changes the directory

dir=$(mktemp -d)
nodes=() writers=()
finish() {
  local status=$?
  trap '' INT TERM
  touch "$dir/stop"
  ((status == 0)) || tail -n 5 "$dir"/*.log >&2 || true
  kill ${nodes[@]+"${nodes[@]}"} 2>/dev/null || true
  wait
  rm -rf "$dir"
}
trap finish EXIT
trap 'exit 130' INT TERM

# await WHAT COMMAND... repeats a command until it succeeds.
await() {
  local deadline=$((SECONDS + 120))
  until "${@:2}" >/dev/null 2>"$dir/await.log"; do
    ((SECONDS < deadline)) || fail "waited in vain for $1"
    sleep 0.3
  done
}

# The clients. Each takes the number of a node first.
at() { echo "127.0.0.1:$((base + 10 * $1 + $2))"; }
log() { "$ledgerd" log "${@:2}" --rpc "http://$(at "$1" 0)"; }
eth() { cast "$2" --rpc-url "http://$(at "$1" 0)" "${@:3}"; }
etcd() { etcdctl --endpoints "$(at "$1" 6)" "${@:2}"; }
sql() { psql -XAtq -v ON_ERROR_STOP=1 "postgres://postgres@$(at "$1" 7)/$2?connect_timeout=10" "${@:3}"; }
zk() { $python -c "from kazoo.client import KazooClient as C; zk = C('$(at "$1" 8)'); zk.start(3); $2; zk.stop()"; }
kafka() { kcat -b "$(at "$1" 9)" -t tour "${@:2}"; }

# write APP NODE NUMBER stores a number, and numbers APP NODE prints the stored ones.
payee=0x0000000000000000000000000000000000000b0b
write() {
  case $1 in
  ledger) eth "$2" send --private-key "$key" --poll-interval 1 --timeout 10 --value "$3" $payee ;;
  kv) etcd "$2" put "/tour/$3" "$3" ;;
  postgres) sql "$2" postgres -c "INSERT INTO tour VALUES ($3)" ;;
  zookeeper) zk "$2" "zk.create('/tour/$3')" ;;
  topics) echo "$3" | kafka "$2" -P -X enable.idempotence=true -X message.timeout.ms=5000 ;;
  esac
}
numbers() {
  case $1 in
  ledger) sql "$2" ledger -c "SELECT value FROM chain.transactions WHERE \"to\" = '$payee'" ;;
  kv) etcd "$2" get --prefix --print-value-only /tour/ ;;
  postgres) PGOPTIONS='-c ledger.standby=on' sql "$2" postgres -c 'TABLE tour' ;;
  zookeeper) zk "$2" "zk.sync('/tour'); print(*zk.get_children('/tour'), sep='\n')" ;;
  topics) kafka "$2" -C -eq ;;
  esac
}

# writer APP writes 1, 2, 3 … at the nodes in turn, and notes the acknowledged numbers. It does not
# repeat a write that fails.
writer() {
  for ((n = 1; ; n++)); do
    [[ ! -e $dir/stop ]] || return 0
    if write "$1" $((n % 4)) $n >/dev/null 2>>"$dir/$1.log"; then echo $n >>"$dir/$1.acknowledged"; fi
    sleep 0.2
  done
}

count() { echo $(($(wc -l <"$dir/$1.acknowledged"))); }
has() { (($(count "$1") >= $2)); }

# progress waits until each application has acknowledged five more writes.
progress() {
  local app goal goals=
  for app in $apps; do goals+=" $app:$(($(count "$app") + 5))"; done
  for goal in $goals; do await "writes to ${goal%:*}" has "${goal%:*}" "${goal#*:}"; done
  printf '        acknowledged:'
  for app in $apps; do printf ' %s %d' "$app" "$(count "$app")"; done
  echo
}

# complete APP NODE succeeds if the node has each acknowledged number, and no number twice.
complete() {
  numbers "$1" "$2" | sort >"$dir/stored" || return
  ! { sort "$dir/$1.acknowledged" | comm -23 - "$dir/stored"; uniq -d "$dir/stored"; } | grep . >&2
}

# Only Linux can confine PostgreSQL.
[[ $(uname) == Linux ]] || export LEDGERD_POSTGRES_UNCONFINED=true

# start NODE FLAG... starts a node.
start() {
  : >"$dir/node$1.log" # without the ready line of an earlier start
  # PostgreSQL may share the node's user under CometBFT, because no member of the tour lies.
  LEDGERD_POSTGRES_SAME_USER=true "$ledgerd" start --home "$dir/net/node$1" "${@:2}" >"$dir/node$1.log" 2>&1 &
  nodes[$1]=$!
}
ready() {
  kill -0 "${nodes[$1]}" || fail "node$1 has ended"
  grep -q '^ready ' "$dir/node$1.log"
}
reconfigure() { log 0 reconfigure --key "$dir/net/admin.key" "$@" | tail -n 1 | sed 's/^/        /'; }
status() { log 0 status | awk -v name="$1" '$1 == name {print $2}'; }

SECONDS=0
say 'Four members order one log with Raft.'
"$ledgerd" testnet init --dir "$dir/net" --nodes 4 --engine raft --base-port "$base" --apps kv,postgres,zookeeper,topics >/dev/null
key=$(grep -o '0x[0-9a-f]\{64\}' "$dir/net/accounts.json" | sed -n 1p)
for node in 0 1 2 3; do start $node; done
for node in 0 1 2 3; do await "node$node" ready $node; done
reconfigure --apps +atomic,+children,+notary --app-param atomic.ledger=true
await PostgreSQL sql 0 postgres -c 'CREATE TABLE IF NOT EXISTS tour (n int)'
await ZooKeeper zk 0 "zk.ensure_path('/tour')"
echo "        open http://$(at 0 0) in a browser to watch"

say 'cast, etcdctl, psql, kazoo and kcat write, each at all nodes in turn.'
for app in $apps; do
  touch "$dir/$app.acknowledged"
  writer "$app" &
  writers+=($!)
done
progress

leader=$(status leader)
[[ $leader == node[0-3] ]] || fail "the leader is $leader"
say "kill -9 ends the leader, $leader. The others go on."
kill -9 "${nodes[${leader#node}]}"
wait "${nodes[${leader#node}]}" 2>/dev/null || true
progress
say "$leader returns, and catches up."
start "${leader#node}"
await "$leader" ready "${leader#node}"

for engine in paxos comet; do
  say "One signed command moves the log to $engine, under load."
  reconfigure --engine $engine
  [[ $(status engine) == "$engine" ]] || fail "the engine is not $engine"
  progress
done
touch "$dir/stop"
wait "${writers[@]}"

# payment WEI ADDRESS prints a signed transaction. The access list binds it to an atomic commit.
payment() {
  eth 1 mktx --private-key "$key" --value "$1" "$2" \
    --access-list='[{"address":"0x0000000000000000000000000000000000000a70","storageKeys":[]}]'
}

# commit NUMBER stores a number in all applications.
commit() {
  sql 1 postgres -c BEGIN -c "INSERT INTO tour VALUES ($1)" \
    -c "SELECT kv.put('/tour/$1', '$1'), zookeeper.create('/tour/$1', ''), topics.publish('tour', '$1', '$1')" \
    -c "SELECT chain.send('$signed')" -c COMMIT >/dev/null
}
say 'One COMMIT changes a row, a key, a znode, a topic and the chain.'
signed=$(payment 1000000 $payee)
commit 1000000
for app in $apps; do echo 1000000 >>"$dir/$app.acknowledged"; done
say 'A second COMMIT has the same payment. The ledger refuses it, so nothing changes.'
if commit 2000000 2>"$dir/refusal.log"; then fail 'the payment was made twice'; fi
grep 'nonce too low' "$dir/refusal.log" | sed 's/^/        /'

say 'Every node must have every acknowledged write once, and nothing of the refused commit.'
for app in $apps; do
  for node in 0 1 2 3; do
    await "the writes to $app at node$node" complete "$app" $node
    ! grep -qx 2000000 "$dir/stored" || fail "$app at node$node has a part of the refused commit"
  done
  echo "        $app: all $(count "$app") at all four nodes"
done

say 'Three banks own node0, node1 and node2. The first two make a private network, with node4 and node5.'
cd "$dir"
for bank in 0 1; do
  "$ledgerd" card --home net/node$((bank + 4)) --parent net/node$bank --port $((base + 10 * bank + 47)) >bank$bank.card
done
fingerprint=$("$ledgerd" genesis bank0.card bank1.card --chain=false --apps postgres,counter --app-param postgres.writers=node0 --parent net/node0 | awk 'END {print $NF}')
for bank in 0 1; do
  start $((bank + 4)) --genesis genesis.json --fingerprint "$fingerprint" --parent net/node$bank --base-port $((base + 10 * bank + 40))
done
for node in 4 5; do await "node$node" ready $node; done
await 'a quorum of the private network' "$ledgerd" log tail --home net/node4
# Each bank has a client at its own node.
roles=([4]=postgres [5]=seller)
passwords[4]=$("$ledgerd" clients add postgres postgres:admin parent:write --home net/node4)
passwords[5]=$("$ledgerd" clients add seller postgres:read --home net/node5)
private() {
  PGPASSWORD=${passwords[$1]} psql -XAtq -v ON_ERROR_STOP=1 \
    "postgres://${roles[$1]}@$(at "$1" 4)/postgres?connect_timeout=10&sslmode=verify-full&sslrootcert=network.crt" "${@:2}"
}
await 'the private PostgreSQL' private 4 -c 'CREATE TABLE IF NOT EXISTS trades (terms text, salt bytea, hash bytea)'
private 4 -c 'CREATE ROLE seller LOGIN' -c 'GRANT SELECT ON trades TO seller'
await "the second bank's role" private 5 -c 'TABLE trades'

say "One COMMIT stores their trade in private, pays on the shared chain, and gives the trade's salted hash to the notary."
terms='40 tons of wheat' seller=0x0000000000000000000000000000000000005e11
private 4 -c BEGIN \
  -c "INSERT INTO trades VALUES ('$terms', sha256(uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid())))" \
  -c "UPDATE trades SET hash = parent.add(sha256(salt || convert_to(terms, 'UTF8')))" \
  -c "SELECT parent.send('$(payment 9200 $seller)')" -c COMMIT >/dev/null

say "The second bank cannot write to the shared network through the first bank's node."
curl -sS --cacert network.crt --cert net/node5/client.crt --key net/node5/client.key -H 'Content-Type: application/json' "https://$(at 4 0)" \
  -d '{"jsonrpc":"2.0","id":1,"method":"log_commit","params":[{"counter":{"name":"a"},"parent":{"topics":[{"topic":"forged"}]}}]}' >guest.log
grep -q 'in the name of another organisation' guest.log || fail "the first bank's node has not refused it"

say 'The second bank hands an auditor the terms and a receipt. The auditor needs no node to verify them.'
trade() { private 5 -c "SELECT $1 FROM trades"; }
printf %s "$(trade terms)" >trade.txt
"$ledgerd" notary policy --home net/node2 >banks.policy # from a bank that is no party
"$ledgerd" notary receipt --hash "$(trade "encode(hash, 'hex')")" --salt "$(trade "encode(salt, 'hex')")" --home net/node1 >trade.tlog-proof
"$ledgerd" notary verify trade.tlog-proof trade.txt --policy banks.policy | sed 's/^/        /'

say 'The third bank sees the payment and its sender. None of its files has the terms.'
paid() { [[ $(eth 2 balance $seller) == 9200 ]]; }
await 'the payment at node2' paid
"$ledgerd" children list --home net/node2 | sed 's/^/        /'
grep -rqsF "$terms" net/node5 || fail 'the search does not even find the terms at the second bank'
[[ -z $(grep -rlsF "$terms" net/node2 node2.log) ]] || fail 'the third bank has the terms'
say 'The tour has passed.'
