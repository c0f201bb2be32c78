# Three nodes with authentication, encryption and a log on disk. docs/reference/containers.md has the commands.
name: hovercraft
x-node: &node
  image: hovercraft
  restart: unless-stopped
  # Must exceed `stop_wait` (8 s) by ten seconds.
  stop_grace_period: 18s
x-config: &config ./cluster.ron:/etc/hovercraft/cluster.ron:ro
services:
  node1:
    <<: *node
    hostname: node1
    command: ["--udp", "--", --id, "1"]
    volumes: [*config, "keys:/etc/hovercraft-key", "data1:/var/lib/hovercraft"]
  node2:
    <<: *node
    hostname: node2
    command: ["--udp", "--", --id, "2"]
    volumes: [*config, "keys:/etc/hovercraft-key", "data2:/var/lib/hovercraft"]
  node3:
    <<: *node
    hostname: node3
    command: ["--udp", "--", --id, "3"]
    volumes: [*config, "keys:/etc/hovercraft-key", "data3:/var/lib/hovercraft"]
  # Creates the keys that are missing, and gives the volumes to the image's user. The profile keeps it out of `up`.
  prepare:
    image: hovercraft
    profiles: [prepare]
    user: root
    network_mode: none
    volumes: ["keys:/keys", "data1:/data/1", "data2:/data/2", "data3:/data/3"]
    entrypoint: [sh, -ec]
    command:
      - |
        umask 077
        for key in /keys/cluster.key /keys/app.key /keys/operator.key; do
            [ -e $$key ] || od -An -v -tx1 -N32 /dev/urandom | tr -d ' \n' >$$key
        done
        chown 65532:65532 /keys /keys/*.key /data/*
volumes:
  keys:
  data1:
  data2:
  data3:
