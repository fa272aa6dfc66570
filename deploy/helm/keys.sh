#!/bin/sh
# Makes the keys and the genesis for a release of the chart. It needs ledgerd on the PATH.
#
#   keys.sh DIR RELEASE NAMESPACE MEMBERS [flags of `ledgerd genesis`]
#
#   DIR/secret/       the files that the pods need, for `kubectl create secret`
#   DIR/values.yaml   the number of members and the fingerprint, for `helm install`
#   DIR/network.crt   the certificates that clients trust
#   DIR/RELEASE-N/    all keys of a member. Those of its administrator, account and first client are only here
set -eu
if [ $# -lt 4 ] || ! [ "$4" -ge 1 ]; then
  echo "usage: $0 DIR RELEASE NAMESPACE MEMBERS [flags of \`ledgerd genesis\`]" >&2
  exit 2
fi
dir=$1 release=$2 namespace=$3 members=$4
shift 4

umask 077
mkdir "$dir" "$dir/secret"
i=0
while [ $i -lt "$members" ]; do
  pod=$release-$i
  ledgerd card --home "$dir/$pod" --name "$pod" --organisation main --host "$pod.$release.$namespace.svc" >/dev/null
  for file in node.key consensus.key tls.crt tls.key member.card; do
    cp "$dir/$pod/$file" "$dir/secret/$pod.$file"
  done
  i=$((i + 1))
done
summary=$(ledgerd genesis "$dir"/*/member.card --out "$dir/genesis.json" "$@")
echo "$summary"
cp "$dir/genesis.json" "$dir/secret"
printf 'members: %s\nfingerprint: "%s"\n' "$members" "${summary##* }" >"$dir/values.yaml"
