apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: hovercraft
spec:
  template:
    metadata:
      annotations:
        k8s.v1.cni.cncf.io/networks: hovercraft
    spec:
      # Only root gets capabilities and access to /dev/vfio.
      securityContext: { runAsNonRoot: false, runAsUser: 0 }
      containers:
        - name: node
          image: hovercraft-dpdk
          imagePullPolicy: IfNotPresent
          # The first two of the pod's CPUs become the lcores 0 and 1. `-l` would refuse CPU numbers from 128.
          command:
            - /bin/sh
            - -c
            - >-
              set -- $(for range in $(grep Cpus_allowed_list /proc/self/status | cut -f2 | tr , ' '); do seq "${range%-*}" "${range#*-}"; done);
              until [ -e "${RESTORE:-/}" ]; do echo "waiting for $RESTORE"; sleep 2; done;
              exec hovercraft-node --dpdk --lcores "0@$1,1@$2" -a "$PCIDEVICE_EXAMPLE_COM_VFIO" --in-memory --no-telemetry
              -- --config /etc/hovercraft/cluster.ron --id $((${HOSTNAME##*-} + 1))
              ${RESTORE:+--restore "$RESTORE" --restore-clients "$RESTORE_CLIENTS"}
          # With whole cores and requests equal to limits, the kubelet's static CPU policy gives this pod exclusive
          # cores.
          resources:
            requests: { cpu: "3", memory: 2Gi, hugepages-2Mi: 1Gi, example.com/vfio: "1" }
            limits: { cpu: "3", memory: 2Gi, hugepages-2Mi: 1Gi, example.com/vfio: "1" }
          securityContext:
            capabilities: { add: [IPC_LOCK] }
          volumeMounts:
            - { name: run, mountPath: /var/run/dpdk }
      volumes:
        - { name: run, emptyDir: {} }
