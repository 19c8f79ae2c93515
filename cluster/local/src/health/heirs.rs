//! Which check gets which result from before the start of this process. Pure.
//!
//! None gets that of another instance, and a failed instance stays out until it passes the checks that were edited meanwhile.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use usher_model::{CheckId, HealthStatus, check::CheckSpec, is_maintenance};

use super::result_file::{ResultOrigin, SavedResult};
use crate::{
    CheckSpecs,
    check_ids::{defined_id, is_lease},
    registrations::NO_RESULT_YET,
};

pub(super) fn assign(
    results: &HashMap<CheckId, SavedResult>,
    specs: &CheckSpecs,
) -> Vec<(Arc<CheckSpec>, SavedResult)> {
    let owned = results.iter().filter_map(|(id, result)| Some((id, &result.origin.as_ref()?.service, result)));
    let by_definition: HashMap<_, _> =
        owned.clone().map(|(id, owner, _)| ((owner, defined_id(id, owner)), id)).collect();
    let former = |spec: &CheckSpec| {
        let is_own =
            |(_, result): &(_, &SavedResult)| result.origin.as_ref().is_none_or(|it| it.service == spec.service_id);
        let renamed = || by_definition.get(&(&spec.service_id, defined_id(&spec.id, &spec.service_id))).copied();
        results.get_key_value(&spec.id).filter(is_own).or_else(|| results.get_key_value(renamed()?))
    };
    let unedited = |spec: &CheckSpec| {
        former(spec).filter(|(_, result)| result.origin.as_ref().is_none_or(|it| *it == ResultOrigin::of(spec)))
    };
    let kept: HashSet<&CheckId> = specs.values().filter_map(|spec| Some(unedited(spec)?.0)).collect();
    let failed: HashSet<_> = owned
        .filter(|(id, owner, result)| {
            result.status == HealthStatus::Critical && !kept.contains(id) && !is_lease(id, owner) && !is_maintenance(id)
        })
        .map(|(_, owner, _)| owner)
        .collect();
    let result_of = |spec: &CheckSpec| {
        if unedited(spec).is_none() && failed.contains(&spec.service_id) && !is_lease(&spec.id, &spec.service_id) {
            let output = NO_RESULT_YET.to_owned();
            return Some(SavedResult { status: HealthStatus::Critical, output, ..SavedResult::default() });
        }
        former(spec).map(|(_, result)| result.clone())
    };
    specs.values().filter_map(|spec| Some((spec.clone(), result_of(spec)?))).collect()
}
