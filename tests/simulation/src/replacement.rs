//! A registration that replaces another one, and a crash at each point of it. The agent has to start with the checks of
//! either of them, never with those of both or with none.

use std::{cell::RefCell, rc::Rc, time::Duration};

use tempfile::TempDir;
use usher_cluster::agent::Agent;
use usher_model::{ServiceDefinition, check::CheckSpec};
use usher_platform::simulation::sync_observer;

use super::{closed_cluster::MANAGEMENT, operators::copy_directory};

/// Name of the service, and the ids of its check before and after the replacement.
const SERVICE: &str = "replaced";
const CHECKS: [&str; 2] = ["old", "new"];

thread_local! {
    static CRASH_IMAGES: RefCell<Option<Vec<TempDir>>> = const { RefCell::new(None) };
}

/// Registers the service and replaces it, and copies the data directory before each sync of the replacement.
pub(super) async fn run(agent: Agent) {
    let [old, new] = CHECKS.map(definition);
    agent.registrations().register_service(old, true).await.unwrap();
    let (directory, images) = (agent.options().data_dir.clone().unwrap(), Rc::new(RefCell::new(Vec::new())));
    let taken = images.clone();
    sync_observer::set(Some(Box::new(move || {
        let image = tempfile::tempdir().unwrap();
        copy_directory(&directory, image.path()).unwrap();
        taken.borrow_mut().push(image);
    })));
    agent.registrations().register_service(new, true).await.unwrap();
    sync_observer::set(None);
    CRASH_IMAGES.set(Some(images.take()));
}

/// Takes the data directories that crashes during [`run`] would have left, once it has ended.
pub(super) fn take_crash_images() -> Option<Vec<TempDir>> {
    CRASH_IMAGES.take()
}

/// `Ok` if the agent has the service with exactly one of its checks.
pub(super) fn check(agent: &Agent) -> Result<(), String> {
    let state = agent.local().state();
    let checks: Vec<&str> = CHECKS.into_iter().filter(|id| state.checks.contains_key(*id)).collect();
    (checks.len() == 1).ok_or_else(|| format!("the service has the checks {checks:?}"))
}

fn definition(check: &str) -> ServiceDefinition {
    let (id, name, ttl) = (check.to_owned(), check.to_owned(), Some(Duration::from_secs(3600)));
    let checks = vec![CheckSpec { id: id.into(), name, ttl, ..CheckSpec::default() }];
    ServiceDefinition { name: SERVICE.into(), token: MANAGEMENT.to_owned(), checks, ..ServiceDefinition::default() }
}
