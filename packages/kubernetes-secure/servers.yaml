apiVersion: apps/v1
kind: StatefulSet
metadata: { name: usher-server, namespace: usher }
spec:
  template:
    spec:
      containers:
        - name: usher
          env:
            - { name: USHER_JOIN, valueFrom: { secretKeyRef: { name: usher-server, key: join } } }
---
# The service has the API only over TLS.
apiVersion: v1
kind: Service
metadata: { name: usher, namespace: usher }
spec:
  ports:
    - $patch: replace
    - { name: dns-tcp, port: 53, targetPort: dns-tcp }
    - { name: dns-udp, port: 53, targetPort: dns-udp, protocol: UDP }
    - { name: https, port: 8501 }
