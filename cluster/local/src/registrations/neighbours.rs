//! Tells the services that share a program from strangers that have taken its address and port. Pure.
//!
//! Those that had the endpoint when a check last passed share its program, also if they register again later. For a check
//! that has never passed, the removal of its service takes the place of that pass.
//!
//! A program may deregister a service some time before it stops. But the former holder of a port may also be deregistered only
//! after the next has registered. So one that has left counts if it had shared the endpoint for longer than it had been gone.

use std::collections::BTreeSet;

use imbl::Vector;
use tokio::time::Instant;
use usher_catalog::endpoint::Endpoint;
use usher_model::{Service, ServiceId, ServiceName};

/// Deregistrations that are remembered. They have to outlast only the seconds until the removal of a neighbour.
const MAX_DEPARTURES: usize = 256;

/// The time at which a service got its endpoint; `None` if that was before the start.
pub(super) type Arrival = Option<Instant>;

/// The last services that have left their endpoints.
#[derive(Clone, Debug, Default)]
pub(super) struct EndpointDepartures(Vector<EndpointDeparture>);

#[derive(Clone, Debug)]
struct EndpointDeparture {
    id: ServiceId,
    name: ServiceName,
    endpoint: Endpoint,
    arrival: Arrival,
    left_at: Instant,
}

/// The names of the services that share the program of a removed one.
#[derive(Clone, Debug, Default)]
pub(super) struct EndpointCompanions(BTreeSet<ServiceName>);

impl EndpointDepartures {
    pub(super) fn add(&mut self, service: &Service, endpoint: Endpoint, arrival: Arrival, left_at: Instant) {
        if self.0.len() == MAX_DEPARTURES {
            self.0.pop_front();
        }
        self.0.push_back(EndpointDeparture {
            id: service.id.clone(),
            name: service.name.clone(),
            endpoint,
            arrival,
            left_at,
        });
    }

    /// The companions of the service `id`, which has had its `endpoint` since this `arrival`. `None` if one of its
    /// `neighbours`, which have the endpoint at present, is a stranger.
    pub(super) fn companions(
        &self,
        id: &ServiceId,
        endpoint: &Endpoint,
        arrival: Arrival,
        passed_at: Instant,
        neighbours: &[(&Service, Arrival)],
    ) -> Option<EndpointCompanions> {
        let has_shared = |other: &&EndpointDeparture| {
            let time_gone = passed_at.saturating_duration_since(other.left_at);
            arrival.max(other.arrival).is_none_or(|since| other.left_at >= since + time_gone)
        };
        let departed = self.0.iter().filter(|other| other.endpoint == *endpoint && other.id != *id).filter(has_shared);
        let present = neighbours.iter().map(|(service, arrival)| (&service.name, *arrival));
        let all = departed.map(|other| (&other.name, other.arrival)).chain(present);
        let early = all.filter(|(_, arrival)| *arrival <= Some(passed_at));
        let companions = EndpointCompanions(early.map(|(name, _)| name.clone()).collect());
        neighbours.iter().all(|(service, _)| companions.include(service)).then_some(companions)
    }
}

impl EndpointCompanions {
    pub(super) fn include(&self, service: &Service) -> bool {
        self.0.contains(&service.name)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use usher_model::{AnyCase, HealthStatus, ServiceDefinition, check::CheckSpec};

    use super::{Instant, MAX_DEPARTURES};
    use crate::{
        OwnNode, RegistrationSource, RegistrationTable,
        registrations::{CheckResult, RegistrationOperation, ReturnTerms},
    };

    /// Whether `own` is registered or may return after a story at one port, a word each second. `+NAME` registers a service and `-NAME` deregisters
    /// it; a digit after its name gives it another ID. The other words concern `own`.
    fn survives(story: &str) -> bool {
        let mut table = RegistrationTable::new(&OwnNode::named("n"));
        let (mut port, mut passed_at) = (80, None);
        let register = |id: &str, port| {
            let checks = vec![CheckSpec { id: id.into(), ..CheckSpec::default() }];
            let name = id.trim_end_matches(char::is_numeric).into();
            let definition =
                Box::new(ServiceDefinition { id: id.into(), name, port, checks, ..ServiceDefinition::default() });
            RegistrationOperation::RegisterService {
                definition,
                source: RegistrationSource::Api,
                replace_existing_checks: false,
            }
        };
        let mut now = Instant::now();
        for word in story.split(' ') {
            now += Duration::from_secs(1);
            table.set_time(now);
            let spec = || table.specs().get(&AnyCase("own")).unwrap().clone();
            let operation = match word {
                "pass" => {
                    passed_at = Some(now);
                    continue;
                }
                "fail" => {
                    table.set_result(CheckResult::new(&spec(), HealthStatus::Critical, String::new()));
                    continue;
                }
                "move" => {
                    port += 1;
                    register("own", port)
                }
                "reap" => RegistrationOperation::Reap {
                    check: "own".into(),
                    spec: spec(),
                    terms: Some(ReturnTerms { passed_at }),
                },
                "return" => RegistrationOperation::Revive {
                    result: CheckResult::new(&spec(), HealthStatus::Passing, String::new()),
                },
                "final" => RegistrationOperation::EndProbation { cause: "own".into() },
                _ if word.starts_with('+') => register(&word[1..], port),
                _ => RegistrationOperation::DeregisterService { id: word[1..].into() },
            };
            table.apply(operation).unwrap();
        }
        let id = "own".into();
        table.service(&id).or(table.reaped_service(&id)).is_some()
    }

    #[test]
    fn services_of_one_program_do_not_displace_each_other() {
        for story in [
            "+own +web reap return",
            "+web +own pass reap -web +web return",
            "+web +own pass -web reap return +web",
            "+web1 +own pass -web1 +web2 reap return",
            "+web +own pass pass -web pass pass reap +web",
            "+own pass move +web reap",
            "+own pass reap return final +job",
        ] {
            assert!(survives(story), "{story}");
        }
    }

    #[test]
    fn a_stranger_ends_a_return() {
        for story in [
            "+own pass +job reap",
            "+own reap +job",
            "+own +web pass reap +job",
            "+own pass reap return +job",
            "+own pass reap +own2",
            "+job -job +own pass reap +job",
            "+job +own -job pass pass reap +job",
            "+job pass pass pass +own -job pass pass reap return fail reap +job",
            "+own pass +job -job reap +job",
        ] {
            assert!(!survives(story), "{story}");
        }
    }

    #[test]
    fn only_the_last_departures_are_remembered() {
        let story = |count| format!("+web +own pass -web {}reap +web", "+job -job ".repeat(count));
        assert_eq!([MAX_DEPARTURES - 1, MAX_DEPARTURES].map(|count| survives(&story(count))), [true, false]);
    }
}
