apiVersion: v1
kind: Namespace
metadata:
  name: usher
  labels:
    # The agents use a port and a directory of their nodes. The servers alone also run with "restricted".
    pod-security.kubernetes.io/enforce: privileged
