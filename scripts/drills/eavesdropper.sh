#!/bin/bash
# Somebody records the boards' network while a guest's console, memory and volume cross it in every way that there is.
# By default he finds nothing of them. A neighbour that watches its vector registers notices nothing either.
# shellcheck source-path=SCRIPTDIR source=described.bash
. "$(dirname "${BASH_SOURCE[0]}")/described.bash"
encrypt=${1-true}
guests=$PWD/../../target/guests
settings='console = "all"'
[ "$encrypt" = true ] || settings+='\nencrypt = false'
describe alpha beta gamma >"$HEARTH_CLUSTER"
cat >>"$HEARTH_CLUSTER" <<END

[[guest]]
name = "marks"
memory = 16
kernel = "$guests/marks.bin"
board = "alpha"

[[guest.disk]]
volume = "data"
size = "4M"
copies = 2

[[guest]]
name = "count"
memory = 32
kernel = "$guests/count.bin"
command_line = "ticks=0 mib=1 kib=4"
allowed = ["alpha"]

[lab]
smp = 2
memory = 512
disk_size = "256M"
END
cd "$folder"

# overhear MARK COMMAND...: the recording of COMMAND has MARK exactly if it is in the clear. So a drill without
# encryption shows that the other one would have noticed.
overhear() {
    local mark=$1 is_found=false is_expected=false
    shift
    hearth lab capture frames.pcap
    "$@"
    hearth lab capture --end frames.pcap
    grep -qaF "$mark" frames.pcap && is_found=true
    [[ $encrypt = false && $mark =~ MEMORY|VOLUME ]] && is_expected=true
    echo "$mark during $*: found=$is_found"
    [ "$is_found" = "$is_expected" ] || exit 1
    if [ "$encrypt" = true ] && grep -qa 'MARK-[IO]N-' frames.pcap; then
        echo "another mark is readable"
        exit 1
    fi
    rm frames.pcap
}

# The guest echoes what is typed, so the mark goes both ways.
type_mark() {
    hearth guest console marks <<<MARK-IN-CONSOLE >console.log &
    local console=$! tries=300
    until grep -qas MARK-IN-CONSOLE console.log; do
        ((--tries))
        hearth lab sleep 100ms >/dev/null
    done
    kill "$console"
    wait "$console" || true
}

hearth up --timeout 120
hearth drill watch web --service 10.7.0.11:7007
hearth drill until web --members 3 --running --led
status=$(hearth status)
echo "$status"
[[ $status == *"in the clear"* ]] && is_clear=true || is_clear=false
[ "$is_clear" != "$encrypt" ]

overhear MARK-ON-VOLUME hearth lab sleep 1s
overhear MARK-IN-CONSOLE type_mark
overhear MARK-IN-MEMORY hearth migrate marks --wait --timeout 60
overhear MARK-IN-MEMORY hearth protect marks --on --timeout 60
overhear MARK-IN-MEMORY hearth lab sleep 1s
hearth protect marks --off --timeout 60
overhear MARK-IN-MEMORY hearth guest save marks --to marks.hearth
overhear MARK-IN-MEMORY hearth guest restore marks --from marks.hearth --force --yes
hearth guest stop marks --timeout 60
overhear MARK-ON-VOLUME hearth volume export data data.raw
overhear MARK-ON-VOLUME hearth volume create copy --from data.raw --board gamma

# An uploaded image and a command line, which goes through the log. Only the tool's link must always hide the image:
# boards copy it to each other in the clear unless they encrypt.
{ cat "$guests/marks.bin" && echo MARK-IN-UPLOAD; } >upload.bin
hearth lab capture tool.pcap --link lab
overhear MARK-IN-COMMAND hearth guest create --name late --memory 16 --kernel upload.bin \
    --command-line MARK-IN-COMMAND --timeout 60
hearth lab capture --end tool.pcap
[ "$(wc -c <tool.pcap)" -gt "$(wc -c <upload.bin)" ]
grep -qaF MARK-IN-UPLOAD tool.pcap && exit 1

hearth lab log alpha >alpha.log
grep -q 'COUNT 10' alpha.log
grep 'FAIL count' alpha.log && exit 1
hearth status --check
hearth drill judge --stall 2s --boots 1
