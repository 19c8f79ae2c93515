//! The manifests and the registrar on a real Kubernetes cluster, by the commands of the manual.

use super::sandbox::{EngineSandbox, documented};

const PAGE: &str = "kubernetes.md";
const KUBECTL: &str = "kubectl --namespace=usher";
const ADMIN: &str =
    "kubectl --namespace=usher exec usher-server-0 -- env USHER_HTTP_TOKEN_FILE=/usher/data/secure/token usher";

const LOGS: &str = "logs --selector=app=usher --prefix --tail=60";

/// Changes to a copy of the manifests with the election timeout of the other tests, whose load starves the servers.
const PATIENT_SERVERS: &str = r#"cp -r packages "$WORK"; cd "$WORK"
sed -i 's/^\( *\)- -server$/&\n\1- -hcl=performance { raft_multiplier = 10 }/' packages/kubernetes/servers.yaml
grep -q raft_multiplier packages/kubernetes/servers.yaml"#;

const SHOP: &str = r#"kubectl apply --filename=- <<END
apiVersion: apps/v1
kind: Deployment
metadata: { name: shop }
spec:
  replicas: 2
  selector: { matchLabels: { app: shop } }
  template:
    metadata: { labels: { app: shop } }
    spec:
      terminationGracePeriodSeconds: 3
      containers:
        - name: shop
          image: busybox
          command: [httpd, -f]
          readinessProbe: { tcpSocket: { port: 80 }, periodSeconds: 1, timeoutSeconds: 30 }
---
apiVersion: v1
kind: Service
metadata: { name: shop }
spec: { selector: { app: shop }, ports: [{ name: http, port: 8080, targetPort: 80 }] }
END"#;

const ORDERS: &str = r#"kubectl apply --filename=- <<END
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: orders }
spec:
  serviceName: orders
  replicas: 2
  selector: { matchLabels: { app: orders } }
  template:
    metadata: { labels: { app: orders } }
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{ name: orders, image: busybox, command: [httpd, -f] }]
---
apiVersion: v1
kind: Service
metadata: { name: orders }
spec: { clusterIP: None, selector: { app: orders }, ports: [{ port: 80 }] }
END"#;

/// Asks CoreDNS as a resolver does, with retries, until the file `stop` appears. Writes `ok` or the failed response.
const LOOKUPS: &str = r#"cd "$WORK"
until [[ -e stop ]]; do
  for name in shop.service.consul on-node.service.consul; do
    response=$(dig "@$CLUSTER_DNS" $name SRV +tries=4 +time=4 +noall +comments +answer) || :
    if [[ $response == *'ANSWER SECTION'* ]]; then echo ok; else echo "$(date +%T) $name: $response"; fi
  done
  sleep 0.2
done >lookups &"#;

#[test]
#[ignore = "needs root, Kubernetes in USHER_ENGINES, strip, nftables, openssl and dig"]
fn the_pod_of_a_stateful_set_keeps_its_name_when_it_is_replaced() {
    let cluster = EngineSandbox::start("kubernetes", &[]);
    cluster.run(ORDERS);
    cluster.run(r#"usher agent -dev &>"$WORK/agent.log" & usher registrar kubernetes &>"$WORK/registrar.log" &"#);
    cluster.run(&documented("databases.md", "A StatefulSet"));
    let address_of_pod = || {
        cluster.wait_for(
            "pod=$(kubectl get pod orders-0 --output=jsonpath={.status.podIP})
             [[ $pod && $pod == $(dig @127.0.0.1 -p 8600 orders-0.orders.instance.consul +short) ]]",
            "",
        );
        cluster.run("kubectl get pod orders-0 --output=jsonpath={.status.podIP}")
    };
    let first = address_of_pod();
    cluster.run("kubectl delete pod orders-0");
    assert_ne!(address_of_pod(), first);
}

/// One test, because a cluster takes long to start. `USHER_TEST_IP_FAMILY=--ipv6` runs it without IPv4.
#[test]
#[ignore = "needs root, Kubernetes in USHER_ENGINES, buildah, strip, nftables, openssl, curl, jq and dig"]
fn a_secured_cluster_serves_dns_through_rolling_updates() {
    let family = std::env::var("USHER_TEST_IP_FAMILY").unwrap_or_else(|_| "--dual-stack".to_owned());
    let cluster = EngineSandbox::start("kubernetes", &[&family]);
    cluster.run(r#"packages/image "$WORK/usher" "docker-archive:$WORK/image.tar:registry.example.com/usher"; load-image "$WORK/image.tar""#);
    cluster.run(SHOP);
    cluster.run(&format!("{PATIENT_SERVERS}\n{}", documented(PAGE, "Deploy a secured cluster")));
    forward_from_coredns(&cluster);
    register_services(&cluster);

    cluster.run(LOOKUPS);
    for object in ["statefulset/usher-server", "daemonset/usher-agent"] {
        cluster.run(&format!("{KUBECTL} rollout restart {object}"));
    }
    cluster.run("kubectl rollout restart deployment/shop; kubectl rollout status deployment/shop");
    for object in ["statefulset/usher-server", "daemonset/usher-agent"] {
        cluster.run(&format!("{KUBECTL} rollout status {object}"));
    }
    wait_for_pods_in_dns(&cluster);
    let failed = cluster.run(r#"cd "$WORK"; touch stop; grep -q ^ok lookups; grep -v ^ok lookups || :"#);
    assert!(failed.is_empty(), "{failed}\n{}", cluster.run(&format!("{KUBECTL} {LOGS}")));

    a_server_that_cannot_join_is_not_ready(&cluster);
    a_name_fails_over_to_another_cluster(&cluster);
}

/// Both clusters have the default name, and publish `front` by an external IP.
fn a_name_fails_over_to_another_cluster(cluster: &EngineSandbox) {
    let set_readiness = |context: &str, number: u8, is_ready: bool| {
        let objects = format!(
            "kubectl --context={context} apply --validate=false --filename=- >/dev/null <<END
apiVersion: v1
kind: Service
metadata: {{ name: front, annotations: {{ consul.hashicorp.com/service-sync: 'true' }} }}
spec: {{ externalIPs: [203.0.113.{number}], ports: [{{ port: 80 }}] }}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{ name: front, labels: {{ kubernetes.io/service-name: front }} }}
addressType: IPv4
ports: [{{ port: 80 }}]
endpoints: [{{ addresses: [10.{number}.0.1], conditions: {{ ready: {is_ready} }} }}]
END"
        );
        cluster.wait_for(&objects, "");
    };
    let addresses = "dig @127.0.0.1 -p 18600 front.service.consul +short | sort | xargs";
    cluster.run(
        r#"component start second-api
        usher agent -dev -hcl='ports { http = 18500, dns = 18600, server = 18300, serf_lan = 18301, serf_wan = -1 }' \
          &>"$WORK/agent.log" &"#,
    );
    for (context, number, expected) in [("own", 1, "203.0.113.1"), ("second", 2, "203.0.113.1 203.0.113.2")] {
        set_readiness(context, number, true);
        cluster.run(&format!("usher registrar kubernetes -http-addr=127.0.0.1:18500 -context={context} &>/dev/null &"));
        cluster.wait_for(addresses, expected);
    }
    cluster.wait_for("curl -s 127.0.0.1:18500/v1/status/problems | grep -- -take-over= >/dev/null", "");
    set_readiness("own", 1, false);
    cluster.wait_for(addresses, "203.0.113.2");
}

fn forward_from_coredns(cluster: &EngineSandbox) {
    cluster.run(&documented(PAGE, "Resolve `.consul` in pods"));
    cluster.run(
        r#"kubectl --namespace=kube-system get configmap coredns-custom --output=json | jq -r '.data[]' >>"$COREFILE""#,
    );
    cluster.wait_for("dig @$CLUSTER_DNS consul.service.consul SRV +short | wc -l", "3");
}

/// Registers the Service `shop` by the registrar, and `on-node` at the agent of the node.
fn register_services(cluster: &EngineSandbox) {
    cluster.run(&documented(PAGE, "Register Services"));
    wait_for_pods_in_dns(cluster);
    let register = r#"host=$NODE_IP; [[ $host != *:* ]] || host=[$host]; usher services register -http-addr=$host:8500 -name=on-node -port=1"#;
    let refusal = cluster.try_run(register).unwrap_err();
    assert!(refusal.contains("403"), "{refusal}");
    cluster.run(&format!("{register} -token=$({KUBECTL} exec usher-server-0 -- cat /usher/data/secure/token)"));
    cluster.wait_for("dig @$CLUSTER_DNS on-node.service.consul SRV +short | wc -l", "1");
    cluster.wait_for(&format!("{ADMIN} status -format=json | jq -c .Problems"), "[]");
}

fn wait_for_pods_in_dns(cluster: &EngineSandbox) {
    cluster.wait_for(
        "pods=$(kubectl get pods --output=json | jq -r '.items[].status.podIP' | sort)
         found=$(dig @$CLUSTER_DNS shop.service.consul A shop.service.consul AAAA +short | sort)
         diff <(echo \"$pods\") <(echo \"$found\") && wc -l <<<$found",
        "2",
    );
}

/// Kubernetes stops an update at a pod that is not ready.
fn a_server_that_cannot_join_is_not_ready(cluster: &EngineSandbox) {
    let patch = r#"[{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "-datacenter=other"}]"#;
    cluster.run(&format!("{KUBECTL} patch statefulset/usher-server --type=json --patch='{patch}'"));
    let probe = |query: &str| {
        format!(
            "{KUBECTL} exec usher-server-2 -- curl -so /dev/null -w '%{{http_code}}' localhost:8500/v1/status/ready{query}"
        )
    };
    cluster.wait_for(&probe("?rollout"), "503");
    cluster.wait_for(&probe(""), "200");
    assert_eq!(cluster.run(&probe("?rollout")), "503");
    cluster.run(&format!("{KUBECTL} rollout undo statefulset/usher-server"));
    cluster.wait_for(&probe("?rollout"), "200");
}
