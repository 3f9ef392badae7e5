# A three-node cluster with mutual TLS. See docs/containers.md.

# Gives each pod a DNS name. The nodes must find each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: skiff-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: skiff }
  ports:
    - { name: skiff, port: 7001 }
    - { name: metrics, port: 9464 }
---
# One address for clients, which leads to the ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: skiff
spec:
  selector: { app.kubernetes.io/name: skiff }
  ports:
    - { name: skiff, port: 7001 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: skiff
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: skiff }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: skiff
spec:
  serviceName: skiff-peers
  replicas: 3
  # No node is ready without a quorum, so the pods cannot start one after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: skiff }
  template:
    metadata:
      labels: { app.kubernetes.io/name: skiff }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Two voters on one host would lose the quorum with it.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: skiff }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: skiff }
      containers:
        - name: skiff
          image: skiff:0.2.0
          args: [serve]
          # Sets SKIFF_NO_BOOTSTRAP. Create it once the cluster exists.
          envFrom:
            - configMapRef: { name: skiff-bootstrapped, optional: true }
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - { name: DOMAIN, value: "skiff-peers.$(NAMESPACE).svc" }
            # `[::]` serves IPv6 and IPv4, and also works on a host without IPv6.
            - { name: SKIFF_LISTEN, value: "[::]:7001" }
            - { name: SKIFF_ADVERTISE, value: "$(POD).$(DOMAIN):7001" }
            # List every pod. A cluster is created only if all of them are up and have no data.
            - name: SKIFF_PEERS
              value: skiff-0.$(DOMAIN):7001,skiff-1.$(DOMAIN):7001,skiff-2.$(DOMAIN):7001
            - { name: SKIFF_TLS, value: "/etc/skiff/$(POD)" }
            - { name: SKIFF_DATA_DIR, value: /var/lib/skiff/data }
            - { name: SKIFF_METRICS, value: "[::]:9464" }
            - { name: SKIFF_METRICS_INSECURE, value: "true" }
            # The memory limit is twice this plus 384 MiB, and the volume five times plus 1 GiB.
            - { name: SKIFF_QUOTA, value: 320MiB }
          # There is no CPU limit, because throttling causes elections.
          resources:
            requests: { cpu: 250m, memory: 1Gi }
            limits: { memory: 1Gi }
          ports:
            - { name: skiff, containerPort: 7001 }
            - { name: metrics, containerPort: 9464 }
          # /livez succeeds while the node loads its data, so no startup probe is needed.
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            # Holds a rollout back until DNS caches have dropped the pod's previous address.
            initialDelaySeconds: 30
            periodSeconds: 2
            timeoutSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/skiff }
            - { name: skiff-0, mountPath: /etc/skiff/skiff-0, readOnly: true }
            - { name: skiff-1, mountPath: /etc/skiff/skiff-1, readOnly: true }
            - { name: skiff-2, mountPath: /etc/skiff/skiff-2, readOnly: true }
      # The pods share one template, so each mounts all certificates and uses its own.
      volumes:
        - { name: skiff-0, secret: { secretName: skiff-0-tls, defaultMode: 0440 } }
        - { name: skiff-1, secret: { secretName: skiff-1-tls, defaultMode: 0440 } }
        - { name: skiff-2, secret: { secretName: skiff-2-tls, defaultMode: 0440 } }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 4Gi }
