#!/bin/bash
# The guest is backed up and restored, and an image is imported and exported, each through a stall of all SD cards.

# shellcheck source=scripts/drills/pi4.bash
. "$(dirname "${BASH_SOURCE[0]}")/pi4.bash"

# through_stall DELAY COMMAND...: runs the command, and stalls all SD cards for 8 s once it has run for that long.
through_stall() {
    "${@:2}" &
    hearth lab sleep "$1" >/dev/null
    stall 8s
    wait $!
}

hearth backup init
through_stall 0s hearth backup run db
settle
through_stall 0s hearth backup restore db --yes
hearth drill until db --running --boots 2
settle

head -c 64M /dev/urandom >large.raw
through_stall 2s hearth volume create large --from large.raw --board alpha,beta
through_stall 1s hearth volume export large exported.raw --board alpha
cmp large.raw exported.raw
settle
hearth drill judge --stall 13s --boots 2
