//! Tells the services that share a program from strangers that have taken its address and port. Pure.
//!
//! Those that had the endpoint when a check last passed share its program, also if they register again later. For a check
//! that has never passed, all do that had the endpoint before its service was removed.

use std::collections::BTreeSet;

use imbl::Vector;
use usher_catalog::endpoint::Endpoint;
use usher_model::{Service, ServiceId, ServiceName};

/// Deregistrations that are remembered. They have to outlast only the seconds until the removal of a neighbour.
const MAX_DEPARTURES: usize = 256;

/// The order in which services get and leave their endpoints.
#[derive(Clone, Debug, Default)]
pub(super) struct EndpointHistory {
    arrival_count: u64,
    departures: Vector<Departure>,
}

#[derive(Clone, Debug)]
struct Departure {
    id: ServiceId,
    name: ServiceName,
    endpoint: Endpoint,
    arrival: u64,
    /// The count of arrivals when it left.
    left_at: u64,
}

/// The names of the services that share the program of a removed one.
#[derive(Clone, Debug, Default)]
pub(super) struct Companions(BTreeSet<ServiceName>);

impl EndpointHistory {
    pub(super) fn arrival_count(&self) -> u64 {
        self.arrival_count
    }

    /// Returns the number of an arrival. Services from before the start have 0.
    pub(super) fn arrive(&mut self) -> u64 {
        self.arrival_count += 1;
        self.arrival_count
    }

    pub(super) fn depart(&mut self, service: &Service, endpoint: Endpoint, arrival: u64) {
        if self.departures.len() == MAX_DEPARTURES {
            self.departures.pop_front();
        }
        self.departures.push_back(Departure {
            id: service.id.clone(),
            name: service.name.clone(),
            endpoint,
            arrival,
            left_at: self.arrival_count,
        });
    }

    /// The companions of the service `id` that has got its `endpoint` by this `arrival`, and whose check has last passed at the count
    /// `passed_at`. `None` if one of its `neighbours`, which have the endpoint at present, is a stranger.
    pub(super) fn companions(
        &self,
        id: &ServiceId,
        endpoint: &Endpoint,
        arrival: u64,
        passed_at: Option<u64>,
        neighbours: &[(&Service, u64)],
    ) -> Option<Companions> {
        // A pass at a former endpoint says nothing about this one.
        let passed_at = passed_at.filter(|passed_at| *passed_at >= arrival).unwrap_or(self.arrival_count);
        let departed = self.departures.iter().filter(|it| it.endpoint == *endpoint && it.left_at >= arrival);
        let others = departed.filter(|it| it.id != *id).map(|it| (&it.name, it.arrival));
        let all = others.chain(neighbours.iter().map(|(service, arrival)| (&service.name, *arrival)));
        let early = all.filter(|(_, arrival)| *arrival <= passed_at);
        let companions = Companions(early.map(|(name, _)| name.clone()).collect());
        neighbours.iter().all(|(service, _)| companions.include(service)).then_some(companions)
    }
}

impl Companions {
    pub(super) fn include(&self, service: &Service) -> bool {
        self.0.contains(&service.name)
    }
}

#[cfg(test)]
mod tests {
    use usher_model::{AnyCase, HealthStatus, ServiceDefinition, check::CheckSpec};

    use super::MAX_DEPARTURES;
    use crate::{
        OwnNode, RegistrationSource, RegistrationTable,
        registrations::{CheckResult, RegistrationOperation, ReturnTerms},
    };

    /// Whether `own` is registered or may return after a story at one port. `+NAME` registers a service and `-NAME` deregisters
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
        for word in story.split(' ') {
            let spec = || table.specs().get(&AnyCase("own")).unwrap().clone();
            let operation = match word {
                "pass" => {
                    passed_at = Some(table.arrival_count());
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
