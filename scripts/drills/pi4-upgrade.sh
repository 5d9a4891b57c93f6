#!/bin/bash
# Each board in turn gets another image, while some SD card stalls every five seconds. The guest never reboots.

# shellcheck source=scripts/drills/pi4.bash
. "$(dirname "${BASH_SOURCE[0]}")/pi4.bash"

cp "$drills/../../target/hearth.img" new.img
# The same image under another name, which follows its header.
printf another | dd of=new.img bs=1 seek=64 conv=notrunc status=none

hearth upgrade --image new.img --yes &
upgrade=$!
boards=(alpha beta gamma) round=0
while kill -0 "$upgrade" 2>/dev/null; do
    # The board may be restarting just now.
    stall 2s "${boards[round++ % 3]}" || true
    hearth lab sleep 5s >/dev/null
done
wait "$upgrade"
settle
hearth drill judge --stall 6s --boots 1
