# The manifests of ../kubernetes with ACLs, mTLS and encrypted gossip. The pods wait for three Secrets, which
# docs/kubernetes.md creates.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes]
patches:
  - path: servers.yaml
  - path: agents.yaml
  - path: registrar.yaml
  - target: { name: usher-server|usher-agent, kind: StatefulSet|DaemonSet }
    patch: |
      - { op: add, path: /spec/template/spec/containers/0/args/-, value: -secure }
