//! Where requests go: `docs/deploys.md` and the table of `docs/load-balancers.md`, with real load balancers and resolvers.

mod site;

use serde_json::{Value, json};
use usher_tests::{code_blocks, poll::eventually};

use self::site::{BalancedSite, PageCounts, ROUTES, nginx_config};

/// Enough for a share of 10 % to be between 7 and 13 % in all but one of a million runs.
const SAMPLE: usize = 2500;

fn routes_without(names: &[&str]) -> Vec<(&'static str, &'static str)> {
    ROUTES.into_iter().filter(|(name, _)| !names.contains(name)).collect()
}

fn has_only(page: &str) -> impl Fn(&PageCounts) -> bool {
    move |pages| pages.keys().eq([page])
}

#[test]
#[ignore = "needs root, haproxy, caddy, nginx, traefik and unbound"]
fn the_deploys_of_the_manual_lose_no_request() {
    let site = BalancedSite::start();
    let block = |heading, index| code_blocks::of_section("deploys.md", heading).remove(index);
    let functions = block("Try the examples on one machine", 0);
    let type_in = |heading, index| site.run(&format!("{functions}\n{}", block(heading, index)));
    let wait_for_version = |version| {
        ROUTES.into_iter().for_each(|route| site.wait_for(route, has_only(version)));
    };
    type_in("Try the examples on one machine", 1);
    wait_for_version("v1");
    site.assert_loses_no_request(&ROUTES, || {
        type_in("Rolling deploy", 0);
        wait_for_version("v2");
        type_in("Canary", 0);
        for route in routes_without(&["Caddy", "nginx", "Traefik"]) {
            site.wait_for(route, |pages| pages.contains_key("v3"));
            let pages = site.request(route.1, SAMPLE);
            println!("canary through {}: {pages:?}", route.0);
            assert!((7 * SAMPLE..=13 * SAMPLE).contains(&(100 * pages["v3"])), "{route:?}: {pages:?}");
        }
        type_in("Rollback", 0);
        type_in("Blue-green deploy", 0);
        wait_for_version("v2");
        type_in("Blue-green deploy", 1);
        wait_for_version("v4");
        site.run("usher services traffic shop v4=0");
        wait_for_version("v2");
        type_in("Blue-green deploy", 1);
        wait_for_version("v4");
        type_in("Blue-green deploy", 2);
        wait_for_version("v4");
    });
}

/// A site whose instances respond with their own addresses.
fn site_with_backends() -> BalancedSite {
    let site = BalancedSite::start();
    site.write("backends.conf", &nginx_config("listen 8080; return 200 $server_addr;"));
    site.run("nginx -e stderr -p . -c backends.conf &>backends.log &");
    site
}

/// Registers hosts by their numbers, each with its address and further fields of its instance.
fn register(site: &BalancedSite, hosts: impl IntoIterator<Item = (String, Value)>) {
    let request = |(number, (address, mut service)): (usize, (String, Value))| {
        // Traefik confuses instances with one ID on nodes without IDs.
        let id = format!("shop-{number}");
        service["ID"] = id.as_str().into();
        service["Service"] = "shop".into();
        service["Address"] = address.as_str().into();
        service["Port"] = 8080.into();
        service["Tags"] = json!(["traefik.enable=true", if number == 0 { "first" } else { "other" }]);
        let meta = json!({"rack": "r12", "instance_type": "m6i.large", "env": "production", "os": "debian-12"});
        let body = json!({
            "Node": format!("ip-10-20-30-{number}"), "Address": "10.20.30.1", "NodeMeta": meta, "Service": service,
            "Check": {"Name": "up", "ServiceID": id, "Status": "passing", "Output": address},
        });
        format!("url 127.0.0.1:8500/v1/catalog/register\nfail\nrequest PUT\ndata {body}\n")
    };
    site.write("requests", &hosts.into_iter().enumerate().map(request).collect::<Vec<_>>().join("next\n"));
    site.run("curl --silent --fail-early --config requests");
}

#[test]
#[ignore = "needs root, haproxy, caddy, nginx, traefik and unbound"]
fn the_configurations_hold_with_500_instances_and_through_a_restart() {
    let site = site_with_backends();
    register(&site, (0..500).map(|number| (format!("127.0.{}.{}", 1 + number / 250, 1 + number % 250), json!({}))));
    ROUTES.into_iter().for_each(|route| site.wait_for(route, |_| true));
    for (name, client) in routes_without(&["Caddy-first", "nginx", "glibc", "Unbound"]) {
        site.wait_for((name, client), |_| site.request(client, 1500).len() > 450);
    }
    let balancers = routes_without(&["Caddy-first", "forward", "glibc", "Unbound"]);
    site.assert_loses_no_request(&balancers, || {
        // The agent stays down for longer than any balancer keeps an answer.
        site.run("pkill -KILL -x usher; sleep 3; start_agent");
        site.wait_for(ROUTES[4], |_| true);
    });
    register(&site, [("127.0.3.1".to_owned(), json!({}))]);
    site.run("usher services traffic shop first=100");
    routes_without(&["Unbound"]).into_iter().for_each(|route| site.wait_for(route, has_only("127.0.3.1")));
}

/// The first of two instances is to get a tenth of the requests, or none. A route that ignores the reason gives it half.
#[test]
#[ignore = "needs root, haproxy, caddy, nginx, traefik and unbound"]
fn each_route_follows_what_the_table_says() {
    let site = site_with_backends();
    let weight = |weight| json!({"Weights": {"Passing": weight, "Warning": 1}});
    let zone = |zone| json!({"Locality": {"Region": "eu", "Zone": zone}});
    let cases = [
        ("weights", [weight(10), weight(90)], &["Caddy-first", "nginx", "forward", "glibc", "Unbound"][..]),
        ("priorities", [json!({"Priority": 2}), json!({})], &["Caddy-first", "nginx", "forward", "glibc", "Unbound"]),
        ("zones", [zone("b"), zone("a")], &["Caddy-first", "nginx", "forward", "glibc", "Unbound"]),
        ("draining", [json!({"Draining": true}), json!({})], &ROUTES.map(|(name, _)| name)),
    ];
    for (network, (reason, instances, expected)) in (1..).zip(cases) {
        let addresses = [1, 2].map(|host| format!("127.0.{network}.{host}"));
        register(&site, addresses.clone().into_iter().zip(instances));
        for route @ (name, client) in ROUTES {
            site.wait_for(route, |pages| pages.keys().all(|page| addresses.contains(page)));
            // HAProxy may take the two instances one after the other.
            eventually(&format!("{reason} through {name}"), || {
                match site.request(client, 400).get(&addresses[0]).unwrap_or(&0) / 4 {
                    percent if (percent < 25) == expected.contains(&name) => Ok(()),
                    percent => Err(format!("{percent} %")),
                }
            });
        }
    }
}
