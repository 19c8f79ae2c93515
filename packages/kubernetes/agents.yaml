# An agent on every node. A pod registers at port 8500 of its node (status.hostIP), and that agent runs its checks.
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: usher-agent, namespace: usher }
spec:
  selector:
    matchLabels: { app: usher, component: agent }
  template:
    metadata:
      labels: { app: usher, component: agent }
    spec:
      serviceAccountName: usher-agent
      enableServiceLinks: false
      securityContext:
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: usher
          image: usher
          args:
            - agent
            - -node=$(NODE_NAME)
            - -bind=$(POD_IP)
            - -data-dir=/usher/data
            # Both IPv4 and IPv6.
            - "-client=::"
            - -hcl=rollout_revision = "$(POD_REVISION)"
            - -retry-join=provider=k8s namespace=usher label_selector="app=usher,component=server"
            - -retry-interval=5s
            # A restart of the agent keeps the services of its node. A node that is gone is forgotten after a while.
            - -hcl=leave_on_terminate = false
            # The new pod pulls its image only after the old one has stopped.
            - -hcl=restart_grace = "2m"
            - -hcl=advertise_reconnect_timeout = "15m"
          env:
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: POD_REVISION, valueFrom: { fieldRef: { fieldPath: "metadata.labels['controller-revision-hash']" } } }
          ports:
            - { name: gossip-tcp, containerPort: 8301 }
            - { name: gossip-udp, containerPort: 8301, protocol: UDP }
            - { name: http, containerPort: 8500, hostPort: 8500 }
          startupProbe:
            httpGet: { path: /v1/agent/version, port: http }
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet: { path: /v1/agent/version, port: http }
            timeoutSeconds: 5
          # An update stops at an agent that reaches no server.
          readinessProbe:
            httpGet: { path: "/v1/status/ready?rollout", port: http }
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: { cpu: 20m, memory: 64Mi }
            limits: { memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            # The node's directory is created for root. With these the agent takes it over and changes to its own user.
            capabilities: { drop: [ALL], add: [CHOWN, DAC_OVERRIDE, SETGID, SETUID] }
          volumeMounts:
            - { name: data, mountPath: /usher/data }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # The registrations outlast the pod there.
        - { name: data, hostPath: { path: /var/lib/usher-agent, type: DirectoryOrCreate } }
        - { name: tmp, emptyDir: {} }
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: usher-agent, namespace: usher }
---
# All that provider=k8s needs.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: usher-auto-join, namespace: usher }
rules:
  - { apiGroups: [""], resources: [pods], verbs: [list] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: usher-auto-join, namespace: usher }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: usher-auto-join }
subjects:
  - { kind: ServiceAccount, name: usher-agent, namespace: usher }
