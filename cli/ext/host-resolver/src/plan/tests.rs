//! The plans for all kinds of resolvers.

use super::{ResolvConfOwner::*, ResolverKind::*, *};

/// The summaries of the steps, with the contents of files.
fn text(kind: ResolverKind) -> String {
    text_of(HostResolver::of_kind(kind))
}

fn text_of(resolver: HostResolver) -> String {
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
    ResolverPlan::new(resolver, &route).steps.iter().map(line).collect()
}

#[track_caller]
fn assert_in_order(text: &str, parts: &[&str]) {
    let rest = parts.iter().try_fold(text, |rest, part| Some(rest.split_once(part)?.1));
    assert!(rest.is_some() && !text.contains("usher.service"), "{parts:?}\n{text}");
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
        assert_in_order(&text(kind), parts);
    }
    for kind in
        [resolved(StubListener::InUse, false), NetworkManager { is_queried: true }, Dnsmasq { owner: None }, Unbound]
    {
        assert!(!text(kind).contains("resolv.conf") && !text(kind).contains("strict-order"), "{kind:?}");
    }
    assert_eq!(text(AgentItself), "");
}

#[test]
fn the_relay_runs_before_its_keeper_and_the_servers_return_before_it_stops() {
    let relay = "dns relay -alone -agent=127.0.0.1:8600 -domain=consul -domain=corp";
    let (route, line, undo) =
        ("run ip route replace local 169.254.86.53", "add nameserver 127.0.0.1", "at undo sh -c 'if grep");
    let [start, keep] = ["usher-dns", "usher-dns-keeper"].map(|unit| format!("run systemctl restart {unit}.service"));
    let table: [(ResolverKind, &[&str]); 3] = [
        (
            NetworkManager { is_queried: false },
            &[route, "FreeBind=yes", relay, &start, line, undo, "ExecStopPost", &keep],
        ),
        (NewForwarder { owner: Dhclient, has_systemd: true }, &[relay, &start, line, "make_resolv_conf", undo, &keep]),
        (
            NewForwarder { owner: Nobody, has_systemd: false },
            &[route, relay, line, undo, "umount", "mount --bind", "-keep-alone=/run/usher-dns.resolv.conf"],
        ),
    ];
    for (kind, parts) in table {
        let first = HostResolver { uses_relay: true, ..HostResolver::of_kind(kind) };
        assert_in_order(&text_of(HostResolver { is_relay_alone: true, ..first }), parts);
        assert_in_order(&text_of(first), &["dns relay -agent", line]);
        assert!(!text_of(first).contains("169.254") && !text_of(first).contains("alone"), "{kind:?}");
        assert_eq!(text_of(first).contains("-keep-first"), matches!(kind, NetworkManager { .. }));
    }
}

#[test]
#[cfg(unix)]
fn dhclient_skips_only_a_renewal_that_changes_nothing() {
    let resolver = HostResolver::of_kind(NewForwarder { owner: Dhclient, has_systemd: true });
    let text = text_of(HostResolver { uses_relay: true, is_relay_alone: true, ..resolver });
    let hook = &text[text.find("case $reason").unwrap()..text.find("esac").unwrap()];
    for (lease, expected) in [
        ("reason=RENEW", "skipped"),
        ("reason=BOUND", "written"),
        ("reason=RENEW new_domain_name_servers=192.0.2.2", "written"),
        ("reason=REBIND new_domain_name=corp", "written"),
        ("reason=RENEW old_domain_search=corp", "written"),
        ("reason=RENEW6 new_dhcp6_name_servers=2001:db8::1", "written"),
        ("reason=RENEW6 new_dhcp6_domain_search=corp", "written"),
    ] {
        let script =
            format!("{lease}; grep() {{ :; }}; make_resolv_conf() {{ r=written; }}; {hook}esac; make_resolv_conf");
        let mut shell = usher_tests::environment::clean_command("/bin/sh");
        let output = shell.args(["-c", &format!("r=skipped; {script}; printf $r")]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{lease}");
    }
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
