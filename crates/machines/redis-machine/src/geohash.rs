//! Points on the earth as sorted-set scores: 26 bits each of longitude and latitude, interleaved.

use std::ops::Range;

use libm::{asin, cos, sin, sqrt};

const AXIS_BITS: u32 = 26;
const LONGITUDE_MAX: f64 = 180.0;

/// The limit of the Web Mercator projection.
const LATITUDE_MAX: f64 = 85.051_128_78;

/// Redis' value, so that distances agree.
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;

/// In degrees.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

/// An area around a centre, in metres.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

/// Which of `2^bits` equal parts of `-max..max` holds `degrees`.
fn cell(degrees: f64, max: f64, bits: u32) -> i64 {
    ((degrees + max) / (2.0 * max) * f64::from(1 << bits)).floor() as i64
}

/// A shape at its place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Area {
    shape: Shape,
    centre: Point,
    /// How many degrees it reaches from the centre at most.
    north: f64,
    east: f64,
}

/// Every other bit, every other pair of bits, and so on.
const ALTERNATING: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0f0f_0f0f_0f0f_0f0f,
    0x00ff_00ff_00ff_00ff,
    0x0000_ffff_0000_ffff,
    0x0000_0000_ffff_ffff,
];

fn interleave(longitude: i64, latitude: i64) -> u64 {
    let spread = |value: i64| {
        let bits = value as u64 % (2 << AXIS_BITS);
        (0..5).rev().fold(bits, |bits, step| (bits | bits << (1 << step)) & ALTERNATING[step])
    };
    spread(longitude) << 1 | spread(latitude)
}

/// The number that the even bits make up.
fn gather(bits: u64) -> u32 {
    let gathered =
        (0..5).fold(bits & ALTERNATING[0], |bits, step| (bits | bits >> (1 << step)) & ALTERNATING[step + 1]);
    gathered as u32 % (1 << AXIS_BITS)
}

impl Point {
    pub(crate) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    fn to_bits(self, latitude_max: f64) -> u64 {
        let axis = |degrees, max| cell(degrees, max, AXIS_BITS).min((1 << AXIS_BITS) - 1);
        interleave(axis(self.longitude, LONGITUDE_MAX), axis(self.latitude, latitude_max))
    }

    pub(crate) fn to_score(self) -> f64 {
        self.to_bits(LATITUDE_MAX) as f64
    }

    /// The centre of a score's cell.
    pub(crate) fn from_score(score: f64) -> Point {
        let axis = |bits: u64, max: f64| {
            let index = gather(bits);
            let edge = |index: u32| -max + f64::from(index) / f64::from(1 << AXIS_BITS) * (2.0 * max);
            (edge(index) + edge(index + 1)) / 2.0
        };
        Point {
            longitude: axis(score as u64 >> 1, LONGITUDE_MAX),
            latitude: axis(score as u64, LATITUDE_MAX),
        }
    }

    /// The standard geohash. A score has bits for ten characters, and Redis appends a zero.
    pub(crate) fn to_geohash(self) -> Vec<u8> {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let bits = self.to_bits(90.0);
        (1..=10)
            .map(|position| ALPHABET[(bits >> (2 * AXIS_BITS - 5 * position)) as usize & 31])
            .chain(*b"0")
            .collect()
    }

    /// The haversine distance in metres.
    #[expect(clippy::disallowed_methods, reason = "the bound of `min` is not zero")]
    pub(crate) fn distance(self, other: Point) -> f64 {
        let (from, to) = (self.latitude.to_radians(), other.latitude.to_radians());
        let north = sin((to - from) / 2.0);
        let east = sin((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0);
        2.0 * EARTH_RADIUS_M * asin(sqrt(north * north + cos(from) * cos(to) * east * east).min(1.0))
    }
}

impl Shape {
    #[expect(clippy::disallowed_methods, reason = "no bound of `min` is zero")]
    pub(crate) fn around(self, centre: Point) -> Area {
        let (east_m, north_m) = match self {
            Shape::Circle { radius } => (radius, radius),
            Shape::Box { width, height } => (width / 2.0, height / 2.0),
        };
        let north = (north_m / EARTH_RADIUS_M).to_degrees();
        // Meridians are closest at the latitude nearest to a pole. The ratio is at least 1 if the shape goes round it.
        let shrinkage = cos((centre.latitude.abs() + north).min(LATITUDE_MAX).to_radians());
        let half_angle = (east_m / EARTH_RADIUS_M / 2.0).min(std::f64::consts::FRAC_PI_2);
        let east = 2.0 * asin((sin(half_angle) / shrinkage).min(1.0)).to_degrees();
        Area { shape: self, centre, north, east }
    }
}

impl Area {
    /// A point's distance from the centre in metres, if it lies in the area.
    #[expect(clippy::disallowed_methods, reason = "the result of `min` is only compared")]
    pub(crate) fn distance_inside(self, point: Point) -> Option<f64> {
        let Area { shape, centre, north, east } = self;
        // Most candidates are ruled out without trigonometry. The margin is far above any rounding error.
        let exceeds = |degrees: f64, reach: f64| degrees > reach * 1.001 + 1e-6;
        let apart = (point.longitude - centre.longitude).abs();
        if exceeds((point.latitude - centre.latitude).abs(), north) || exceeds(apart.min(360.0 - apart), east)
        {
            return None;
        }
        match shape {
            Shape::Circle { radius } => Some(centre.distance(point)).filter(|distance| *distance <= radius),
            Shape::Box { width, height } => {
                let corner = Point { longitude: centre.longitude, latitude: point.latitude };
                let is_inside =
                    centre.distance(corner) <= height / 2.0 && corner.distance(point) <= width / 2.0;
                is_inside.then(|| centre.distance(point))
            }
        }
    }

    /// Disjoint ranges of scores that hold every point of the area: the cell of the centre, then its neighbours.
    pub(crate) fn cover(self) -> Vec<Range<f64>> {
        let Area { centre, north, east, .. } = self;
        let is_large_enough = |bits: &u32| {
            east * f64::from(1 << bits) < 2.0 * LONGITUDE_MAX
                && north * f64::from(1 << bits) < 2.0 * LATITUDE_MAX
        };
        let bits = (1..AXIS_BITS).take_while(is_large_enough).last().unwrap_or(1);
        let (x, y) = (cell(centre.longitude, LONGITUDE_MAX, bits), cell(centre.latitude, LATITUDE_MAX, bits));
        let mut cells = Vec::new();
        for (dx, dy) in [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)] {
            let neighbour = interleave((x + dx).rem_euclid(1 << bits), (y + dy).rem_euclid(1 << bits));
            if !cells.contains(&neighbour) {
                cells.push(neighbour);
            }
        }
        let score = |cell: u64| (cell << (2 * (AXIS_BITS - bits))) as f64;
        cells.into_iter().map(|cell| score(cell)..score(cell + 1)).collect()
    }
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;

    #[test]
    fn bits_are_interleaved_one_by_one() {
        let mut rng = Rng::new(1);
        for _ in 0..1_000 {
            let [x, y] = [(); 2].map(|()| rng.below(1 << AXIS_BITS));
            let bits =
                (0..AXIS_BITS).fold(0, |bits, at| bits | ((x >> at & 1) << 1 | y >> at & 1) << (2 * at));
            assert_eq!(interleave(x as i64, y as i64), bits);
            let noisy = bits | rng.below(1 << 12) << (2 * AXIS_BITS);
            assert_eq!([gather(noisy >> 1), gather(noisy)], [x as u32, y as u32]);
        }
    }

    #[test]
    fn the_reach_of_an_area_rules_out_no_point_on_its_edge() {
        let mut rng = Rng::new(2);
        for _ in 0..20_000 {
            let (score, spread) = (rng.below(1 << 52), 1 << rng.below(53));
            let [centre, point] = [score, score ^ rng.below(spread)].map(|it| Point::from_score(it as f64));
            let corner = Point { longitude: centre.longitude, latitude: point.latitude };
            let (radius, width, height) =
                (centre.distance(point), 2.0 * corner.distance(point), 2.0 * centre.distance(corner));
            for shape in [Shape::Circle { radius }, Shape::Box { width, height }] {
                assert_eq!(shape.around(centre).distance_inside(point), Some(radius), "{centre:?} {point:?}");
            }
        }
    }
}
