//! Names in stored data and messages, which stay whatever the code calls them.

use std::{collections::BTreeMap, sync::Arc};

use usher_model::msgpack;

use super::*;
use crate::{
    SnapshotRecord,
    acl::{AclChange, AclDefaults, AclRecord},
};

fn encoded_text<T: serde::Serialize>(value: &T) -> String {
    let mut bytes = Vec::new();
    msgpack::encode(&mut bytes, value).unwrap();
    String::from_utf8_lossy_owned(bytes)
}

#[test]
fn renamed_items_keep_their_stored_names() {
    let service = Service { locality: Some(Box::default()), ..Service::default() };
    let meta = AclRecord::Meta { server_secret: "x".into(), bootstrap_index: 1, index: 2 };
    let coordinate = SnapshotRecord::Coordinate(Arc::default());
    for (encoded, names) in [
        (encoded_text(&Command::UpdateCoordinates(Vec::new())), vec!["Locate"]),
        (encoded_text(&service), vec!["place", "socket_path"]),
        (encoded_text(&meta), vec!["Standing", "servers", "bootstrapped"]),
        (encoded_text(&AclChange::EnsureDefaults(Box::<AclDefaults>::default())), vec!["Found", "servers"]),
        (encoded_text(&coordinate), vec!["Located"]),
        (encoded_text(&SnapshotRecord::IndexOffset(Default::default())), vec!["Clock", "ahead", "restored", "by"]),
    ] {
        for name in names {
            assert!(encoded.contains(name), "{name}: {encoded:?}");
        }
    }
}

#[test]
fn stored_names_are_read() {
    let stored = BTreeMap::from([("Locate", Vec::<u8>::new())]);
    let mut bytes = Vec::new();
    msgpack::encode(&mut bytes, &stored).unwrap();
    assert_eq!(msgpack::decode::<Command>(&bytes).unwrap(), Command::UpdateCoordinates(Vec::new()));
}
