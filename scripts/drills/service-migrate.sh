#!/bin/bash
# Two back ends migrate round all boards, the announcer included. Their connections go with them.

# shellcheck source=scripts/drills/service.bash
. "$(dirname "${BASH_SOURCE[0]}")/service.bash"

start_clients 200 20ms
for guest in web-1 web-3; do
    for _ in 1 2 3; do
        move "$guest" "$(next_board "$(hearth drill owner "$guest")")"
        hearth lab sleep 1s
    done
done
settle
# SYNs to a guest are lost during its downtime: of 15 in at most 300 ms a third, in each of six migrations.
hearth drill judge --stall 2s --failed 30 --boots 3
