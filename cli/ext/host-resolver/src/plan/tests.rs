//! The plans for all kinds of resolvers.

use super::{ResolvConfOwner::*, ResolverKind::*, *};

/// The summaries of the steps, with the contents of files.
fn text(kind: ResolverKind) -> String {
    let route =
        DnsRoute { domains: ["consul", "corp"].map(|it| it.parse().unwrap()).into(), server: (FORWARDER, 8600).into() };
    let line = |step: &PlanStep| match step {
        PlanStep::CreateFile { path, content } => {
            let (mark, content) = content.split_once('\n').unwrap();
            assert_eq!(mark, format!("# {MARK}"));
            format!("create {}\n{content}", path.display())
        }
        RunAtUndo(command) => format!("at undo {command}\n"),
        _ => step.summary().unwrap() + "\n",
    };
    ResolverPlan::new(HostResolver::of_kind(kind), &route).steps.iter().map(line).collect()
}

#[test]
fn on_linux_the_forwarder_works_before_applications_use_it() {
    let resolved = |stub, has_network_manager| SystemdResolved { stub, has_network_manager };
    let new = |owner| NewForwarder { owner, has_systemd: true };
    let start = "run systemctl start usher-dns.service";
    let table: [(ResolverKind, &[&str]); 11] = [
        (
            resolved(StubListener::InUse, false),
            &[
                "at undo ip link delete",
                "usher0 ~consul ~corp\n",
                "default-route usher0 no",
                "usher0 127.0.0.1:8600",
                start,
            ],
        ),
        (resolved(StubListener::Bypassed, true), &["managed=0", start, "link /etc/resolv.conf to"]),
        (
            resolved(StubListener::Disabled, false),
            &["DNSStubListener=yes", "restart systemd-resolved", start, "stub-resolv"],
        ),
        (
            NetworkManager { is_queried: false },
            &["server=/corp/127.0.0.1#8600", "strict-order", "dns=dnsmasq", "nmcli general reload", start],
        ),
        (
            Dnsmasq { owner: Some(Nobody) },
            &["server=/consul/127.0.0.1#8600", "restart dnsmasq", "to /etc/resolv.conf\n"],
        ),
        (Unbound, &["name: \"corp\"\n    stub-addr: 127.0.0.1@8600", "restart unbound"]),
        (new(Dhclient), &["--server=/corp/127.0.0.1#8600", start, "=\"127.0.0.1 $new_domain_name_servers\""]),
        (new(Resolvconf), &[start, "to /etc/resolvconf/resolv.conf.d/head", "run resolvconf -u"]),
        (new(Openresolv), &[start, "to /etc/resolv.conf.head", "run resolvconf -u"]),
        (new(Nobody), &["Before=nss-lookup.target", start, "add nameserver 127.0.0.1 to /etc/resolv.conf\n"]),
        (NewForwarder { owner: Nobody, has_systemd: false }, &["kill $pid", "run dnsmasq --", "to /etc/resolv.conf\n"]),
    ];
    for (kind, parts) in table {
        let text = text(kind);
        let in_order = parts.iter().try_fold(text.as_str(), |rest, part| Some(rest.split_once(part)?.1));
        assert!(in_order.is_some() && !text.contains("usher.service"), "{parts:?}\n{text}");
    }
    for kind in
        [resolved(StubListener::InUse, false), NetworkManager { is_queried: true }, Dnsmasq { owner: None }, Unbound]
    {
        assert!(!text(kind).contains("resolv.conf") && !text(kind).contains("strict-order"), "{kind:?}");
    }
    assert_eq!(text(AgentItself), "");
}

#[test]
fn macos_gets_a_file_for_each_domain() {
    let file = |domain| format!("create /etc/resolver/{domain}\nnameserver 127.0.0.1\nport 8600\n");
    let flush = "killall -HUP mDNSResponder\n";
    assert_eq!(text(MacOs), format!("at undo {flush}{}{}run {flush}", file("consul"), file("corp")));
}

#[test]
fn windows_gets_one_rule_that_is_found_by_its_mark() {
    let text = text(Windows);
    let (undo, add) = text.split_once('\n').unwrap();
    assert!(undo.starts_with("at undo powershell") && undo.contains(&format!("Comment -eq '{MARK}'")), "{undo}");
    let rule = format!("Add-DnsClientNrptRule -Namespace '.consul','.corp' -NameServers '127.0.0.1' -Comment '{MARK}'");
    assert!(add.starts_with("run powershell") && add.contains(&rule) && !MARK.contains(['\'', '"']), "{add}");
}

#[test]
fn network_manager_gets_its_forwarder_after_each_of_its_starts() {
    let text = text(NetworkManager { is_queried: false });
    for line in ["After=NetworkManager.service", "PartOf=NetworkManager.service", "until nmcli general reload dns-full"]
    {
        assert!(text.contains(line), "{line}\n{text}");
    }
}
