#!/bin/bash
# The switch restarts twice, the second time while all SD cards stall. The guest pauses, and keeps its copies.

# shellcheck source=scripts/drills/pi4.bash
. "$(dirname "${BASH_SOURCE[0]}")/pi4.bash"

# restart_switch: all links are down for two seconds, and take four more to come up.
restart_switch() {
    hearth lab faults --cut >/dev/null
    hearth lab sleep 2s
    hearth lab heal >/dev/null
}

restart_switch
settle
restart_switch
stall 8s
hearth lab sleep 8s
settle
no_copy_was_dropped
hearth drill judge --stall 13s --boots 1
