#!/bin/bash
# A service gets a third back end, and then loses its announcer. The hash now names the wrong back end for a third of
# the open connections, so the new announcer has to ask for them. None breaks.

# shellcheck source=scripts/drills/service.bash
. "$(dirname "${BASH_SOURCE[0]}")/service.bash"

announcer=$(hearth drill owner www)
leave_only "$announcer"
hearth guest stop web-3
hearth drill until www --healthy 2
start_clients 200 20ms

hearth guest start web-3
hearth drill until web-3 --running
leave_only "$announcer"
settle
lose "$announcer"
hearth drill judge --stall 4s --failover 700ms --boots 3
