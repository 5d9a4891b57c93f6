#!/bin/bash
# A cluster of the release d9584c5 is upgraded under a running guest, which turns encryption on. Meanwhile the status
# names the boards that cannot encrypt. In the end a migration shows nothing of the guest.
# shellcheck source-path=SCRIPTDIR source=described.bash
. "$(dirname "${BASH_SOURCE[0]}")/described.bash"
settings='encrypt = false'
describe alpha beta gamma >"$HEARTH_CLUSTER"
now=$PWD/../../target/hearth.img

# Whether a migration shows the guest's command line, which is in its memory.
is_readable() {
    hearth lab capture "$folder/frames.pcap" &&
        hearth migrate web --wait --timeout 60 &&
        hearth lab capture --end "$folder/frames.pcap" || exit 1
    grep -qaF ip=10.7.0.11 "$folder/frames.pcap"
}

hearth lab up "$HEARTH_CLUSTER" --smp 1 --memory 512 --image "$(../lib/release d9584c5)"
hearth drill watch web --service 10.7.0.11:7007
hearth drill until web --members 3 --running --led
is_readable

settings=''
describe alpha beta gamma >"$HEARTH_CLUSTER"
hearth upgrade --image "$now" --board beta --yes
status=$(hearth status --check) && exit 1
grep 'alpha, gamma: an earlier release cannot encrypt' <<<"$status"
hearth upgrade --image "$now" --yes
hearth status --check
is_readable && exit 1

# A change of nothing but that setting is reason enough for an upgrade, both ways.
for encrypt in false true; do
    settings="encrypt = $encrypt"
    describe alpha beta gamma >"$HEARTH_CLUSTER"
    hearth upgrade --image "$now" --yes
    is_readable && is_clear=true || is_clear=false
    [ "$is_clear" != "$encrypt" ]
done
hearth drill judge --stall 2s --boots 1
