# hovercraft.yaml on DPDK, each member with a virtual function of a card (SR-IOV) and huge pages: kubectl apply -k deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [hovercraft.yaml, sriov/network.yaml]
patches:
  - path: sriov/config.yaml
  - path: sriov/nodes.yaml
