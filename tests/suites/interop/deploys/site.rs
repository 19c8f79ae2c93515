//! An agent with every load balancer of the manual before the service `shop`, on a network of their own.

use std::{collections::BTreeMap, fs};

use usher_tests::{code_blocks, poll::eventually};

use crate::containers::sandbox::EngineSandbox;

/// The ways to the service, each with the command of its client.
pub(super) const ROUTES: [(&str, &str); 8] = [
    ("HAProxy", "client 127.0.0.1 8001"),
    ("Caddy", "client 127.0.0.1 8002"),
    ("nginx", "client 127.0.0.1 8003"),
    ("Traefik", "client 127.0.0.1 8004"),
    ("forward", "client 127.0.0.1 8005"),
    ("Caddy-first", "client 127.0.0.1 8006"),
    ("glibc", "without_unbound client shop.service.consul 8080"),
    ("Unbound", "client shop.service.consul 8080"),
];

/// Comes before every script.
const PRELUDE: &str = r#"
cd "$WORK"
client() { /usr/bin/python3 client.py "$@"; }
export -f client
without_unbound() { unshare --mount bash -ec 'mount --bind direct.conf /etc/resolv.conf; "$@"' bash "$@"; }
start_agent() { usher agent -server -bootstrap -bind=127.0.0.1 -data-dir=data -config-file=agent.hcl &>>agent.log & }
"#;

/// glibc queries only port 53, which leads to the agent at 127.0.0.2. The priority keeps other tests from starving a balancer
/// for as long as an instance drains.
const START: &str = "
renice -n -10 $$
nft 'add table nat; add chain nat out { type nat hook output priority 0; }
    add rule nat out ip daddr 127.0.0.2 meta l4proto { tcp, udp } th dport 53 dnat to 127.0.0.1:8600'
echo nameserver 127.0.0.2 >direct.conf
start_agent
until usher catalog services 2>/dev/null | grep -q consul; do sleep 0.1; done
unbound -d -c unbound.conf &>unbound.log &
haproxy -db -f haproxy.cfg &>haproxy.log &
caddy run &>caddy.log &
caddy run --config Caddyfile.first &>caddy-first.log &
nginx -e stderr -p . -c nginx.conf &>nginx.log &
traefik --configFile=traefik.yml &>traefik.log &
";

const AGENT: &str = r#"
forward { "127.0.0.1:8005" = "shop" }
locality { region = "eu", zone = "a" }
dns_config { prefer_zone = ["shop"] }
"#;
const UNBOUND: &str = r#"
server:
    interface: 127.0.0.1
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    module-config: iterator
    local-zone: . refuse
    local-zone: consul transparent
forward-zone:
    name: .
    forward-addr: 127.0.0.1@9
"#;
const HAPROXY: &str = "
global
    maxconn 200
defaults
    mode http
    timeout connect 60s
    timeout client 60s
    timeout server 60s
frontend shop
    bind :8001
    default_backend shop
";

/// How often a client got each page, or each text that begins with `error`.
pub(super) type PageCounts = BTreeMap<String, usize>;

pub(super) struct BalancedSite(EngineSandbox);

/// The configuration of an nginx with one server.
pub(super) fn nginx_config(server: &str) -> String {
    format!(
        "daemon off; master_process off; pid /mnt/nginx.pid; events {{}} http {{ access_log off; server {{ {server} }} }}"
    )
}

impl BalancedSite {
    pub(super) fn start() -> Self {
        let site = Self(EngineSandbox::start("network", &[]));
        let documented = |name, port| code_blocks::of_section("load-balancers.md", name)[0].replace("8000", port);
        site.write("client.py", include_str!("client.py"));
        site.write("agent.hcl", AGENT);
        site.write("unbound.conf", &format!("{UNBOUND}{}\n", code_blocks::of_section("resolvers.md", "Unbound")[0]));
        site.write("haproxy.cfg", &format!("{HAPROXY}{}\n", documented("HAProxy", "8001")));
        site.write("Caddyfile", &documented("Caddy", "8002"));
        let for_each_request = documented("Caddy", "8006").replace("refresh 1s", "refresh 1ns");
        site.write("Caddyfile.first", &for_each_request.replace("lb_try", "lb_policy first\nlb_try"));
        site.write("nginx.conf", &nginx_config(&documented("nginx", "8003")));
        site.write("traefik.yml", &format!("global: {{checkNewVersion: false}}\n{}", documented("Traefik", "8004")));
        site.run(START);
        site
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        fs::write(self.0.path().join(file), text).unwrap();
    }

    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        self.0.run(&format!("{PRELUDE}{script}"))
    }

    pub(super) fn request(&self, client: &str, count: usize) -> PageCounts {
        serde_json::from_str(&self.run(&format!("{client} {count}"))).unwrap()
    }

    /// Waits until a series of requests on this route gets pages that pass a test, and no error.
    pub(super) fn wait_for(&self, (name, client): (&str, &str), is_expected: impl Fn(&PageCounts) -> bool) {
        eventually(name, || match self.request(client, 50) {
            pages if !has_errors(&pages) && is_expected(&pages) => Ok(()),
            pages => Err(pages),
        });
    }

    /// Runs `action` under steady requests on these routes.
    pub(super) fn assert_loses_no_request(&self, routes: &[(&str, &str)], action: impl FnOnce()) {
        for (name, client) in routes {
            self.run(&format!("rm -f end; {client} end >{name}.json &"));
        }
        action();
        self.write("end", "");
        let result_of = |name: &str| -> PageCounts {
            eventually(name, || serde_json::from_slice(&fs::read(self.0.path().join(format!("{name}.json"))).unwrap()))
        };
        let results: BTreeMap<_, _> = routes.iter().map(|(name, _)| (name, result_of(name))).collect();
        println!("{results:?}");
        assert!(results.values().all(|pages| !pages.is_empty() && !has_errors(pages)), "{results:#?}");
    }
}

fn has_errors(pages: &PageCounts) -> bool {
    pages.keys().any(|page| page.starts_with("error"))
}

impl Drop for BalancedSite {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.0.try_run(r#"tail -n 15 "$WORK"/*.log"#).unwrap_or_else(|output| output));
        }
    }
}
