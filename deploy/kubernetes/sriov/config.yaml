# Data addresses are on the NICs' network, and are fixed for each member. Admin addresses are on the pod network.
apiVersion: v1
kind: ConfigMap
metadata:
  name: hovercraft-cluster
data:
  cluster.ron: |
    (
        key_file: "/etc/hovercraft-key/cluster.key",
        clients: (keys: [
            (name: "app", may: write, file: "/etc/hovercraft-key/app.key"),
            (name: "operator", may: operate, file: "/etc/hovercraft-key/operator.key"),
        ]),
        encryption: required,
        groups: [(
            service: kv,
            durability: disk,
            data_dir: "/var/lib/hovercraft/{id}",
            // If the network has multicast, choose an address that no other cluster uses:
            // multicast: "239.10.1.1:8000",
            dpdk: (prefix: 24),
            idle: spin,
            members: [
                (id: 1, data: "10.56.0.1:8000", admin: "hovercraft-0.hovercraft:9000"),
                (id: 2, data: "10.56.0.2:8000", admin: "hovercraft-1.hovercraft:9000"),
                (id: 3, data: "10.56.0.3:8000", admin: "hovercraft-2.hovercraft:9000"),
            ],
        )],
    )
