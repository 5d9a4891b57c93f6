#!/bin/bash
# What release-upgrade does, from the release d9584c5, whose clusters balance themselves from the start.
exec "$(dirname "${BASH_SOURCE[0]}")/release-upgrade.sh" d9584c5 "automatic balancing is on"
