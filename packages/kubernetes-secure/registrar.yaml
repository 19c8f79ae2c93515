apiVersion: apps/v1
kind: Deployment
metadata: { name: usher-registrar, namespace: usher }
spec:
  template:
    spec:
      containers:
        - name: usher
          env:
            - { name: USHER_HTTP_ADDR, value: "https://usher:8501" }
            - { name: USHER_TLS_SERVER_NAME, value: server.dc1.consul }
            - { name: USHER_CACERT, value: /etc/usher/ca.pem }
            - { name: USHER_HTTP_TOKEN_FILE, value: /etc/usher/token }
          volumeMounts:
            - { name: credentials, mountPath: /etc/usher, readOnly: true }
      volumes:
        - { name: credentials, secret: { secretName: usher-registrar } }
