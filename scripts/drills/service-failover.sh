#!/bin/bash
# The announcer of a service is killed three times under a thousand open connections. None to a living back end breaks,
# and after 700 ms new ones succeed with their first SYN.

# shellcheck source=scripts/drills/service.bash
. "$(dirname "${BASH_SOURCE[0]}")/service.bash"

start_clients 1000 10ms
for _ in 1 2 3; do
    lose "$(hearth drill owner www)"
done
# An announcer takes its own back ends with it: one at first, and two at most after that.
hearth drill judge --stall 4s --failover 700ms --lost 5
