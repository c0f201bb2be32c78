# 3 nodes and a client that measures their throughput and latency:
# docker compose -f deploy/containers/3.yml up --exit-code-from rates
name: hovercraft-3
x-node: &node
  image: hovercraft
  volumes: ["./3.ron:/cluster.ron:ro"]
  stop_grace_period: 18s
  attach: false
services:
  node1: { <<: *node, hostname: node1, command: ["--udp", "--", --config, /cluster.ron, --id, "1"] }
  node2: { <<: *node, hostname: node2, command: ["--udp", "--", --config, /cluster.ron, --id, "2"] }
  node3: { <<: *node, hostname: node3, command: ["--udp", "--", --config, /cluster.ron, --id, "3"] }
  rates:
    image: hovercraft
    entrypoint: [hovercraft-rates, /cluster.ron]
    volumes: ["./3.ron:/cluster.ron:ro"]
    depends_on: [node1, node2, node3]
