# Restores the backup FILE onto a new volume for the first pod. See docs/containers.md.

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-skiff-0
  labels: { app.kubernetes.io/name: skiff }
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 4Gi }
---
apiVersion: batch/v1
kind: Job
metadata:
  name: skiff-restore
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: restore
          image: skiff:0.2.0
          args:
            - restore
            - /backup/FILE
            - --data-dir=/var/lib/skiff/data
            - --tls=/etc/skiff/tls
            - --listen=skiff-0.skiff-peers.$(NAMESPACE).svc:7001
          env:
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
          resources:
            requests: { cpu: 100m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/skiff }
            - { name: backup, mountPath: /backup, readOnly: true }
            - { name: tls, mountPath: /etc/skiff/tls, readOnly: true }
      volumes:
        - { name: data, persistentVolumeClaim: { claimName: data-skiff-0 } }
        - { name: backup, persistentVolumeClaim: { claimName: skiff-backup } }
        - { name: tls, secret: { secretName: skiff-0-tls, defaultMode: 0440 } }
