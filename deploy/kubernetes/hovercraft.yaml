# Three members, one on each machine: kubectl apply -f deploy/kubernetes/hovercraft.yaml
#
# Clients take the ConfigMap's cluster.ron, in the same namespace. A pod that comes back at another address is found by its name, and takes its
# address with it. State is in memory: the budget below lets one member go at a time, and each waits until the others can do without it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: hovercraft
data:
  cluster.ron: |
    (
        key_file: "/etc/hovercraft-key/cluster.key",
        groups: [(
            service: kv,
            fan_out: unicast,
            members: [
                (id: 1, data: "hovercraft-0.hovercraft:8000", admin: "hovercraft-0.hovercraft:9000"),
                (id: 2, data: "hovercraft-1.hovercraft:8000", admin: "hovercraft-1.hovercraft:9000"),
                (id: 3, data: "hovercraft-2.hovercraft:8000", admin: "hovercraft-2.hovercraft:9000"),
            ],
        )],
    )
---
# Nodes know each other by a key, made once: docs/operations/containers.md.
apiVersion: v1
kind: Service
metadata:
  name: hovercraft
  labels: { app: hovercraft }
spec:
  clusterIP: None
  # Members find each other before anybody is ready.
  publishNotReadyAddresses: true
  selector: { app: hovercraft }
  ports:
    - { name: data, port: 8000, protocol: UDP }
    - { name: admin, port: 9000, protocol: TCP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: hovercraft
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: hovercraft } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: hovercraft
spec:
  serviceName: hovercraft
  replicas: 3
  # The first is ready when a majority is there.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: hovercraft } }
  template:
    metadata:
      labels: { app: hovercraft }
      # The alert rules need a scrape job of their own instead: docs/operations/containers.md.
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9000"
    spec:
      # Above `stop_wait` (8 s): a member that is asked to end waits for the others.
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: hovercraft } }
      securityContext: { runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532 }
      containers:
        - name: node
          image: hovercraft
          imagePullPolicy: IfNotPresent
          command: [/bin/sh, -c, 'exec hovercraft-node --udp -- --config /etc/hovercraft/cluster.ron --id $((${HOSTNAME##*-} + 1))']
          ports:
            - { name: data, containerPort: 8000, protocol: UDP }
            - { name: admin, containerPort: 9000 }
          # No liveness or startup probe: all members would fail it together, and the restart would lose a state that is in memory.
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 2
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: config, mountPath: /etc/hovercraft, readOnly: true }
            - { name: key, mountPath: /etc/hovercraft-key, readOnly: true }
      volumes:
        - name: config
          configMap: { name: hovercraft }
        - name: key
          secret: { secretName: hovercraft-key, defaultMode: 0440 }
