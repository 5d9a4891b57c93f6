#!/bin/bash
# All boards lose power at once. Their disks have what was agreed, so the cluster is as it was, a drained board too.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib/strict"
cd "$(dirname "${BASH_SOURCE[0]}")"
disks=$(mktemp -d)
trap 'hearth lab down; rm -r "$disks"' EXIT
export HEARTH_CLUSTER=three.toml

for board in alpha beta gamma; do hearth volume init "$disks/$board.img" --size 64M; done
hearth lab up three.toml --smp 1 --memory 512 --disk "$disks/{board}.img"
hearth drill watch web --service 10.7.0.11:7007
hearth drill until web --members 3 --running --led
hearth drain alpha --wait

for board in alpha beta gamma; do hearth lab kill "$board"; done
hearth lab sleep 1s
for board in alpha beta gamma; do hearth lab restart "$board"; done
hearth drill until web --members 3 --running --led --boots 2 --not-owner alpha
hearth status | grep 'alpha is drained'
hearth lab sleep 3s
hearth drill judge --stall 3s --from-power --boots 2
