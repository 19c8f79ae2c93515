# The ACL policy of `usher registrar kubernetes -cluster=default`.

node "_k8s-default" {
  policy = "write"
}

# Its sessions show that it runs, for `usher status` and -expire-after.
session "_k8s-default" {
  policy = "write"
}

# Whoever can annotate a Service can register any name that these rules allow.
service_prefix "" {
  policy = "write"
}

service "consul" {
  policy = "read"
}
