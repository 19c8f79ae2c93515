//! Network coordinates (Vivaldi), which estimate the round-trip time between hosts that never measured it.
//!
//! Every member of a pool has a coordinate, so that the distance between two coordinates is the round-trip time between
//! their hosts. It measures the time to some members, receives their coordinates, and moves its own a little towards
//! the matching position. Pure: measurements and randomness in, a coordinate out.
//!
//! Dimensions, constants and the distance are those of HashiCorp's serf, because Consul's clients read coordinates and
//! compute distances themselves. Sources: Dabek et al., "Vivaldi" (2004); Ledlie et al., "Network Coordinates in the
//! Wild" (2007).

mod estimator;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::estimator::CoordinateEstimator;

/// Number of dimensions of the space, without the height.
pub const DIMENSIONS: usize = 8;
/// Error of a coordinate without measurements, and the maximum.
const MAX_ERROR: f64 = 1.5;
/// Minimum height, in seconds: no host is reached in no time.
const MIN_HEIGHT: f64 = 10.0e-6;
/// Maximum absolute value of each component of a valid coordinate.
const MAX_COMPONENT: f64 = 1e6;

/// Position of a host in the space of round-trip times. Lengths are in seconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Coordinate {
    /// The position in the Euclidean part of the space.
    pub vec: [f64; DIMENSIONS],
    /// Relative error of estimates: from 0 for exact to 1.5 for unknown.
    pub error: f64,
    /// Added to every estimate: recent deviations that the space cannot express. May be negative.
    pub adjustment: f64,
    /// Latency of the host's own link, which is part of every round trip.
    pub height: f64,
}

impl Default for Coordinate {
    /// The coordinate of a host without measurements.
    fn default() -> Self {
        Self { vec: [0.0; DIMENSIONS], error: MAX_ERROR, adjustment: 0.0, height: MIN_HEIGHT }
    }
}

impl Coordinate {
    /// The estimated round-trip time between two hosts, in seconds.
    pub fn seconds_to(&self, other: &Self) -> f64 {
        let raw = self.raw_seconds_to(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        if adjusted > 0.0 { adjusted } else { raw }
    }

    /// The estimated round-trip time between two hosts.
    pub fn distance_to(&self, other: &Self) -> Duration {
        Duration::try_from_secs_f64(self.seconds_to(other)).unwrap_or_default()
    }

    /// Whether every component is finite and within bounds. Peers may send anything.
    pub fn is_valid(&self) -> bool {
        let Self { vec, error, adjustment, height } = self;
        vec.iter().chain([error, adjustment, height]).all(|part| part.is_finite() && part.abs() <= MAX_COMPONENT)
    }

    /// Maximum change of estimates, in seconds, if a host moves from this coordinate to `other`.
    pub fn displacement_to(&self, other: &Self) -> f64 {
        magnitude(&difference(&self.vec, &other.vec))
            + (self.height - other.height).abs()
            + (self.adjustment - other.adjustment).abs()
    }

    /// The estimate without adjustments, in seconds.
    fn raw_seconds_to(&self, other: &Self) -> f64 {
        magnitude(&difference(&self.vec, &other.vec)) + self.height + other.height
    }
}

/// Compares the bits, so that every value equals itself.
impl PartialEq for Coordinate {
    fn eq(&self, other: &Self) -> bool {
        let bits = |it: &Self| (it.vec.map(f64::to_bits), [it.error, it.adjustment, it.height].map(f64::to_bits));
        bits(self) == bits(other)
    }
}

impl Eq for Coordinate {}

type Vector = [f64; DIMENSIONS];

fn difference(from: &Vector, to: &Vector) -> Vector {
    let mut difference = *from;
    difference.iter_mut().zip(to).for_each(|(part, to)| *part -= to);
    difference
}

fn magnitude(vector: &Vector) -> f64 {
    vector.iter().map(|part| part * part).sum::<f64>().sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(x: f64, height: f64, adjustment: f64) -> Coordinate {
        let mut vec = [0.0; DIMENSIONS];
        vec[0] = x;
        Coordinate { vec, height, adjustment, ..Coordinate::default() }
    }

    #[test]
    fn distances_equal_those_of_consuls_clients() {
        // Consul's `rtt` of a host with itself: 0.020 ms.
        assert_eq!(Coordinate::default().distance_to(&Coordinate::default()), Duration::from_micros(20));
        for (a, b, milliseconds) in [
            (at(0.001, 1e-5, 0.0), at(0.02, 1e-5, 0.0), 19.02),
            (at(0.1, 0.0, 0.005), at(0.0, 0.0, -0.002), 103.0),
            // Adjustments that would make the estimate negative are ignored.
            (at(0.001, 0.0, -0.1), at(0.0, 0.0, 0.0), 1.0),
        ] {
            assert!((a.seconds_to(&b) * 1e3 - milliseconds).abs() < 1e-9, "{a:?} {b:?}");
            assert!((b.seconds_to(&a) - a.seconds_to(&b)).abs() < 1e-12, "the same both ways");
        }
        // Any registered coordinate gives a valid duration.
        assert_eq!(at(0.0, -1.0, 0.0).distance_to(&at(0.0, 0.0, 0.0)), Duration::ZERO);
    }

    #[test]
    fn invalid_coordinates_are_detected() {
        assert!(Coordinate::default().is_valid());
        for broken in [f64::NAN, f64::INFINITY, 1e300] {
            assert!(!at(broken, 0.0, 0.0).is_valid());
            assert!(!at(0.0, broken, 0.0).is_valid());
        }
        let broken = at(f64::NAN, 0.0, 0.0);
        assert_eq!(broken, broken);
    }
}
