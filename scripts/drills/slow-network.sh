#!/bin/bash
# Heartbeats come late by up to a second. Boards that were packed anew for a patient cluster, one after another, keep their guests; a board that is lost is still replaced.
source "$(dirname "${BASH_SOURCE[0]}")/described.bash"

describe alpha beta gamma >"$HEARTH_CLUSTER"
hearth lab up "$HEARTH_CLUSTER" --smp 1 --memory 512
hearth drill watch web --service 10.7.0.11:7007
hearth drill until web --members 3 --running --led

settings='failover_timeout = "2000ms"'
describe alpha beta gamma >"$HEARTH_CLUSTER"
hearth apply --yes
renew 3 alpha beta gamma
hearth lab sleep 1s
hearth apply --dry-run | grep 'matches its configuration'

for board in alpha beta gamma; do hearth lab faults "$board" --from --delay 400ms --jitter 500ms; done
hearth lab sleep 20s
hearth lab heal
hearth lab kill "$(hearth drill owner web)"
hearth drill until web --members 2 --running --led
hearth lab sleep 2s
hearth drill judge --stall 8s --boots 2
