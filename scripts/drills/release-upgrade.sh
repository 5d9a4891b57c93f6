#!/bin/bash
# Boards of the release 0dbbcd2 are upgraded one by one while a guest runs. It moves between both, each way, and never boots anew.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
trap 'hearth lab down' EXIT
export HEARTH_CLUSTER=three.toml
# Another release's drill names its commit, and what `hearth balance` says of a cluster that it has founded.
before=$(../lib/release "${1-0dbbcd2}")
balances=${2-guests stay where they are}
now=$PWD/../../target/hearth.img

hearth lab up three.toml --smp 1 --memory 512 --image "$before"
hearth drill watch web --service 10.7.0.11:7007
hearth drill until web --members 3 --running --led

for board in alpha beta gamma; do
    hearth drain "$board" --wait --timeout 60
    hearth lab kill "$board"
    hearth drill until web --members 2 --running --not-owner "$board" --led
    hearth lab restart "$board" --image "$now"
    hearth drill until web --members 3 --running --not-owner "$board" --led
    hearth undrain "$board"
    # There and back: a guest goes on on boards of both releases.
    owner=$(hearth drill owner web)
    hearth migrate web --to "$board" --follow --patience 60
    hearth migrate web --to "$owner" --follow --patience 60
done
# The cluster is as it was founded.
hearth balance | grep "$balances"
hearth lab sleep 2s
hearth drill judge --stall 2s --boots 1
