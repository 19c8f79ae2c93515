# Three servers on different nodes, each with a volume of its own.
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: usher-server, namespace: usher }
spec:
  serviceName: usher-server
  replicas: 3
  # No server is ready before the three have elected a leader, so they start together.
  podManagementPolicy: Parallel
  # Time for the service to route to a replaced server before an update stops the next one.
  minReadySeconds: 5
  selector:
    matchLabels: { app: usher, component: server }
  template:
    metadata:
      labels: { app: usher, component: server }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          # A preference, so that the servers also start on a cluster of one node.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: usher, component: server }
      securityContext:
        runAsNonRoot: true
        runAsUser: 8600
        runAsGroup: 8600
        fsGroup: 8600
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: usher
          image: usher
          args:
            - agent
            - -server
            - -bootstrap-expect=3
            - -node=$(POD_NAME)
            - -bind=$(POD_IP)
            - -data-dir=/usher/data
            # Both IPv4 and IPv6.
            - "-client=::"
            - -hcl=rollout_revision = "$(POD_REVISION)"
            # By DNS, because provider=k8s finds only pods that are ready.
            - -retry-join=usher-server.usher.svc
            - -retry-interval=5s
            - -ui
            # Permits an open cluster. The flag -secure of ../kubernetes-secure overrides it.
            - -secure=false
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: POD_REVISION, valueFrom: { fieldRef: { fieldPath: "metadata.labels['controller-revision-hash']" } } }
          ports:
            - { name: rpc, containerPort: 8300 }
            - { name: gossip-tcp, containerPort: 8301 }
            - { name: gossip-udp, containerPort: 8301, protocol: UDP }
            - { name: http, containerPort: 8500 }
            - { name: dns-tcp, containerPort: 8600 }
            - { name: dns-udp, containerPort: 8600, protocol: UDP }
          startupProbe:
            httpGet: { path: /v1/agent/version, port: http }
            periodSeconds: 2
            failureThreshold: 150
          # A restart does not restore a lost quorum, so this asks only whether the process responds.
          livenessProbe:
            httpGet: { path: /v1/agent/version, port: http }
            timeoutSeconds: 5
          # A new server is ready once it is a voter and has caught up. It stays ready without a quorum, because DNS still works.
          readinessProbe:
            httpGet: { path: "/v1/status/ready?rollout", port: http }
            periodSeconds: 2
            timeoutSeconds: 5
          # Queries arrive until all nodes have taken this server out of the service.
          lifecycle:
            preStop: { sleep: { seconds: 5 } }
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /usher/data }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
---
# The addresses of all servers, by which they find each other.
apiVersion: v1
kind: Service
metadata: { name: usher-server, namespace: usher }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: usher, component: server }
  ports:
    - { name: gossip-tcp, port: 8301 }
    - { name: gossip-udp, port: 8301, protocol: UDP }
---
# DNS for CoreDNS, and the API with the UI, at the servers that are ready.
apiVersion: v1
kind: Service
metadata: { name: usher, namespace: usher }
spec:
  ipFamilyPolicy: PreferDualStack
  selector: { app: usher, component: server }
  ports:
    - { name: dns-tcp, port: 53, targetPort: dns-tcp }
    - { name: dns-udp, port: 53, targetPort: dns-udp, protocol: UDP }
    - { name: http, port: 8500, targetPort: http }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: usher-server, namespace: usher }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: usher, component: server }
