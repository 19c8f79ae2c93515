apiVersion: apps/v1
kind: DaemonSet
metadata: { name: usher-agent, namespace: usher }
spec:
  template:
    spec:
      containers:
        - name: usher
          env:
            - { name: USHER_JOIN, valueFrom: { secretKeyRef: { name: usher-agent, key: ticket } } }
