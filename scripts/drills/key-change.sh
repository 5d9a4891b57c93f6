#!/bin/bash
# The cluster's key is changed while it runs: boards are packed anew one after another, and both keys count until the last one is done. Then the former key opens nothing.
source "$(dirname "${BASH_SOURCE[0]}")/described.bash"

describe alpha beta gamma >"$HEARTH_CLUSTER"
hearth lab up "$HEARTH_CLUSTER" --smp 1 --memory 512
hearth drill watch web --service 10.7.0.11:7007
hearth drill until web --members 3 --running --led

cp "$folder/cluster.key" "$folder/stolen.key"
hearth pack "$HEARTH_CLUSTER" --board gamma --output "$folder/old.cpio"
hearth key renew
for board in alpha beta gamma; do
    hearth key done && exit 1
    renew 3 "$board"
    hearth status
done
hearth lab sleep 1s
# One that is started from its old package by mistake is outside, and the tool still finds the others.
hearth lab restart gamma --package "$folder/old.cpio"
hearth drill until web --members 2 --running --led
hearth key done && exit 1
hearth status | grep -E '^leader|board gamma is offline'
hearth lab restart gamma --package "$folder/gamma.cpio"
hearth drill until web --members 3 --running --led
hearth status --check --key "$folder/stolen.key" && exit 1
hearth key done
hearth status --check

hearth lab kill "$(hearth drill owner web)"
hearth drill until web --members 2 --running --led
hearth lab sleep 2s
hearth drill judge --stall 4s --boots 2
