#!/bin/bash
# The leader is killed while it neither announces the service nor runs a back end. No client notices.

# shellcheck source=scripts/drills/service.bash
. "$(dirname "${BASH_SOURCE[0]}")/service.bash"

while leader=$(hearth drill leader) && [ "$(hearth drill owner www)" = "$leader" ]; do
    lose "$leader"
done
leave_only "$leader"
start_clients 200 20ms
lose "$leader"
hearth drill judge --stall 1s --failed 0 --boots 3
