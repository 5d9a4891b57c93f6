#!/bin/bash
# 0.3.0 creates a Compose guest with a project, and the power fails. With today's tool and image the project starts by
# itself, with its image, volume, files and variables, and takes a changed file once it has today's init.

# shellcheck source-path=SCRIPTDIR source=release.bash
. "$(dirname "${BASH_SOURCE[0]}")/release.bash"

# blob DIGEST: prints a part of the image of nginx.
blob() {
    tar -xOf nginx.tar "blobs/${1/://}"
}

# Prints what the service has in its named volume, its bind mount and its environment, in one line.
contents() {
    # shellcheck disable=SC2016  # the container's shell expands these
    hearth compose apps exec notes/keeper -- sh -ec 'echo $(cat /data/word /files/written /files/sent) "$COLOUR $WORD"'
}

cat >apps.toml <<'END'
[[guest]]
name = "apps"
memory = "640M"

[guest.container]
compose = []
size = "1G"
env = { COLOUR = "gold" }

[[guest.nic]]
address = "10.7.0.21/24"
END
mkdir -p notes/files
echo first >notes/files/sent
echo WORD=golden-secret >notes/.env
cat >notes/compose.yaml <<'END'
services:
  keeper:
    image: base:1
    pull_policy: never
    init: true
    command: sleep 1000d
    environment: { COLOUR: "${COLOUR}", WORD: "${WORD}" }
    volumes: ["data:/data", "./files:/files"]
volumes:
  data:
END

copy_archive nginx
start_released_site
released guest create apps.toml --timeout 30m
# No registry is in reach, so the project's image is the lowest layer of nginx, which has a shell.
manifest=$(tar -xOf nginx.tar index.json | jq --raw-output '.manifests[0].digest')
blob "$(blob "$manifest" | jq --raw-output '.layers[0].digest')" >layer.tar
# Docker takes a while to start, and the engine then deletes the images that no container uses.
for _ in $(seq 300); do
    ! released guest exec apps -- sh -ec 'docker import - base:1; docker create --pull never base:1 sh' <layer.tar ||
        break
    released lab sleep 5s >/dev/null
done
released compose apps up notes --timeout 30m
released compose apps exec notes/keeper -- sh -ec 'echo volume >/data/word; echo mount >/files/written; sync'
settings_of released apps >apps.json
cut_power

continue_site
expect apps 'volume mount first gold golden-secret' contents
keeps_settings apps

# The release's init could delete a project's data when it gets new files, so the changelog says to update it first.
echo second >notes/files/sent
hearth guest update apps --init-only --yes --timeout 30m
expect apps 'volume mount first gold golden-secret' contents
hearth compose apps up notes --yes --timeout 30m
expect apps 'volume mount second gold golden-secret' contents
hearth drill judge --boots 1
