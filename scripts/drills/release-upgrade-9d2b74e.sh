#!/bin/bash
# What release-upgrade does, from the release 9d2b74e. That has services already, so one must answer all along.
exec "$(dirname "${BASH_SOURCE[0]}")/release-upgrade.sh" 9d2b74e "automatic balancing is on" services
