#!/bin/bash
# The announcer is cut off, then stalled, then drained, and returns each time. Another board takes the address, and no
# connection breaks.

# shellcheck source=scripts/drills/service.bash
. "$(dirname "${BASH_SOURCE[0]}")/service.bash"

start_clients 200 20ms
for fault in cut stall drain; do
    board=$(hearth drill owner www)
    leave_only "$board"
    case $fault in
    cut) hearth lab faults "$board" --cut ;;
    stall) hearth lab pause "$board" ;;
    drain) hearth drain "$board" --wait --timeout 60 ;;
    esac
    hearth drill until www --not-owner "$board" --led
    hearth lab sleep 1s
    case $fault in
    cut) hearth lab heal ;;
    stall) hearth lab resume "$board" ;;
    drain) hearth undrain "$board" ;;
    esac
    settle
done
hearth drill judge --stall 2s --boots 3
