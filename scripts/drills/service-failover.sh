#!/bin/bash
# The announcer of a service is killed three times under a thousand open connections. None to a living back end breaks,
# and after 700 ms new ones succeed with their first SYN.

# shellcheck source=scripts/drills/service.bash
. "$(dirname "${BASH_SOURCE[0]}")/service.bash"

# The first loss is the worst case: the announcer also leads, and runs a back end.
leader=$(hearth drill leader)
second=$(next_board "$leader")
third=$(next_board "$second")
for board in "$second" "$third"; do hearth drain "$board" --wait --timeout 60; done
hearth drill until www --owner "$leader"
for board in "$second" "$third"; do hearth undrain "$board"; done
move web-2 "$second"
move web-3 "$third"
settle

start_clients 1000 10ms
lost=0
for _ in 1 2 3; do
    board=$(hearth drill owner www)
    for guest in web-1 web-2 web-3; do
        [ "$(hearth drill owner "$guest")" != "$board" ] || lost=$((lost + 1))
    done
    lose "$board"
done
hearth drill judge --stall 4s --failover 700ms --lost "$lost"
