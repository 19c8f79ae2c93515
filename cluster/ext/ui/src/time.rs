//! Formats times in words, with the exact time as a tooltip.

use std::time::{Duration, SystemTime};

use maud::{Html, html};
use usher_model::api::{format_time, parse_time};
use usher_syntax::counted;

/// A duration in words. The coarse units keep a live page from changing all the time.
fn words(time: Duration) -> String {
    match time.as_secs() {
        0..60 => "<1 min".to_owned(),
        seconds @ 60..3_600 => format!("{} min", seconds / 60),
        seconds @ 3_600..86_400 => counted(seconds / 3_600, "hour"),
        seconds => counted(seconds / 86_400, "day"),
    }
}

/// A duration in words, with the seconds of its first minute.
pub(super) fn exact_words(time: Duration) -> String {
    if time.as_secs() < 60 { format!("{} s", time.as_secs()) } else { words(time) }
}

/// The time since a timestamp of the API. Invalid text is shown as it is.
pub(super) fn ago(timestamp: &str) -> Html {
    html! {
        @match parse_time(timestamp) {
            Some(time) => { (since(time, " ago")) }
            None => { (timestamp) }
        }
    }
}

/// The time since `time`, followed by the text `suffix`.
pub(super) fn since(time: SystemTime, suffix: &str) -> Html {
    let exact = format_time(time);
    let passed = SystemTime::now().duration_since(time).unwrap_or_default();
    html! { time datetime=(exact) title=(exact) { (words(passed)) (suffix) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_as_people_say_them() {
        for (seconds, expected) in
            [(59, "<1 min"), (60, "1 min"), (3_599, "59 min"), (7_200, "2 hours"), (90_000, "1 day")]
        {
            assert_eq!(words(Duration::from_secs(seconds)), expected);
        }
    }

    #[test]
    fn the_exact_time_is_at_hand() {
        let timestamp = ago("2026-01-02T03:04:05.678Z").into_string();
        assert!(
            timestamp.starts_with("<time datetime=\"2026-01-02T03:04:05.678Z\" title=\"2026-01-02T03:04:05.678Z\">"),
            "{timestamp}"
        );
        assert_eq!(ago("<never>").into_string(), "&lt;never&gt;");
    }
}
