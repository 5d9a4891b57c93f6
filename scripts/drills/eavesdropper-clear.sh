#!/bin/bash
# What eavesdropper does, with `encrypt = false`. He finds the guest's memory and volume, but no console or command.
exec "$(dirname "${BASH_SOURCE[0]}")/eavesdropper.sh" false
