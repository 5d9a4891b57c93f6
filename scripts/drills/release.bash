# For drills in which 0.3.0 makes a site that is too large for tests/releases, and today's tool and image continue it.
# The site has one board. The drill's client cannot question a container, so it watches the guest `web` beside it.

# shellcheck source-path=SCRIPTDIR source=described.bash
. "$(dirname "${BASH_SOURCE[0]}")/described.bash"
trap 'hearth lab down || true; rm -rf "$folder"/{*.img,*.tar,cluster.firmware}' EXIT
settings='standalone = false\nencrypt = true'
describe alpha >"$HEARTH_CLUSTER"
released_image=$(../lib/release 384702d)
released_tool=$(../lib/release 384702d tool)
../setup compose
../build --quiet init
project=$(realpath ../..)
lab=(--smp 1 --memory 1400 --disk-size 4G --timeout 30m)
cd "$folder"

# copy_archive NAME: copies the container image NAME.tar here.
copy_archive() {
    cp "$project/.guests/containers/$1.tar" .
}

# released WORD...: runs the release's tool.
released() {
    "$released_tool" "$@"
}

start_released_site() {
    released up --image "$released_image" "${lab[@]}"
}

# is_refused_by_todays_tool WORD...: checks that this command recognises the running board, and names the upgrade.
is_refused_by_todays_tool() {
    local refusal
    if refusal=$(hearth "$@" 2>&1) || [[ $refusal != *'an earlier release'*'hearth flash --update'* ]]; then
        echo "today's tool must name the upgrade, but says: $refusal"
        exit 1
    fi
}

cut_power() {
    released lab kill alpha
    released down
}

continue_site() {
    hearth up --image "$project/target/hearth.img" "${lab[@]}"
    hearth drill watch web --service 10.7.0.11:7007
}

# expect GUEST TEXT COMMAND...: waits until the command prints this text.
expect() {
    local guest=$1 expected=$2 found=''
    shift 2
    for _ in $(seq 600); do
        if found=$("$@") && [ "$found" = "$expected" ]; then
            echo "$guest has: $found"
            return
        fi
        hearth lab sleep 2s >/dev/null
    done
    hearth why "$guest"
    echo "$guest must have '$expected', but has '$found'"
    exit 1
}

# settings_of TOOL GUEST: what that tool shows of the guest's machine and container.
settings_of() {
    "$1" guest show "$2" --json | jq --sort-keys '{memory_mib, vcpus, nics, container}'
}

# keeps_settings GUEST: checks that today's tool shows every value of GUEST.json. It may show further keys.
keeps_settings() {
    settings_of hearth "$1" | tee "$1.today.json"
    jq --exit-status --slurpfile released "$1.json" '. * $released[0] == .' "$1.today.json"
}
