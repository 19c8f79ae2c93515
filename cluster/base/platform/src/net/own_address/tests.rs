//! Histories of hosts, with the decision after each change.

use super::{
    AddressDecision::{Keep, Move, Wait},
    WaitReason::{NoCandidate, OtherNetwork, TooEarly},
    *,
};
use crate::net::InterfaceFlags;

const SETTINGS: &str = "bind_addr=0.0.0.0";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Parses `NAME ADDRESS/PREFIX [down|tentative|fallback], …`. The configuration selects the first.
fn host(text: &str) -> (Vec<HostInterface>, Option<AddressChoice>) {
    let interface = |entry: &str| {
        let words: Vec<&str> = entry.split_whitespace().collect();
        let flags = match words.get(2) {
            Some(&"down") => InterfaceFlags::empty(),
            Some(&"tentative") => InterfaceFlags::UP | InterfaceFlags::TENTATIVE,
            _ => InterfaceFlags::UP,
        };
        HostInterface { name: words[0].to_owned(), address: words[1].parse().unwrap(), flags, default: false }
    };
    let entries: Vec<&str> = text.split(',').filter(|it| !it.is_empty()).chain(["lo 127.0.0.1/8"]).collect();
    let all: Vec<HostInterface> = entries.iter().copied().map(interface).collect();
    let choice = AddressChoice { address: all[0].address.addr(), is_fallback: entries[0].ends_with("fallback") };
    (all, Some(choice))
}

fn begin(text: &str) -> AddressTracker {
    let (all, choice) = host(text);
    AddressTracker::begin(choice.unwrap(), SETTINGS, &all).unwrap()
}

/// Checks each step of a history: seconds since the start, the host, the decision. The agent restarts by its stored text
/// after each step but those in which a wait goes on.
fn check(first: &str, steps: &[(u64, &str, AddressDecision)]) {
    for restarts in [false, true] {
        let mut tracker = begin(first);
        for (seconds, text, expected) in steps {
            let (all, choice) = host(text);
            let decision = tracker.observe(&all, choice, Duration::from_secs(*seconds));
            assert_eq!(decision, *expected, "from {first:?} at {seconds} s with {text:?}, restarts: {restarts}");
            if let Some(stored) = tracker.remembered().filter(|_| restarts && !matches!(decision, Wait(TooEarly(_)))) {
                tracker = AddressTracker::resume(stored.to_string().parse().unwrap(), SETTINGS).unwrap();
            }
        }
    }
}

#[test]
fn another_network_of_the_host_is_never_taken() {
    let refused = |address| Wait(OtherNetwork(ip(address)));
    for public in ["eth1 203.0.113.7/24", "eth0 203.0.113.7/24"] {
        let both = format!("eth0 10.0.0.7/24, {public}");
        let steps =
            [(1, public, refused("203.0.113.7")), (100_000, public, refused("203.0.113.7")), (100_001, &both, Keep)];
        check(&both, &steps);
        // It comes up after the agent, goes first, and returns first.
        let late = [(1, &*both, Keep), (2, "eth0 10.0.0.7/24", Keep), (3, "", Wait(NoCandidate))];
        check("eth0 10.0.0.7/24", &[&late[..], &[(99, public, refused("203.0.113.7"))]].concat());
    }
    check(
        "eth0 10.0.0.7/24, eth1 203.0.113.7/24, eth0 10.9.0.7/24",
        &[
            (1, "eth1 198.51.100.9/24", refused("198.51.100.9")),
            (2, "ens4 203.0.113.8/24", refused("203.0.113.8")),
            (3, "eth0 10.9.0.7/24", refused("10.9.0.7")),
        ],
    );
}

#[test]
fn a_replacement_is_taken_at_once() {
    for (new, address) in
        [("eth0 10.0.0.8/24", "10.0.0.8"), ("eth0 192.168.1.8/24", "192.168.1.8"), ("eth1 10.0.0.8/24", "10.0.0.8")]
    {
        check("eth0 10.0.0.7/24, eth1 203.0.113.7/24", &[(1, new, Move(ip(address))), (2, new, Keep)]);
    }
    // The new subnet comes before the old one goes.
    let steps = [(1, "eth0 10.1.0.7/24, eth0 10.0.0.7/24", Keep), (2, "eth0 10.1.0.7/24", Move(ip("10.1.0.7")))];
    check("eth0 10.0.0.7/24", &steps);
}

#[test]
fn other_networks_are_remembered_through_a_move() {
    let steps = [
        (1, "eth0 10.1.0.7/24", Move(ip("10.1.0.7"))),
        (2, "eth1 203.0.113.7/24", Wait(OtherNetwork(ip("203.0.113.7")))),
    ];
    check("eth0 10.0.0.7/24, eth1 203.0.113.7/24", &steps);
}

#[test]
fn an_unclear_candidate_is_taken_after_the_wait_and_left_when_the_address_returns() {
    for (first, other, address) in [
        ("eth0 10.0.0.7/24", "tun0 10.8.0.2/24", "10.8.0.2"),
        ("eth0 10.0.0.7/24, eth0 10.0.0.100/24", "eth0 10.0.0.100/24", "10.0.0.100"),
    ] {
        let (early, both) = (Wait(TooEarly(ip(address))), format!("{other}, eth0 10.0.0.7/24"));
        let steps = [
            (10, other, early),
            (20, "eth0 10.0.0.7/24", Keep),
            (30, other, early),
            (59, other, early),
            (60, other, Move(ip(address))),
            (61, other, Keep),
            (900, &both, Move(ip("10.0.0.7"))),
            (901, &both, Keep),
        ];
        check(first, &steps);
    }
}

#[test]
fn the_address_that_was_left_for_a_former_one_is_taken_again() {
    let new = "eth0 192.168.5.5/24";
    let steps = [
        (1, new, Move(ip("192.168.5.5"))),
        (2, "eth0 192.168.5.5/24, eth0 10.0.0.7/24", Move(ip("10.0.0.7"))),
        (3, "eth0 192.168.5.5/24, eth0 10.0.0.7/24", Keep),
        (10, new, Wait(TooEarly(ip("192.168.5.5")))),
        (40, new, Move(ip("192.168.5.5"))),
    ];
    check("eth0 10.0.0.7/24", &steps);
}

#[test]
fn the_oldest_former_address_wins_if_it_is_on_its_interface() {
    let steps = [
        (1, "eth0 172.17.0.2/16", Move(ip("172.17.0.2"))),
        (2, "eth0 10.0.0.9/24", Move(ip("10.0.0.9"))),
        (3, "eth0 10.0.0.9/24, docker0 172.17.0.2/16", Keep),
        (4, "eth0 10.0.0.9/24, eth0 172.17.0.2/16, eth0 10.0.0.7/24", Move(ip("10.0.0.7"))),
        (5, "eth0 10.0.0.9/24, eth0 172.17.0.2/16, eth0 10.0.0.7/24", Keep),
    ];
    check("eth0 10.0.0.7/24", &steps);
}

#[test]
fn an_address_that_the_host_has_is_kept_whatever_is_selected() {
    check("eth0 203.0.113.7/24", &[(1, "tun0 10.8.0.2/24, eth0 203.0.113.7/24", Keep)]);
    check("eth0 10.0.0.7/24", &[(1, "bond0 10.0.0.7/24", Keep), (2, "bond0 10.1.0.7/24", Move(ip("10.1.0.7")))]);
}

#[test]
fn an_address_that_is_down_or_tentative_does_not_count() {
    check("eth0 10.0.0.7/24", &[(1, "eth0 10.0.0.7/24 down", Wait(NoCandidate)), (2, "eth0 10.0.0.7/24", Keep)]);
    let steps = [(1, "eth0 fd00::8/64 tentative", Wait(NoCandidate)), (2, "eth0 fd00::8/64", Move(ip("fd00::8")))];
    check("eth0 fd00::7/64", &steps);
}

#[test]
fn a_makeshift_is_left_at_once_and_never_returned_to() {
    let steps = [
        (1, "eth0 169.254.3.4/16", Keep),
        (2, "eth0 10.0.0.7/24 fallback", Move(ip("10.0.0.7"))),
        (3, "eth0 169.254.3.4/16", Wait(NoCandidate)),
        (4, "wg0 10.8.0.2/24, eth0 10.0.0.7/24", Move(ip("10.8.0.2"))),
        (99, "eth0 10.0.0.7/24 fallback", Wait(NoCandidate)),
        (999, "docker0 172.17.0.1/16", Wait(NoCandidate)),
    ];
    check("", &steps);
    assert!(begin("").remembered().is_none());
}

#[test]
fn changed_settings_overrule_the_remembered_address() {
    let remembered = begin("eth0 10.0.0.7/24").remembered().unwrap().clone();
    assert!(AddressTracker::resume(remembered, "bind_addr={{ GetPublicIP }}").is_none());
}

#[test]
fn an_address_behind_nat_is_not_followed() {
    let choice = AddressChoice { address: ip("203.0.113.7"), is_fallback: false };
    assert!(AddressTracker::begin(choice, SETTINGS, &host("eth0 10.0.0.7/24").0).is_none());
}

#[test]
fn what_is_remembered_has_a_limit() {
    let mut tracker = begin("eth0 10.0.0.7/24");
    for number in 1..200 {
        let (all, choice) = host(&format!("eth0 10.0.{number}.7/24, tun{number} 10.8.{number}.2/24"));
        tracker.observe(&all, choice, Duration::ZERO);
    }
    assert_eq!(tracker.remembered().unwrap().to_string().lines().count(), 2 + 4 + 32);
}

#[test]
fn the_stored_text() {
    let text = "settings a b\naddress 10.0.0.7/24 Ethernet 2\nformer 10.0.0.5/24 eth0\nother 203.0.113.7/24 eth1\n";
    assert_eq!(format!("{text}of a later version\n").parse::<RememberedAddress>().unwrap().to_string(), text);
    for (text, error) in [
        ("", InvalidAddressFile::Incomplete),
        ("settings a", InvalidAddressFile::Incomplete),
        ("settings a\naddress 10.0.0 eth0", InvalidAddressFile::Line(2)),
    ] {
        assert_eq!(text.parse::<RememberedAddress>(), Err(error));
    }
}
