#!/bin/bash
# The board of one back end is killed. Its connections are reset, all others go on, and it returns on another board.

# shellcheck source=scripts/drills/service.bash
. "$(dirname "${BASH_SOURCE[0]}")/service.bash"

board=$(next_board "$(hearth drill owner www)")
leave_only "$board" web-1
start_clients 200 20ms
lose "$board"
hearth drill judge --stall 4s --failover 700ms --lost 1 --boots 4
