#!/bin/bash
# make-site.sh VERSION TOOL IMAGE: remakes the folder state-VERSION from its founding.toml, with the tool and the image
# of 0.3.0 (`scripts/lib/release 384702d`). Each site avoids whatever would raise its state version further.
set -euo pipefail
# shellcheck source=scripts/lib/strict
. "$(dirname "${BASH_SOURCE[0]}")/../../../scripts/lib/strict"
version=$1 tool=$(realpath "$2") image=$(realpath "$3")
site=$(realpath "$(dirname "$0")")/state-$version
work=$(mktemp -d)
export HEARTH_LAB=site-$$ HEARTH_LAB_OWNER=$$
trap '"$tool" lab down 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"

hearth() {
    echo "hearth $*" >&2
    "$tool" "$@"
}

up() {
    hearth up --image "$image" --folder lab
}

# resize_group SIZE: the command leaves the file alone, and the next `hearth up` would undo it.
resize_group() {
    hearth group app --size "$1" --wait
    sed -i "s/^size = .*/size = $1/" cluster.toml
}

# fail_over GUEST BOARD: moves the guest to the board, and cuts that board's power until the guest runs elsewhere.
# The restarted board writes a new snapshot, while the other boards' tails reach back to the founding.
fail_over() {
    [ "$(hearth drill owner "$1")" = "$2" ] || hearth migrate "$1" --to "$2" --wait
    hearth lab kill "$2"
    hearth drill until "$1" --running --not-owner "$2" --led
    hearth lab restart "$2"
    for _ in $(seq 120); do
        ! "$tool" status --check >/dev/null || return 0
        "$tool" lab sleep 500ms >/dev/null
    done
    hearth status --check
}

# Extents that convert in place, and a witness. A pool, a replica or a changed guest would raise the version.
state_5() {
    up
    hearth volume snapshot logs monday --wait
    hearth guest create --name late --kernel tick.bin --memory 16M --stopped
    hearth guest create --name gone --kernel tick.bin --memory 16M --wait
    hearth guest stop gone --wait
    hearth guest delete gone --yes
    hearth guest start spare --wait
    hearth guest stop spare --wait
    hearth scale local --cpu-cap 50
    fail_over web beta
    hearth drain beta --wait
    hearth undrain beta
    hearth guest restart web --wait
    exported=(monday:alpha)
}

# Extents. alpha's convert in place, beta's disk is too small for a pool, and gamma's is too full.
# From version 7 on, a new guest or a stopped one with replicas would raise the version to 9.
state_7() {
    hearth volume init beta.img --size 32M
    hearth volume init gamma.img --size 128M
    up
    hearth volume create filler --from data.img --size 100M --board gamma --wait
    hearth volume snapshot data monday --wait
    hearth volume snapshot logs tuesday --wait
    hearth service create site 10.7.0.50:80 --to web --wait
    resize_group 2
    resize_group 1
    hearth guest rename spare later
    hearth guest set web --priority 150
    hearth scale local --cpu-cap 50
    fail_over count beta
    hearth migrate web --wait
    exported=(filler:gamma monday:alpha tuesday:gamma)
}

# Pools, of which gamma's is on an SSD.
state_8() {
    up
    hearth guest stop local --wait
    hearth board use-disk gamma usb1 --yes --wait
    hearth guest start local --wait
    hearth image add base logs.img
    hearth volume create copy --template base --board gamma --wait
    hearth guest snapshot count monday
    hearth volume snapshot data tuesday --wait
    hearth service create site 10.7.0.50:80 --to web --wait
    resize_group 1
    hearth guest rename spare later
    hearth guest set web --check tcp:80 --priority 150
    fail_over count beta
    hearth guest set count --failover-delay 5s
    hearth migrate web --wait
    hearth protect web --on --wait
    sed -i '/^name = "web"$/a protect = "memory"' cluster.toml
    exported=(copy:gamma tuesday:alpha)
}

# Pools, a witness, keepers and pending changes. The version is raised in the tail.
state_9() {
    up
    hearth guest snapshot count monday
    hearth guest clone count twin --stopped
    hearth guest clone count gone --stopped
    hearth guest delete gone --yes
    hearth guest create --name late --kernel tick.bin --memory 16M --stopped
    hearth guest rename late later
    hearth service create site 10.7.0.50:80 --to web --wait
    resize_group 1
    fail_over count beta
    hearth guest set count --failover-delay 5s
    hearth guest disk add count --volume count-extra --image logs.img --copies 2
    hearth guest set web --memory 32M
    exported=(twin-data:alpha gone-data:beta)
}

# answer NAME WORD...: keeps what a command prints.
answer() {
    "$tool" "${@:2}" --json | jq --compact-output . >"$site/answers/$1.json"
}

tar -xf "$site/../site.tar.xz" count.elf tick.bin web.bin data.img logs.img
cp "$site/founding.toml" cluster.toml
"state_$version"

mkdir exported
for volume in "${exported[@]}"; do
    hearth volume export "${volume%:*}" "exported/${volume%:*}.img" --board "${volume#*:}"
done
(cd exported && sha256sum -- *) >"$site/SHA256SUMS"
rm -rf "$site/answers"
mkdir "$site/answers"
for command in status events 'guest list' 'volume list' 'service list' 'group list' 'image list'; do
    # shellcheck disable=SC2086  # a command may have two words
    answer "${command/ /-}" $command
done
for guest in $(jq --raw-output '.guests[].name' "$site/answers/status.json"); do
    answer "guest-show-$guest" guest show "$guest"
done
for guest in $(jq --raw-output '.guests[].name | select(. == "count" or . == "local")' "$site/answers/status.json"); do
    echo "$guest $("$tool" guest console "$guest" --once | grep -oP '^wrote \K\d+(?=\r?$)' | tail -n 1)"
done >"$site/counts"

jq --raw-output '.boards[].name' "$site/answers/status.json" | xargs --max-procs=0 --max-args=1 "$tool" lab kill
hearth lab down
for disk in *.img; do
    fallocate --dig-holes "$disk"
done
tar --create --sparse --sort=name --owner=0 --group=0 --exclude=exported --exclude='*.log' -- * |
    xz -9e >"$site/site.tar.xz"
