# Runs the same nodes on AF_XDP, if the host's kernel supports it:
# docker compose -f deploy/containers/3.yml -f deploy/containers/xdp.yml up --exit-code-from rates
x-node: &node
  user: root
  cap_drop: [ALL]
  # SYS_ADMIN replaces BPF and PERFMON, which older container engines do not support.
  cap_add: [IPC_LOCK, NET_ADMIN, NET_RAW, SYS_ADMIN]
services:
  node1: { <<: *node, command: [--xdp, eth0, --, --config, /cluster.ron, --id, "1"] }
  node2: { <<: *node, command: [--xdp, eth0, --, --config, /cluster.ron, --id, "2"] }
  node3: { <<: *node, command: [--xdp, eth0, --, --config, /cluster.ron, --id, "3"] }
