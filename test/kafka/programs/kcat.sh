#!/usr/bin/env bash
# Does one step of TestClients with kcat. The file KCAT_CONFIG has further settings.
set -euo pipefail
brokers=$1 name=$2 step=$3

# send NOTE [FLAG…] produces one message for each key on the standard input.
send() {
  while read -r key; do echo "$key:$(printf "$key%.0s" {1..50})"; done | kcat -b "$brokers" -P -t "$name" -K : -H "note=$1" "${@:2}"
}

case $step in
produce) printf "$4-%d\n" {0..9} | send "$4" -z "$4" ;;
consume) exec kcat -b "$brokers" -G "$name" -X auto.offset.reset=earliest -c "$4" -f '%k %h %s\n' "$name" ;;
transact) echo transaction | send committed -X "transactional.id=$name" ;;
esac
