# Virtual functions that are bound to vfio-pci, by the name that your SR-IOV device plugin gives them; nodes.yaml has that name too.
apiVersion: k8s.cni.cncf.io/v1
kind: NetworkAttachmentDefinition
metadata:
  name: hovercraft
  annotations:
    k8s.v1.cni.cncf.io/resourceName: example.com/vfio
spec:
  # No addresses: they stand in cluster.ron. Trust is for multicast.
  config: '{"cniVersion": "0.3.1", "name": "hovercraft", "type": "sriov", "trust": "on"}'
