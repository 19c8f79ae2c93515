//! Refusals of settings that a system cannot follow. Each names the setting and the system.

use serde_json::json;
use usher_tests::agent::AgentBuilder;

use super::system_of;

#[test]
fn a_setting_is_valid_or_refused_with_the_name_of_the_system() {
    let agent = AgentBuilder::dev().start();
    let system = system_of(&agent);
    let (is_windows, is_linux) = (system == "windows", system == "linux" && !cfg!(feature = "portable"));
    for (settings, key, is_refused) in [
        (json!({"addresses": {"http": "unix:///run/usher.sock"}}), "addresses.http", is_windows),
        (json!({"unix_sockets": {"mode": "600"}}), "unix_sockets", is_windows),
        (json!({"forward": {"/run/db.sock": "db"}}), "forward \"/run/db.sock\"", is_windows),
        (json!({"forward": {"udp://0.0.0.0:5353": "dns"}}), "forward \"udp://0.0.0.0:5353\"", is_windows),
        (json!({"enable_syslog": true}), "enable_syslog", is_windows),
        (json!({"dns_config": {"udp_backend": "batched"}}), "dns_config.udp_backend", !is_linux),
    ] {
        std::fs::write(agent.directory().join("x.json"), settings.to_string()).unwrap();
        std::fs::write(agent.directory().join("base.json"), r#"{"data_dir": "data", "bind_addr": "127.0.0.1"}"#)
            .unwrap();
        let validated = agent.cli(&["validate", "base.json", "x.json"]);
        let text = validated.out() + &validated.err();
        assert_eq!(validated.code != 0, is_refused, "{settings}: {text}");
        assert!(!is_refused || text.contains(&format!("{key}: ")) && text.contains(" is not available on "), "{text}");
    }
}
