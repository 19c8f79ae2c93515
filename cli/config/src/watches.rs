//! Validates the `watches` of a configuration. Pure.

use usher_client::watch::{
    agent::ConfiguredWatch,
    spec::{WatchError, WatchHandler, WatchSpec},
};

use super::{ConfigError, keys};

/// Maximum number of watches of one agent. Each holds a request open.
const MAX_WATCHES: usize = 100;

/// Validates every watch. Errors contain its position in the list.
pub(crate) fn watches(given: &[keys::WatchConfig]) -> Result<Vec<ConfiguredWatch>, ConfigError> {
    if given.len() > MAX_WATCHES {
        return Err(ConfigError::Invalid(format!(
            "there are {} watches, but the maximum is {MAX_WATCHES}",
            given.len()
        )));
    }
    let mut watches = Vec::with_capacity(given.len());
    for (number, keys::WatchConfig { target: parameters, handler }) in given.iter().enumerate() {
        let path = format!("watches[{number}]");
        let invalid = |error: WatchError| ConfigError::Invalid(format!("{path}{}: {error}", key(&error)));
        let watch = WatchSpec::new(parameters).map_err(invalid)?;
        watches.push(ConfiguredWatch { watch, handler: WatchHandler::new(handler).map_err(invalid)? });
    }
    Ok(watches)
}

/// Suffix with the key that an error is about, or an empty text.
fn key(error: &WatchError) -> String {
    match error {
        WatchError::NoType | WatchError::Unsupported(_) => ".type".into(),
        WatchError::Missing(name) => format!(".{name}"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn checked(given: serde_json::Value) -> Result<Vec<ConfiguredWatch>, String> {
        let given: Vec<keys::WatchConfig> = serde_json::from_value(given).unwrap();
        watches(&given).map_err(|error| error.to_string())
    }

    #[test]
    fn errors_name_the_place() {
        let good = json!({"type": "nodes", "args": ["true"]});
        for (bad, expected) in [
            (json!({}), "watches[1].type: Watch type must be specified"),
            (json!({"type": "bogus"}), "watches[1].type: Unsupported watch type: bogus"),
            (json!({"type": "service"}), "watches[1].service: Must specify a single service to watch"),
            (json!({"type": "nodes"}), "watches[1]: Must define a watch handler"),
            (json!({"type": "nodes", "state": "x"}), "watches[1]: Invalid parameters: [state]"),
        ] {
            let error = checked(json!([good, bad])).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
        let many = vec![good; MAX_WATCHES + 1];
        assert_eq!(checked(json!(many)).unwrap_err(), "there are 101 watches, but the maximum is 100");
    }

    #[test]
    fn every_type_can_be_watched() {
        let watches = checked(json!([
            {"type": "event", "name": "a", "handler": "true"},
            {"type": "services", "handler": "true"},
            {"type": "key", "key": "a", "handler": "true"},
            {"type": "keyprefix", "prefix": "a/", "handler": "true"},
        ]));
        assert_eq!(watches.unwrap().len(), 4);
    }

    #[test]
    fn a_file_may_hold_one_tag_or_several_and_blocks() {
        let text = r#"
            watches = [
              { type = "service" service = "web" tag = "a" args = ["true"] },
              { type = "service" service = "web" tag = ["a", "b"] passingonly = true stale = true
                handler_type = "http"
                http_handler_config { path = "http://h/" timeout = "1s" header { X = ["y"] } } },
            ]"#;
        // A fixed address makes the test independent of the host's interfaces.
        let rest = "data_dir = \"/d\" bind_addr = \"127.0.0.1\"";
        let flags = crate::AgentFlags { hcl: vec![text.into(), rest.into()], ..Default::default() };
        let config = crate::load(&flags, crate::tests::parse_entry).unwrap();
        let requests: Vec<String> = config.watches.iter().map(|one| one.watch.request().target()).collect();
        let expected = ["/v1/health/service/web?tag=a", "/v1/health/service/web?tag=a&tag=b&passing=1&stale"];
        assert_eq!(requests, expected);
        let Some(WatchHandler::Http(http)) = config.watches.get(1).map(|one| &one.handler) else { panic!("it is one") };
        assert_eq!((http.timeout.as_secs(), http.headers.get("X").map(Vec::len)), (1, Some(1)));
    }
}
