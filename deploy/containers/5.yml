# 5 nodes and a client that measures their throughput and latency:
# docker compose -f deploy/containers/5.yml up --exit-code-from rates
name: hovercraft-5
x-node: &node
  image: hovercraft
  volumes: ["./5.ron:/cluster.ron:ro"]
  stop_grace_period: 18s
  attach: false
services:
  node1: { <<: *node, hostname: node1, command: ["--udp", "--", --config, /cluster.ron, --id, "1"] }
  node2: { <<: *node, hostname: node2, command: ["--udp", "--", --config, /cluster.ron, --id, "2"] }
  node3: { <<: *node, hostname: node3, command: ["--udp", "--", --config, /cluster.ron, --id, "3"] }
  node4: { <<: *node, hostname: node4, command: ["--udp", "--", --config, /cluster.ron, --id, "4"] }
  node5: { <<: *node, hostname: node5, command: ["--udp", "--", --config, /cluster.ron, --id, "5"] }
  rates:
    image: hovercraft
    entrypoint: [hovercraft-rates, /cluster.ron]
    volumes: ["./5.ron:/cluster.ron:ro"]
    depends_on: [node1, node2, node3, node4, node5]
