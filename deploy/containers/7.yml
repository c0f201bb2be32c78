# 7 nodes and a client that measures their throughput and latency:
# docker compose -f deploy/containers/7.yml up --exit-code-from rates
name: hovercraft-7
x-node: &node
  image: hovercraft
  volumes: ["./7.ron:/cluster.ron:ro"]
  stop_grace_period: 18s
  attach: false
services:
  node1: { <<: *node, hostname: node1, command: ["--udp", "--", --config, /cluster.ron, --id, "1"] }
  node2: { <<: *node, hostname: node2, command: ["--udp", "--", --config, /cluster.ron, --id, "2"] }
  node3: { <<: *node, hostname: node3, command: ["--udp", "--", --config, /cluster.ron, --id, "3"] }
  node4: { <<: *node, hostname: node4, command: ["--udp", "--", --config, /cluster.ron, --id, "4"] }
  node5: { <<: *node, hostname: node5, command: ["--udp", "--", --config, /cluster.ron, --id, "5"] }
  node6: { <<: *node, hostname: node6, command: ["--udp", "--", --config, /cluster.ron, --id, "6"] }
  node7: { <<: *node, hostname: node7, command: ["--udp", "--", --config, /cluster.ron, --id, "7"] }
  rates:
    image: hovercraft
    entrypoint: [hovercraft-rates, /cluster.ron]
    volumes: ["./7.ron:/cluster.ron:ro"]
    depends_on: [node1, node2, node3, node4, node5, node6, node7]
