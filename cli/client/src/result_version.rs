//! Versions of results, for blocking queries. Pure.

use std::time::Duration;

use super::request_target::RequestTarget;

/// Version of a known result. A blocking query waits for a change after it. The default stands for no known result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResultVersion {
    /// Index of the known result. 0 for none.
    pub index: u64,
    /// Content hash of the known result, if the agent uses hashes. Empty for none.
    pub hash: String,
}

impl ResultVersion {
    /// Version of a known result with only an index.
    pub fn at_index(index: u64) -> Self {
        Self { index, hash: String::new() }
    }

    /// Version for the query after this one, whose response has the version `received`. A lower index belongs to another
    /// history, such as a restored snapshot, so that the next query does not wait.
    pub fn next(&self, received: Self) -> Self {
        if received.index < self.index { Self::default() } else { received }
    }

    /// Makes a request wait for a change after this version, for at most `wait`.
    pub fn add_to(&self, request: RequestTarget, wait: Duration) -> RequestTarget {
        if *self == Self::default() {
            return request;
        }
        let index = if self.index > 0 { self.index.to_string() } else { String::new() };
        let request = request.with_nonempty("index", &index).with_nonempty("hash", &self.hash);
        request.with("wait", &format!("{}ms", wait.as_millis()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_waits_for_a_change_of_a_known_result() {
        let target = |known: &ResultVersion| {
            known.add_to(RequestTarget::new("/v1/x").with_flag("stale"), Duration::from_secs(5)).target()
        };
        assert_eq!(target(&ResultVersion::default()), "/v1/x?stale");
        assert_eq!(target(&ResultVersion::at_index(7)), "/v1/x?stale&index=7&wait=5000ms");
        let hashed = ResultVersion { hash: "ab".into(), ..ResultVersion::default() };
        assert_eq!(target(&hashed), "/v1/x?stale&hash=ab&wait=5000ms");
    }
}
