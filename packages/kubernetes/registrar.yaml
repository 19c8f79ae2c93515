# Registers the Services that have the annotation consul.hashicorp.com/service-sync: "true". Both replicas are active.
apiVersion: apps/v1
kind: Deployment
metadata: { name: usher-registrar, namespace: usher }
spec:
  replicas: 2
  selector:
    matchLabels: { app: usher, component: registrar }
  template:
    metadata:
      labels: { app: usher, component: registrar }
    spec:
      serviceAccountName: usher-registrar
      enableServiceLinks: false
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: usher, component: registrar }
      securityContext:
        runAsNonRoot: true
        runAsUser: 8600
        runAsGroup: 8600
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: usher
          image: usher
          # Each cluster that registers in the same datacenter needs its own name.
          args: [registrar, kubernetes, -cluster=default]
          env:
            - { name: USHER_HTTP_ADDR, value: "usher:8500" }
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: usher-registrar, namespace: usher }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: usher-registrar }
rules:
  # Only NodePort Services need the nodes.
  - { apiGroups: [""], resources: [services, nodes], verbs: [list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch] }
  # To identify the cluster, and to report a name in -allow-namespace that does not exist.
  - { apiGroups: [""], resources: [namespaces], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: usher-registrar }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: usher-registrar }
subjects:
  - { kind: ServiceAccount, name: usher-registrar, namespace: usher }
