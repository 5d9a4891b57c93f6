#!/bin/bash
# Upgrades turn encryption on and off under a running guest. While it is on, a migration shows nothing of the guest.
# shellcheck source-path=SCRIPTDIR source=described.bash
. "$(dirname "${BASH_SOURCE[0]}")/described.bash"
settings='encrypt = false'
describe alpha beta gamma >"$HEARTH_CLUSTER"
image=$PWD/../../target/hearth.img

# Whether a migration shows the guest's command line, which is in its memory.
is_readable() {
    hearth lab capture "$folder/frames.pcap" &&
        hearth migrate web --wait --timeout 60 &&
        hearth lab capture --end "$folder/frames.pcap" || exit 1
    grep -qaF ip=10.7.0.11 "$folder/frames.pcap"
}

hearth lab up "$HEARTH_CLUSTER" --smp 1 --memory 512 --image "$image"
hearth drill watch web --service 10.7.0.11:7007
hearth drill until web --members 3 --running --led
is_readable

# A change of nothing but that setting is reason enough for an upgrade, both ways.
for encrypt in true false; do
    settings="encrypt = $encrypt"
    describe alpha beta gamma >"$HEARTH_CLUSTER"
    hearth upgrade --image "$image" --yes
    hearth status --check
    is_readable && is_clear=true || is_clear=false
    [ "$is_clear" != "$encrypt" ]
done
hearth drill judge --stall 2s --boots 1
