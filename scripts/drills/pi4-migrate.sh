#!/bin/bash
# The guest migrates to its other copy and back, while the source's SD card stalls, the destination's, and all.

# shellcheck source=scripts/drills/pi4.bash
. "$(dirname "${BASH_SOURCE[0]}")/pi4.bash"

first=$(hearth drill owner db)
hearth migrate db --wait --timeout 60
second=$(hearth drill owner db)
settle

stall 8s "$second"
hearth migrate db --to "$first" --wait --timeout 60
settle
stall 8s "$second"
hearth migrate db --to "$second" --wait --timeout 60
settle
stall 2s
hearth migrate db --to "$first" --wait --timeout 60
settle
no_copy_was_dropped
hearth drill judge --stall 11s --boots 1
