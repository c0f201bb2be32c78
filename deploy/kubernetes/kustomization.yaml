# Runs hovercraft.yaml on DPDK, with an SR-IOV virtual function and huge pages for each member:
# kubectl apply -k deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [hovercraft.yaml, sriov/network.yaml]
patches:
  - path: sriov/config.yaml
  - path: sriov/nodes.yaml
