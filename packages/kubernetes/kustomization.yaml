# Three servers, an agent on every node, and the registrar. Set your image below, then deploy the secured cluster of
# ../kubernetes-secure, as in docs/kubernetes.md. By themselves, these manifests start an open cluster.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [namespace.yaml, servers.yaml, agents.yaml, registrar.yaml]
images:
  - name: usher
    newName: registry.example.com/usher
    newTag: latest
