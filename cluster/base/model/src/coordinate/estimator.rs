//! Estimates a member's own coordinate from measured round-trip times.
//!
//! ```text
//!   round-trip time ─► median of the last three with that member ─► spring between the two points ─► adjustment ─► gravity
//! ```

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use rand::{Rng, RngExt};

use super::{Coordinate, DIMENSIONS, MAX_ERROR, MIN_HEIGHT, Vector, difference, magnitude};

/// Maximum weight of one measurement, in the error (Vivaldi's `c_e`) and in the position (`c_c`).
const ERROR_STEP: f64 = 0.25;
const POINT_STEP: f64 = 0.25;
/// Number of measurements that the adjustment is averaged over.
const ADJUSTMENT_WINDOW: usize = 20;
/// Number of measurements with one member that the median is taken of, so that a single late packet has no effect.
const LATENCY_FILTER_SIZE: usize = 3;
/// Distance from the origin, in seconds, at which gravity pulls the point back by a second. The pull grows with the
/// square of the distance. It only keeps the space as a whole from drifting.
const GRAVITY: f64 = 150.0;
/// Shorter times and distances count as zero, in seconds.
const ZERO_THRESHOLD: f64 = 1.0e-6;
/// Longer measurements are ignored.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(10);

/// Estimator of a member's own coordinate, with samples of its peers by `P`. It grows with the pool, so the owner has
/// to remove peers that are gone ([`CoordinateEstimator::retain_peers`]).
#[derive(Clone, Debug)]
pub struct CoordinateEstimator<P> {
    own_coordinate: Coordinate,
    peers: BTreeMap<P, PeerSamples>,
    /// Measured round-trip times minus the estimates without adjustment, in seconds, the newest last.
    adjustment_samples: VecDeque<f64>,
}

/// Samples of another member.
#[derive(Clone, Debug)]
struct PeerSamples {
    coordinate: Coordinate,
    /// The last round-trip times in seconds, the newest last.
    round_trips: VecDeque<f64>,
}

impl<P> Default for CoordinateEstimator<P> {
    fn default() -> Self {
        Self { own_coordinate: Coordinate::default(), peers: BTreeMap::new(), adjustment_samples: VecDeque::new() }
    }
}

impl<P: Ord> CoordinateEstimator<P> {
    /// This member's own coordinate.
    pub fn own_coordinate(&self) -> &Coordinate {
        &self.own_coordinate
    }

    /// The last coordinate received from a peer.
    pub fn peer_coordinate(&self, peer: &P) -> Option<&Coordinate> {
        self.peers.get(peer).map(|peer| &peer.coordinate)
    }

    /// Removes peers for which `keep` returns false.
    pub fn retain_peers(&mut self, mut keep: impl FnMut(&P) -> bool) {
        self.peers.retain(|peer, _| keep(peer));
    }

    /// Mean of the median round-trip times to all peers, in seconds.
    pub fn mean_round_trip(&self) -> f64 {
        let count = u32::try_from(self.peers.len().max(1)).map_or(f64::MAX, f64::from);
        self.peers.values().map(|peer| median(&peer.round_trips)).sum::<f64>() / count
    }

    /// Adds a measurement: the round-trip time to `peer`, which reported `coordinate`. Invalid values are ignored.
    pub fn observe_round_trip(&mut self, peer: P, coordinate: Coordinate, time: Duration, rng: &mut impl Rng) {
        if !coordinate.is_valid() || time > MAX_ROUND_TRIP {
            return;
        }
        let peer = self.peers.entry(peer).or_insert_with(|| PeerSamples { coordinate, round_trips: VecDeque::new() });
        peer.coordinate = coordinate;
        push(&mut peer.round_trips, time.as_secs_f64(), LATENCY_FILTER_SIZE);
        let seconds = median(&peer.round_trips).max(ZERO_THRESHOLD);
        self.update_position(&coordinate, seconds, rng);
        self.update_adjustment(&coordinate, seconds);
        self.apply_gravity(rng);
        if !self.own_coordinate.is_valid() {
            self.own_coordinate = Coordinate::default();
            self.adjustment_samples.clear();
        }
    }

    /// Moves the point as if a spring with the measured length connected both. The more certain its own position, the
    /// less it moves.
    fn update_position(&mut self, other: &Coordinate, seconds: f64, rng: &mut impl Rng) {
        let estimate = self.own_coordinate.seconds_to(other);
        let relative_error = (estimate - seconds).abs() / seconds;
        let weight = self.own_coordinate.error / (self.own_coordinate.error + other.error.max(0.0)).max(ZERO_THRESHOLD);
        let step = ERROR_STEP * weight;
        self.own_coordinate.error = (relative_error * step + self.own_coordinate.error * (1.0 - step)).min(MAX_ERROR);
        self.apply_force(POINT_STEP * weight * (seconds - estimate), other, rng);
    }

    /// Updates the adjustment: the part of round-trip times that the space cannot express, since paths are not
    /// straight. Each side adds half of it to estimates.
    fn update_adjustment(&mut self, other: &Coordinate, seconds: f64) {
        push(&mut self.adjustment_samples, seconds - self.own_coordinate.raw_seconds_to(other), ADJUSTMENT_WINDOW);
        #[expect(clippy::cast_precision_loss, reason = "it is 20")]
        let window = ADJUSTMENT_WINDOW as f64;
        self.own_coordinate.adjustment = self.adjustment_samples.iter().sum::<f64>() / (2.0 * window);
    }

    fn apply_gravity(&mut self, rng: &mut impl Rng) {
        let origin = Coordinate::default();
        let pull = (self.own_coordinate.seconds_to(&origin) / GRAVITY).powi(2);
        self.apply_force(-pull, &origin, rng);
    }

    /// Moves the point away from `other` by `force` seconds, or towards it if that is negative.
    fn apply_force(&mut self, force: f64, other: &Coordinate, rng: &mut impl Rng) {
        let (direction, distance) = unit_vector(&self.own_coordinate.vec, &other.vec, rng);
        self.own_coordinate.vec.iter_mut().zip(direction).for_each(|(part, direction)| *part += direction * force);
        if distance > ZERO_THRESHOLD {
            let height = self.own_coordinate.height + (self.own_coordinate.height + other.height) * force / distance;
            self.own_coordinate.height = height.max(MIN_HEIGHT);
        }
    }
}

/// The unit vector from `from` to `to`, and their distance. Its direction is random if both are at the same place.
fn unit_vector(to: &Vector, from: &Vector, rng: &mut impl Rng) -> (Vector, f64) {
    let offset = difference(to, from);
    let distance = magnitude(&offset);
    if distance > ZERO_THRESHOLD {
        return (offset.map(|part| part / distance), distance);
    }
    let mut random = [0.0; DIMENSIONS];
    random.iter_mut().for_each(|part| *part = rng.random_range(-0.5..0.5));
    let length = magnitude(&random);
    if length > ZERO_THRESHOLD {
        return (random.map(|part| part / length), 0.0);
    }
    let mut axis = [0.0; DIMENSIONS];
    axis.iter_mut().take(1).for_each(|part| *part = 1.0);
    (axis, 0.0)
}

/// Appends a value, and removes the oldest beyond `max_length`.
fn push(values: &mut VecDeque<f64>, value: f64, max_length: usize) {
    values.push_back(value);
    while values.len() > max_length {
        values.pop_front();
    }
}

fn median(values: &VecDeque<f64>) -> f64 {
    let mut sorted: Vec<f64> = values.iter().copied().collect();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rand::{SeedableRng, rngs::StdRng};

    use super::*;

    fn milliseconds(time: f64) -> Duration {
        Duration::from_secs_f64(time / 1e3)
    }

    /// Hosts that measure each other in turn, with these round-trip times in milliseconds.
    fn pool(times: &[&[f64]], turns: usize) -> Vec<CoordinateEstimator<usize>> {
        let mut rng = StdRng::seed_from_u64(1);
        let mut hosts = vec![CoordinateEstimator::default(); times.len()];
        for turn in 0..turns {
            for from in 0..hosts.len() {
                let to = (from + 1 + turn % (hosts.len() - 1)) % hosts.len();
                let coordinate = *hosts[to].own_coordinate();
                hosts[from].observe_round_trip(to, coordinate, milliseconds(times[from][to]), &mut rng);
            }
        }
        hosts
    }

    #[test]
    fn estimates_converge_to_measurements() {
        let times: [&[f64]; 4] =
            [&[0.0, 1.0, 20.0, 21.0], &[1.0, 0.0, 20.0, 21.0], &[20.0, 20.0, 0.0, 2.0], &[21.0, 21.0, 2.0, 0.0]];
        let hosts = pool(&times, 1000);
        for (from, row) in times.iter().enumerate() {
            for (to, time) in row.iter().enumerate().filter(|(to, _)| *to != from) {
                let estimate = hosts[from].own_coordinate().seconds_to(hosts[to].own_coordinate()) * 1e3;
                assert!((estimate - time).abs() < 0.1 * time + 0.1, "{from} to {to}: {estimate} for {time}");
            }
        }
        assert!(hosts.iter().all(|host| host.own_coordinate().error < 0.3), "and they know that they are right");
    }

    #[test]
    fn one_late_packet_has_little_effect() {
        let mut hosts = pool(&[&[0.0, 5.0], &[5.0, 0.0]], 200);
        let (before, other) = (*hosts[0].own_coordinate(), *hosts[1].own_coordinate());
        hosts[0].observe_round_trip(1, other, Duration::from_secs(2), &mut StdRng::seed_from_u64(2));
        assert!(
            before.displacement_to(hosts[0].own_coordinate()) < 0.001,
            "{before:?} {:?}",
            hosts[0].own_coordinate()
        );
    }

    #[test]
    fn invalid_measurements_are_ignored() {
        let mut host: CoordinateEstimator<usize> = CoordinateEstimator::default();
        let mut rng = StdRng::seed_from_u64(3);
        let broken = Coordinate { height: f64::NAN, ..Coordinate::default() };
        host.observe_round_trip(1, broken, Duration::from_millis(1), &mut rng);
        host.observe_round_trip(1, Coordinate::default(), Duration::from_secs(11), &mut rng);
        assert_eq!((host.own_coordinate(), host.peer_coordinate(&1)), (&Coordinate::default(), None));
        // Extreme values of peers leave the own coordinate valid.
        let extreme = Coordinate { vec: [1e6; DIMENSIONS], error: -5.0, adjustment: -1e6, height: 1e6 };
        for _ in 0..1000 {
            host.observe_round_trip(1, extreme, Duration::ZERO, &mut rng);
            assert!(
                host.own_coordinate().is_valid() && host.own_coordinate().height >= MIN_HEIGHT,
                "{:?}",
                host.own_coordinate()
            );
        }
        host.retain_peers(|_| false);
        assert_eq!(host.peer_coordinate(&1), None);
    }

    #[test]
    fn the_usual_round_trip_is_the_mean_of_all_members() {
        assert!(CoordinateEstimator::<usize>::default().mean_round_trip().abs() < 1e-9);
        let hosts = pool(&[&[0.0, 50.0, 10.0], &[50.0, 0.0, 10.0], &[10.0, 10.0, 0.0]], 10);
        assert!((hosts[0].mean_round_trip() - 0.030).abs() < 1e-9);
    }
}
