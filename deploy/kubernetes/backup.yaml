# Writes one verified backup a day, and keeps the newest 14. See docs/containers.md.

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: skiff-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # Twice 15 backups of a full store, because those from before a restore are not deleted.
    requests: { storage: 10Gi }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: skiff-backup
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 21600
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
            - name: backup
              image: skiff:0.2.0
              args: [backup, /backup, --keep, "14", --timeout, 5m]
              env:
                - { name: SKIFF_NODES, value: "skiff:7001" }
                - { name: SKIFF_TLS, value: /etc/skiff/tls }
              resources:
                requests: { cpu: 100m, memory: 256Mi }
                limits: { memory: 256Mi }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: backup, mountPath: /backup }
                - { name: tls, mountPath: /etc/skiff/tls, readOnly: true }
          volumes:
            - { name: backup, persistentVolumeClaim: { claimName: skiff-backup } }
            - { name: tls, secret: { secretName: skiff-admin-tls, defaultMode: 0440 } }
