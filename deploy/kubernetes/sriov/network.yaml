# A network of virtual functions bound to vfio-pci. Use your SR-IOV device plugin's resource name here and in
# nodes.yaml.
apiVersion: k8s.cni.cncf.io/v1
kind: NetworkAttachmentDefinition
metadata:
  name: hovercraft
  annotations:
    k8s.v1.cni.cncf.io/resourceName: example.com/vfio
spec:
  # There is no IPAM, because the addresses are in cluster.ron. Multicast needs `trust`.
  config: '{"cniVersion": "0.3.1", "name": "hovercraft", "type": "sriov", "trust": "on"}'
