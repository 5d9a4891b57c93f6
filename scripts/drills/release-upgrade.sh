#!/bin/bash
# Boards of the release 0dbbcd2 are upgraded one by one while a guest runs. It moves between both, each way, and never boots anew.
# Services are refused until the last board is upgraded, and work from then on.

# shellcheck source-path=SCRIPTDIR source=described.bash
. "$(dirname "${BASH_SOURCE[0]}")/described.bash"
# The first two releases cannot encrypt.
settings='encrypt = false'
# A back end has to find its clients by ARP, which `answer` does not.
describe alpha beta gamma | sed s/answer.bin/web.bin/ >"$HEARTH_CLUSTER"
# Another release's drill names its commit, what `hearth balance` says of its clusters, and whether it has services.
declare -A versions=([0dbbcd2]=0.1.0 [d9584c5]=0.1.1 [9d2b74e]=0.1.2 [657d8d4]=0.2.0)
before=$(../lib/release "${1-0dbbcd2}")
balances=${2-automatic balancing is off}
has_services=${3-}
now=$PWD/../../target/hearth.img

hearth lab up "$HEARTH_CLUSTER" --smp 1 --memory 512 --image "$before"
hearth drill watch web --service 10.7.0.11:7007
hearth drill until web --members 3 --running --led

create=(hearth service create echo 10.7.0.50 --port 7007/udp --to web)
[ -z "$has_services" ] || "${create[@]}" --wait --timeout 60
for board in alpha beta gamma; do
    if [ -n "$has_services" ]; then
        hearth lab send 10.7.0.50:7007 1 | grep 10.7.0.50
    elif refusal=$("${create[@]}" 2>&1) || [[ $refusal != *"$board"* ]]; then
        echo "a service must be refused because of $board, which is not upgraded yet: $refusal"
        exit 1
    else
        echo "$refusal"
    fi
    # Until the version is raised, the newest release shares its line with this tool and the upgraded boards.
    hearth status | grep -E "^version ${versions[${1-0dbbcd2}]}: (this tool, .*)?$board"
    hearth drain "$board" --wait --timeout 60
    hearth lab kill "$board"
    hearth drill until web --members 2 --running --not-owner "$board" --led
    hearth lab restart "$board" --image "$now"
    hearth drill until web --members 3 --running --not-owner "$board" --led
    hearth undrain "$board"
    # There and back: a guest goes on on boards of both releases.
    owner=$(hearth drill owner web)
    hearth migrate web --to "$board" --wait --timeout 60
    hearth migrate web --to "$owner" --wait --timeout 60
done
hearth status | grep "^version .*: this tool, alpha, beta, gamma$"
# The cluster is as it was founded.
hearth balance | grep "$balances"
hearth lab sleep 2s
hearth drill judge --stall 2s --boots 1

[ -n "$has_services" ] || "${create[@]}" --wait --timeout 60
hearth lab send 10.7.0.50:7007 1 | grep 10.7.0.50
