# The cluster of ../kubernetes/skiff.yaml, changed to serve etcd's clients at https://skiff:2379.
# Apply it with `kubectl apply --kustomize deploy/etcd`. See docs/containers.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes]
patches:
  - target: { kind: Service }
    patch: |
      - { op: add, path: /spec/ports/-, value: { name: etcd, port: 2379 } }
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: skiff
      spec:
        template:
          spec:
            containers:
              - name: skiff
                env:
                  - { name: SKIFF_ETCD, value: "[::]:2379" }
                  - { name: SKIFF_QUOTA, $patch: delete }
                  - { name: SKIFF_ETCD_QUOTA, value: 320MiB }
                  # Without compaction, the history fills the quota.
                  - { name: SKIFF_ETCD_KEEP_HISTORY, value: 1h }
                # Twice the quota, and the buffers for requests, responses and watches.
                resources:
                  requests: { memory: 2Gi }
                  limits: { memory: 2Gi }
                ports:
                  - { name: etcd, containerPort: 2379 }
