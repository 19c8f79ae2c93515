//! Paths of keys in nested objects, such as `dns_config.soa`, for messages. Pure.
//!
//! Every key in an object repeats the path of that object. A long one is shortened there, or a long key with many keys
//! below it would take memory and time by the square of its size.

/// Bytes that a path repeats of its parent's. Paths of known keys are far shorter.
const MAX_PARENT_BYTES: usize = 200;

/// The path of a key in the object at `parent`, which is empty for the top level.
pub fn of_key(parent: &str, name: &str) -> String {
    match parent.split_at(parent.floor_char_boundary(MAX_PARENT_BYTES)) {
        ("", _) => name.to_owned(),
        (whole, "") => format!("{whole}.{name}"),
        (kept, _) => format!("{kept}….{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_parent_is_shortened() {
        assert_eq!(of_key(&of_key("", "a"), "b"), "a.b");
        let long = of_key("", &"€".repeat(100));
        assert_eq!(long.len(), 300);
        assert_eq!(of_key(&long, "port"), format!("{}….port", "€".repeat(66)));
    }
}
