#!/bin/bash
# The guest's board is killed while all SD cards stall. Later all boards lose power during a stall.

# shellcheck source=scripts/drills/pi4.bash
. "$(dirname "${BASH_SOURCE[0]}")/pi4.bash"

owner=$(hearth drill owner db)
stall 4s
hearth lab kill "$owner"
hearth drill until db --running --not-owner "$owner" --led --boots 2
hearth lab restart "$owner"
settle

stall 2s
hearth lab sleep 500ms
for board in alpha beta gamma; do hearth lab kill "$board"; done
for board in alpha beta gamma; do hearth lab restart "$board"; done
hearth drill until db --running --boots 3
settle
# The first stall, a failover, and a stall of a card's own.
hearth drill judge --stall 7s --from-power --boots 3
