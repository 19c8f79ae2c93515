//! Tests of sorting by distance.

use usher_model::coordinate::Coordinate;

use super::*;
use crate::{CoordinateEntry, Origin};

fn at(node: &str, segment: &str, milliseconds: f64) -> CoordinateEntry {
    let mut coordinate = Coordinate::default();
    coordinate.vec[0] = milliseconds / 1e3;
    CoordinateEntry { node: node.into(), segment: segment.into(), coordinate }
}

#[test]
fn the_nearest_come_first_and_unknown_distances_last() {
    let mut log = TestLog::default();
    for name in ["a", "B", "c", "d", "e", "f"] {
        log.register(node(name, "10.0.0.1"));
    }
    let entries = vec![
        at("A", "", 0.0),
        at("b", "", 30.0),
        at("c", "", 1.0),
        at("e", "", 30.0),
        at("f", "s", 2.0),
        at("x", "", 0.0),
    ];
    log.apply(Command::UpdateCoordinates(entries)).0.expect("taken");
    let sorted = |from: &str| {
        let mut names = ["d", "x", "b", "e", "C", "a", "f"];
        log.state.sort_by_distance(Origin::Node(from), &mut names, |name| name);
        names.concat()
    };
    assert_eq!(sorted("a"), "aCfbedx", "as far as each other: as they were; d stands nowhere, x is no node");
    assert_eq!(sorted("B"), "befCadx");
    assert_eq!(sorted("d"), "dxbeCaf", "nothing is known of d: as they were");
    assert_eq!(sorted("nosuch"), "dxbeCaf");
}

#[test]
fn coordinates_are_removed_with_their_node_and_wake_no_others() {
    let mut log = TestLog::default();
    log.register(node("a", "10.0.0.1").service("w", "web", &[]).check("c", "w", "passing"));
    let before = log.state.clone();
    let (_, changes) = log.apply(Command::UpdateCoordinates(vec![at("a", "", 1.0), at("a", "s", 2.0)]));
    let mut expected = ChangeSet::default();
    expected.add(crate::Topic::Coordinates);
    assert_eq!(changes, expected);
    assert_eq!((before.nodes().index, before.service("web").index), (1, 1));
    assert_eq!((log.state.nodes().index, log.state.service("web").index), (1, 1));
    assert_eq!((log.state.coordinates().index, log.state.node_coordinates("A").value.len()), (2, 2));
    assert!(log.apply(Command::UpdateCoordinates(vec![at("a", "", 1.0)])).1.is_empty(), "it stands where it stood");
    log.deregister("a", "", "");
    assert_eq!((log.state.coordinates().index, log.state.coordinates().value.len()), (4, 0));
}
