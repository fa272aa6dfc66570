#!/usr/bin/env bash
# Makes the chains in bft/, paid/ and raft/ with GoQuorum 24.4, whose program is the argument. It uses the ports 23001 to 23003.
#
# bft    Istanbul, and QBFT with a reward from block 12 on. Gas has a price. A second validator is voted in. The last
#        transaction deploys 30,000 bytes.
# paid   QBFT whose fees, and rewards up to block 3, go to a fixed account.
# raft   timestamps in nanoseconds.
set -euo pipefail
geth=$(realpath "$1")
cd "$(dirname "${BASH_SOURCE[0]}")"
work=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT
export PRIVATE_CONFIG=ignore

start() { # start CHAIN NUMBER FLAG…: a node whose key is its number
  local dir=$work/$1$2
  "$geth" --datadir "$dir" --cache.preimages init "$1/genesis.json" 2>>"$work/log"
  echo "[\"enode://$first@127.0.0.1:23001?discport=0&raftport=23003\"]" >"$dir/static-nodes.json"
  "$geth" --datadir "$dir" --nodekeyhex "$(printf %064d "$2")" --port "2300$2" --nodiscover --netrestrict 127.0.0.0/8 --syncmode full --gcmode archive \
    --cache.preimages --lightkdf --networkid 1337 "${@:3}" 2>>"$work/log" &
  pids+=($!)
  until [[ -S $dir/geth.ipc ]]; do sleep 0.2; done
}
first=79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798483ada7726a3c4655da4fbfc0e1108a8fd17b448a68554199c47d08ffb10d4b8

run() { # run CHAIN GASPRICE SCRIPT: deploys the token, runs the script, and exports the chain
  "$geth" attach --exec "
    var from = personal.importRawKey('ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80', '');
    function send(to, data) {
      var hash = personal.sendTransaction({from: from, to: to, data: data, gas: 9000000, gasPrice: $2}, '');
      while (!eth.getTransactionReceipt(hash)) admin.sleep(0.1);
      return eth.getTransactionReceipt(hash).contractAddress;
    }
    var token = send(null, '0x$(cat votes.hex)');
    function transfer() { send(token, '0xa9059cbb$(printf %064d 1000 1)'); }
    $3" "$work/${1}1/geth.ipc"
  kill "${pids[@]}"
  wait
  pids=()
  rm -f "$1/blocks.rlp.gz"
  "$geth" --datadir "$work/${1}1" export "$1/blocks.rlp.gz" 2>>"$work/log"
}

start bft 1 --mine
start bft 2 --mine
run bft 1000 "
  transfer();
  istanbul.propose('0x2B5AD5c4795c026514f8317c7a215E218DcCD6cF', true);
  while (eth.blockNumber < 16) transfer();
  send(null, '0x6175306000f3');
  admin.sleepBlocks(1)"
"$geth" --datadir "$work/bft1" --cache.preimages dump "$("$geth" --datadir "$work/bft1" --maxpeers 0 --port 23001 --nodiscover --exec eth.blockNumber console 2>>"$work/log")" >bft/dump.json 2>>"$work/log"

start paid 1 --mine
run paid 1000 "while (eth.blockNumber < 4) transfer(); transfer()"

start raft 1 --raft --raftport 23003
run raft 0 "for (var i = 0; i < 5; i++) transfer()"
