# The guest mounts a share of a NAS at /mnt/nas.
services:
  player:
    image: ${REGISTRY}/redis:7
    restart: always
    init: true
    command: sh -c 'echo started >>/films/starts; exec sleep 1000d'
    volumes:
      - /mnt/nas:/films
