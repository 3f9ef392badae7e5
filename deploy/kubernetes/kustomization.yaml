# Makes the cluster a base for overlays, such as ../etcd.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [skiff.yaml]
