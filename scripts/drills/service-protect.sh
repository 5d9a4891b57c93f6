#!/bin/bash
# The board of a protected back end is killed twice, the second time while it is the announcer, too. No connection
# breaks.

# shellcheck source=scripts/drills/service.bash
. "$(dirname "${BASH_SOURCE[0]}")/service.bash"

# These connections reach the standby in checkpoints.
board=$(next_board "$(hearth drill owner www)")
leave_only "$board" web-1
hearth protect web-1 --on --timeout 60
start_clients 200 20ms
lose "$board"

# Now they reach it in the first copy.
board=$(hearth drill owner www)
leave_only "$board" web-1
hearth protect web-1 --on --timeout 60
lose "$board"
hearth drill judge --stall 4s --boots 3
