//! Chooses an instance for each connection. Pure: time is an argument, and random numbers come from a seed.
//!
//! | rule | |
//! |---|---|
//! | instances that refused a connection are left out for a moment, unless all have | [`LEFT_OUT_FIRST`] |
//! | after that one connection tries them, while they stay left out for the others | |
//! | instances with weight 0, such as draining ones, only get connections if there are no others | |
//! | then those with the lowest rank: priority, and distance if the name says so | |
//! | among these each weight of each group gets its share of the new connections, however many are open | [`GOLDEN_STEP`] |
//! | among equal weights of a group the one with the fewest connections, then at random | |
//!
//! Open connections are compared only among equal weights. Otherwise an idle instance would win against any weight, and
//! a canary would get a connection of every pool.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedMutRandom as _};

use crate::{Instance, InstanceSet, InstanceStatus, Traffic, standing::InstanceStanding};

/// How long an instance is left out after it refused a connection. Each refusal after that time doubles it, up to
/// [`LEFT_OUT_DOUBLINGS`] times.
const LEFT_OUT_FIRST: Duration = Duration::from_secs(1);
const LEFT_OUT_DOUBLINGS: u32 = 4;
/// 2^32 divided by the golden ratio. Any number of its consecutive multiples is spread evenly over the range of `u32`, so
/// that even a small pool of connections has nearly the exact shares.
const GOLDEN_STEP: u32 = 0x9e37_79b9;

/// The instances of a forward, with their connections.
pub(crate) struct Balancer {
    instances: Vec<BalancedInstance>,
    random: SmallRng,
    /// The point in the total weight that the last connection went to, as a fraction of 2^32.
    point: u32,
    closed_traffic: Traffic,
}

struct BalancedInstance {
    instance: Arc<Instance>,
    /// Whether it may get connections. Others are kept while they have some.
    is_listed: bool,
    standing: InstanceStanding,
    /// Connections open or being made.
    open: u32,
    /// Refusals since the last success.
    refusals: u32,
    left_out_until: Option<Instant>,
    /// While one connection tries it after a refusal: the time by which another refusal would be known.
    on_trial_until: Option<Instant>,
    connections: u64,
    errors: u64,
    closed_traffic: Traffic,
}

impl BalancedInstance {
    fn new(instance: Arc<Instance>) -> Self {
        Self {
            instance,
            is_listed: true,
            standing: InstanceStanding::default(),
            open: 0,
            refusals: 0,
            left_out_until: None,
            on_trial_until: None,
            connections: 0,
            errors: 0,
            closed_traffic: Traffic::default(),
        }
    }

    fn is_left_out(&self, now: Instant) -> bool {
        self.left_out_until.max(self.on_trial_until).is_some_and(|until| until > now)
    }

    /// Starts a trial if it has refused before. One that has ended without a refusal is passed: over UDP there may be no
    /// reply.
    fn start_trial(&mut self, now: Instant, trial_time: Duration) {
        if self.refusals == 0 || self.is_left_out(now) {
            return;
        }
        match self.on_trial_until.take() {
            Some(_) => self.refusals = 0,
            None => self.on_trial_until = Some(now + trial_time),
        }
    }

    /// The lower, the better.
    fn preference(&self, now: Instant) -> (bool, bool, u64) {
        (self.is_left_out(now), self.instance.weight == 0, self.instance.rank)
    }

    fn weight(&self) -> u64 {
        u64::from(self.instance.weight).max(1)
    }
}

impl Balancer {
    /// Without instances. `seed` decides between equal ones.
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        Self { instances: Vec::new(), point: random.random(), random, closed_traffic: Traffic::default() }
    }

    /// Replaces the instances. Those that stay keep their connections and refusals.
    pub(crate) fn set_instances(&mut self, set: &InstanceSet, now: Instant) {
        let mut known: HashMap<String, BalancedInstance> =
            self.instances.drain(..).map(|known| (known.instance.name.clone(), known)).collect();
        for instance in &set.instances {
            let balanced = match known.remove(&instance.name) {
                Some(known) if *known.instance == *instance => known,
                Some(known) => BalancedInstance { instance: Arc::new(instance.clone()), ..known },
                None => BalancedInstance::new(Arc::new(instance.clone())),
            };
            self.instances.push(BalancedInstance {
                is_listed: true,
                standing: InstanceStanding::listed(set),
                ..balanced
            });
        }
        for mut gone in known.into_values().filter(|gone| gone.open > 0) {
            gone.standing.update(&gone.instance.name, set, now);
            self.instances.push(BalancedInstance { is_listed: false, ..gone });
        }
    }

    /// Gives up all instances for those of another name. Nothing that it says about them closes their connections.
    pub(crate) fn clear(&mut self) {
        self.instances.retain(|it| it.open > 0);
        for gone in &mut self.instances {
            (gone.is_listed, gone.standing) = (false, InstanceStanding::default());
        }
    }

    /// Chooses an instance that is not excluded, and counts a connection to it until [`Self::release`]. Within
    /// `trial_time` the caller knows whether it refuses.
    pub(crate) fn choose(
        &mut self,
        now: Instant,
        trial_time: Duration,
        mut is_excluded: impl FnMut(&Instance) -> bool,
    ) -> Option<Arc<Instance>> {
        let mut candidates: Vec<_> =
            self.instances.iter_mut().filter(|it| it.is_listed && !is_excluded(&it.instance)).collect();
        let best = candidates.iter().map(|it| it.preference(now)).min()?;
        candidates.retain(|it| it.preference(now) == best);
        self.point = self.point.wrapping_add(GOLDEN_STEP);
        let drawn = candidates.get(position_at(self.point, candidates.iter().map(|it| it.weight()))?)?;
        let peers = (drawn.instance.group, drawn.weight());
        candidates.retain(|it| (it.instance.group, it.weight()) == peers);
        let fewest = candidates.iter().map(|it| it.open).min()?;
        candidates.retain(|it| it.open == fewest);
        let chosen = candidates.choose_mut(&mut self.random)?;
        chosen.open += 1;
        chosen.start_trial(now, trial_time);
        Some(chosen.instance.clone())
    }

    /// The instances that only have old connections.
    pub(crate) fn unlisted(&self) -> impl Iterator<Item = (&Instance, &InstanceStanding)> {
        self.instances.iter().filter(|it| !it.is_listed).map(|it| (&*it.instance, &it.standing))
    }

    /// Counts a connection that was made.
    pub(crate) fn record_connection(&mut self, instance: &Instance) {
        if let Some(balanced) = self.find(instance) {
            balanced.connections += 1;
        }
    }

    /// Records that the instance has responded, which ends its series of refusals.
    pub(crate) fn record_success(&mut self, instance: &Instance) {
        if let Some(balanced) = self.find(instance) {
            balanced.refusals = 0;
            (balanced.left_out_until, balanced.on_trial_until) = (None, None);
        }
    }

    /// Records that no connection to the instance could be made, and leaves it out for a moment.
    pub(crate) fn record_refusal(&mut self, instance: &Instance, now: Instant) {
        if let Some(balanced) = self.find(instance) {
            balanced.errors += 1;
            balanced.on_trial_until = None;
            // Connections that were in progress together fail together.
            if balanced.is_left_out(now) {
                return;
            }
            balanced.left_out_until = Some(now + LEFT_OUT_FIRST * (1 << balanced.refusals.min(LEFT_OUT_DOUBLINGS)));
            balanced.refusals += 1;
        }
    }

    /// Ends a connection, whether it was made or not.
    pub(crate) fn release(&mut self, instance: &Instance, traffic: Traffic) {
        self.closed_traffic += traffic;
        let Some(balanced) = self.find(instance) else { return };
        balanced.open = balanced.open.saturating_sub(1);
        balanced.closed_traffic += traffic;
        if !balanced.is_listed && balanced.open == 0 {
            self.instances.retain(|balanced| balanced.is_listed || balanced.open > 0);
        }
    }

    /// Traffic of all connections that are closed, also to instances that are gone.
    pub(crate) fn closed_traffic(&self) -> Traffic {
        self.closed_traffic
    }

    /// The status of each instance, without the traffic of open connections.
    pub(crate) fn status(&self, now: Instant) -> Vec<InstanceStatus> {
        let status = |balanced: &BalancedInstance| InstanceStatus {
            name: balanced.instance.name.clone(),
            weight: balanced.instance.weight,
            is_listed: balanced.is_listed,
            is_left_out: balanced.is_left_out(now),
            open: balanced.open,
            connections: balanced.connections,
            errors: balanced.errors,
            traffic: balanced.closed_traffic,
        };
        self.instances.iter().map(status).collect()
    }

    fn find(&mut self, instance: &Instance) -> Option<&mut BalancedInstance> {
        self.instances.iter_mut().find(|balanced| balanced.instance.name == instance.name)
    }
}

/// The position of the weight that covers `point`, if all are laid end to end over the range of `u32`.
fn position_at(point: u32, mut weights: impl Iterator<Item = u64> + Clone) -> Option<usize> {
    let offset = (u128::from(point) * u128::from(weights.clone().sum::<u64>())) >> u32::BITS;
    let mut end = 0;
    weights.position(|weight| {
        end += u128::from(weight);
        offset < end
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRIAL: Duration = Duration::from_secs(6);

    impl Balancer {
        fn list(&mut self, instances: Vec<Instance>) {
            self.set_instances(&InstanceSet { instances, ..InstanceSet::default() }, Instant::now());
        }
    }

    fn instance(name: &str, rank: u64, weight: u16) -> Instance {
        Instance { name: name.to_owned(), addresses: Vec::new(), rank, weight, group: 0 }
    }

    fn balancer(instances: &[(&str, u64, u16)]) -> Balancer {
        let mut balancer = Balancer::new(7);
        balancer.list(instances.iter().map(|(name, rank, weight)| instance(name, *rank, *weight)).collect());
        balancer
    }

    /// The instances of `count` connections that stay open, sorted.
    fn open(balancer: &mut Balancer, count: usize) -> String {
        let now = Instant::now();
        let mut names: Vec<String> =
            (0..count).filter_map(|_| Some(balancer.choose(now, TRIAL, |_| false)?.name.clone())).collect();
        names.sort();
        names.concat()
    }

    #[test]
    fn connections_follow_ranks_weights_and_numbers() {
        for (instances, count, expected) in [
            (&[("a", 1, 1), ("b", 1, 1), ("c", 1, 1)][..], 6, "aabbcc"),
            (&[("a", 2, 1), ("b", 1, 1)], 2, "bb"),
            (&[("a", 1, 0), ("b", 2, 1)], 2, "bb"),
            (&[("a", 1, 0), ("b", 1, 0)], 2, "ab"),
            (&[], 2, ""),
        ] {
            assert_eq!(open(&mut balancer(instances), count), expected, "{instances:?}");
        }
    }

    #[test]
    fn pools_of_any_size_are_spread_by_weight() {
        for size in [1, 2, 5, 20, 1000] {
            let mut balancer = balancer(&[("a", 1, 90), ("b", 1, 4), ("c", 1, 3), ("d", 1, 3)]);
            let mut to_first = 0;
            for _ in 0..1000 / size {
                let pool = open(&mut balancer, size);
                to_first += pool.matches('a').count();
                pool.chars().for_each(|name| balancer.release(&instance(&name.to_string(), 1, 1), Traffic::default()));
            }
            assert!((895..=905).contains(&to_first), "{to_first} with pools of {size}");
        }
    }

    #[test]
    fn instances_that_refuse_are_left_out_for_a_moment_but_never_all() {
        let mut balancer = balancer(&[("a", 1, 1), ("b", 2, 1)]);
        let now = Instant::now();
        let next = |balancer: &mut Balancer, now, tried: &[Arc<Instance>]| {
            let chosen = balancer.choose(now, TRIAL, |it| tried.iter().any(|tried| tried.name == it.name))?;
            balancer.release(&chosen, Traffic::default());
            Some(chosen)
        };
        let first = next(&mut balancer, now, &[]).unwrap();
        assert_eq!(first.name, "a");
        balancer.record_refusal(&first, now);
        let second = next(&mut balancer, now, std::slice::from_ref(&first)).unwrap();
        assert_eq!(second.name, "b");
        assert_eq!(next(&mut balancer, now, &[]).unwrap().name, "b");
        balancer.record_refusal(&second, now);
        assert_eq!(next(&mut balancer, now, &[]).unwrap().name, "a", "all have refused");
        assert_eq!(next(&mut balancer, now, &[first.clone(), second]), None);
        assert_eq!(next(&mut balancer, now + LEFT_OUT_FIRST, &[]).unwrap().name, "a");
        for _ in 0..40 {
            balancer.record_refusal(&first, now);
        }
        assert_eq!(next(&mut balancer, now + LEFT_OUT_FIRST, &[]).unwrap().name, "a", "they count as one");
        let longest = LEFT_OUT_FIRST * (1 << LEFT_OUT_DOUBLINGS);
        (1..=40).for_each(|round| balancer.record_refusal(&first, now + longest * round));
        let now = now + longest * 40;
        assert_eq!(next(&mut balancer, now + longest - Duration::from_millis(1), &[]).unwrap().name, "b");
        assert_eq!(next(&mut balancer, now + longest, &[]).unwrap().name, "a");
        balancer.record_refusal(&first, now);
        balancer.record_success(&first);
        assert_eq!(next(&mut balancer, now, &[]).unwrap().name, "a", "it accepts connections again");
    }

    #[test]
    fn one_connection_tries_an_instance_that_was_left_out() {
        let (mut balancer, first) = (balancer(&[("a", 1, 1), ("b", 2, 1)]), instance("a", 1, 1));
        let three = |balancer: &mut Balancer, now| {
            [(); 3].map(|()| balancer.choose(now, TRIAL, |_| false).unwrap().name.clone()).concat()
        };
        let mut now = Instant::now();
        for pause in [LEFT_OUT_FIRST, LEFT_OUT_FIRST * 2] {
            balancer.record_refusal(&first, now);
            assert_eq!(three(&mut balancer, now + pause / 2), "bbb");
            now += pause;
            assert_eq!(three(&mut balancer, now), "abb");
        }
        assert_eq!(three(&mut balancer, now + TRIAL), "aaa", "it has not refused");
    }

    #[test]
    fn connections_count_until_they_end_whatever_happens_to_the_instance() {
        let mut balancer = balancer(&[("a", 1, 1), ("b", 1, 1)]);
        let now = Instant::now();
        let chosen = balancer.choose(now, TRIAL, |_| false).unwrap();
        balancer.record_connection(&chosen);
        let other = if chosen.name == "a" { "b" } else { "a" };
        balancer.list(vec![instance(other, 1, 1)]);
        let listed = |balancer: &Balancer| -> Vec<_> {
            balancer.status(now).into_iter().map(|it| (it.name, it.is_listed, it.open, it.connections)).collect()
        };
        assert_eq!(listed(&balancer), [(other.to_owned(), true, 0, 0), (chosen.name.clone(), false, 1, 1)]);
        assert_eq!(open(&mut balancer, 2), other.repeat(2), "an instance that is gone gets no connection");
        balancer.list(vec![instance("a", 1, 1), instance("b", 1, 9)]);
        assert_eq!(balancer.status(now).iter().map(|it| it.open).sum::<u32>(), 3);
        balancer.list(Vec::new());
        balancer.release(&chosen, Traffic { to_instance: 5, to_client: 7 });
        assert_eq!(listed(&balancer), [(other.to_owned(), false, 2, 0)]);
    }
}
