#!/usr/bin/env bash
# An etcd for etcd's own tests that is the ledgerd beside it: `dev` for one member, else a node of a
# network that the first member makes. The networks follow each other on the ports that the file base-port names.
set -eu
ledgerd=$(dirname "$0")/ledgerd
[[ ${1-} != --version ]] || { echo "etcd Version: 3.7.5"; exit; }
declare -A flag
while (($#)); do
  if [[ $1 == --*=* ]]; then
    flag[${1%%=*}]=${1#*=}
    shift
  elif (($# > 1)) && [[ $2 != --* ]]; then
    flag[$1]=$2
    shift 2
  else
    flag[$1]=true
    shift
  fi
done

address=${flag[--listen-client-urls]##*://}
export LEDGERD_KV_LISTEN=${address/localhost/127.0.0.1}
if [[ -n ${flag[--cert-file]-} ]]; then
  export LEDGERD_KV_CERT=${flag[--cert-file]} LEDGERD_KV_KEY=${flag[--key-file]}
fi
if [[ ${flag[--client-cert-auth]-} == true ]]; then export LEDGERD_KV_CLIENT_CA=${flag[--trusted-ca-file]}; fi

# The tests wait for etcd's words.
exec > >(sed -u 's/^ready .*/&\nready to serve client requests/') 2>&1
data=${flag[--data-dir]}
cluster=${flag[--initial-cluster]}
if [[ $cluster != *,* ]]; then
  exec "$ledgerd" dev --datadir "$data/ledgerd" --http 127.0.0.1:0 --kv "$LEDGERD_KV_LISTEN"
fi
commas=${cluster//[^,]/}
net=$(dirname "$data")/net-$(cksum <<<"$cluster" | cut -d' ' -f1)
(
  flock 9
  [[ -d $net ]] || "$ledgerd" testnet init --dir "$net" --nodes $((${#commas} + 1)) --base-port "$(<"${0%/*}/base-port")" >/dev/null
) 9>"$net.lock"
exec "$ledgerd" start --home "$net/node${flag[--name]##*-}"
