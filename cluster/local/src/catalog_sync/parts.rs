//! Splits registrations that are too large for one log entry. Pure.
//!
//! The worst checks go first, together with the service, so that the catalog has the right health status from the first
//! part on.

use std::sync::Arc;

use usher_catalog::command::{MAX_BATCH_BYTES, MAX_COMMAND_BYTES, Registration};
use usher_model::{Check, HealthStatus, msgpack::encoded_length};

/// Bytes of a command beside its contents.
const COMMAND_OVERHEAD_BYTES: usize = 64;

/// Splits a registration into as many parts as it needs. A part may still be too large, if a single item is.
pub(super) fn split_registration(mut registration: Registration) -> Vec<Registration> {
    if encoded_length(&registration) + COMMAND_OVERHEAD_BYTES <= MAX_COMMAND_BYTES {
        return vec![registration];
    }
    let mut checks = std::mem::take(&mut registration.checks);
    checks.sort_by_key(|check| match check.status {
        HealthStatus::Critical => 0,
        HealthStatus::Warning | HealthStatus::Other(_) => 1,
        HealthStatus::Passing => 2,
    });
    let rest = Registration { skip_node_update: true, service: None, ..registration.clone() };
    let mut bytes = encoded_length(&registration) + COMMAND_OVERHEAD_BYTES;
    let mut parts = vec![registration];
    for check in checks {
        let check_bytes = encoded_length(&check);
        // A service without any of its checks would appear healthy, so the first check goes with it if
        // possible.
        let full = |part: &Registration| match part.checks.is_empty() {
            true => bytes + check_bytes > MAX_COMMAND_BYTES && (part.service.is_some() || !part.skip_node_update),
            false => bytes + check_bytes > MAX_BATCH_BYTES,
        };
        match parts.last_mut().filter(|part| !full(part)) {
            Some(part) => {
                part.checks.push(check);
                bytes += check_bytes;
            }
            None => {
                parts.push(Registration { checks: vec![check], ..rest.clone() });
                bytes = encoded_length(&rest) + COMMAND_OVERHEAD_BYTES + check_bytes;
            }
        }
    }
    parts
}

/// A check as sent to the catalog. The catalog fills in the tags of its service, which may be thousands.
pub(super) fn without_service_tags(check: &Check) -> Check {
    Check { service_tags: Arc::default(), ..check.clone() }
}

#[cfg(test)]
mod tests {
    use usher_catalog::command::Command;
    use usher_model::Service;

    use super::*;

    fn check(id: usize, status: HealthStatus, output: usize) -> Check {
        Check { id: id.to_string().into(), status, output: "x".repeat(output), ..Check::default() }
    }

    fn registration(service: Option<usize>, checks: Vec<Check>) -> Registration {
        let service = service.map(|bytes| Service { tags: vec!["x".repeat(bytes)], ..Service::default() });
        Registration { node: "n".into(), service, checks, ..Registration::default() }
    }

    #[test]
    fn a_registration_that_fits_is_not_split() {
        let whole =
            registration(Some(100), (0..7).map(|id| check(id, HealthStatus::Passing, MAX_BATCH_BYTES)).collect());
        assert_eq!(split_registration(whole.clone()), [whole]);
    }

    #[test]
    fn a_large_registration_is_split_with_the_worst_checks_first() {
        let mut checks: Vec<Check> = (0..40).map(|id| check(id, HealthStatus::Passing, 300_000)).collect();
        checks[33].status = HealthStatus::Critical;
        let parts = split_registration(registration(Some(100), checks));
        assert!(parts[0].service.is_some() && parts[0].checks[0].id == "33");
        assert!(!parts[0].skip_node_update && parts[1..].iter().all(|it| it.skip_node_update && it.service.is_none()));
        assert_eq!(parts.iter().map(|part| part.checks.len()).sum::<usize>(), 40);
        for part in parts {
            assert!(encoded_length(&part) <= MAX_BATCH_BYTES && Command::Register(part).check_size().is_ok());
        }
    }

    #[test]
    fn one_that_is_too_large_alone_does_not_hold_up_its_neighbours() {
        let large = [
            check(0, HealthStatus::Passing, 9 << 20),
            check(1, HealthStatus::Passing, 10),
            check(2, HealthStatus::Passing, 10),
        ];
        let parts = split_registration(registration(None, large.to_vec()));
        let fits: Vec<bool> = parts.iter().map(|it| Command::Register(it.clone()).check_size().is_ok()).collect();
        assert_eq!((fits, parts[2].checks.len()), (vec![true, false, true], 2));
        let service = registration(Some(MAX_COMMAND_BYTES - 1000), vec![check(0, HealthStatus::Passing, 2000)]);
        assert_eq!(super::split_registration(service).iter().map(|it| it.checks.len()).collect::<Vec<_>>(), [0, 1]);
    }
}
