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
# A SYN that reaches a guest during its downtime is lost: five for each migration are its share of 300 ms.
hearth drill judge --stall 2s --failed 30 --boots 3
