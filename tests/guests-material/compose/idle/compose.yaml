# Three services that need next to no memory, so that the engine's own shows. The first notes when it has answered.
x-service: &service
  image: ${REGISTRY}/redis:7
  restart: unless-stopped
  init: true
  command: sleep 1000d

services:
  web:
    <<: *service
    ports:
      - "8080:80"
    volumes:
      - ./answer:/answer:ro
      - ./times:/times
    command: sh /answer
  second: *service
  third: *service
