# Three members on separate machines: kubectl apply -f deploy/kubernetes/hovercraft.yaml
#
# The cluster authenticates its clients, encrypts its traffic and keeps its log on disk. Create the Secret with its keys
# first, and run `hovercraft-ctl bootstrap` once when the pods are running. docs/operations/installing.md has the
# commands. For an older cluster, see docs/reference/upgrade-notes.md.
#
# Clients in the same namespace use the ConfigMap's cluster.ron. If a pod restarts with another address, the cluster
# finds it by name and adopts the new address.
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
            fan_out: unicast,
            members: [
                (id: 1, data: "hovercraft-0.hovercraft:8000", admin: "hovercraft-0.hovercraft:9000"),
                (id: 2, data: "hovercraft-1.hovercraft:8000", admin: "hovercraft-1.hovercraft:9000"),
                (id: 3, data: "hovercraft-2.hovercraft:8000", admin: "hovercraft-2.hovercraft:9000"),
            ],
        )],
    )
---
apiVersion: v1
kind: Service
metadata:
  name: hovercraft
  labels: { app: hovercraft }
spec:
  clusterIP: None
  # Members and `hovercraft-ctl bootstrap` must resolve these names before any pod is ready.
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
  # No pod becomes ready until the cluster has bootstrapped, so all pods must start together.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: hovercraft } }
  template:
    metadata:
      labels: { app: hovercraft }
      # The alert rules need their own scrape job instead of these annotations: docs/reference/containers.md.
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9000"
    spec:
      # Must exceed `stop_wait` (8 s) by ten seconds.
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
          command:
            - /bin/sh
            - -c
            - >-
              until [ -e "${RESTORE:-/}" ]; do echo "waiting for $RESTORE"; sleep 2; done;
              exec hovercraft-node --udp -- --config /etc/hovercraft/cluster.ron --id $((${HOSTNAME##*-} + 1))
              ${RESTORE:+--restore "$RESTORE" --restore-clients "$RESTORE_CLIENTS"}
          # This ConfigMap exists only while a backup is restored. It sets RESTORE.
          envFrom:
            - configMapRef: { name: hovercraft-restore, optional: true }
          ports:
            - { name: data, containerPort: 8000, protocol: UDP }
            - { name: admin, containerPort: 9000 }
          # There is no liveness or startup probe, because all members could fail it together.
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
            - { name: data, mountPath: /var/lib/hovercraft }
      volumes:
        - name: config
          configMap: { name: hovercraft-cluster }
        # Programs refuse a key that all users can read, as with the default mode. `fsGroup` admits the node.
        - name: key
          secret: { secretName: hovercraft-keys, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 16Gi } }
