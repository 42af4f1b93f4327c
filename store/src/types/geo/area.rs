//! What is searched: which scores may lie in it, and which points do.
//!
//! The scores are those of the centre's cell and its neighbours, in a grid about as coarse as the area is large. Grid and order
//! are those of Redis, because replies without ASC or DESC, and COUNT ANY, show them.

use core::{f64::consts::FRAC_PI_2, ops::Range};

use libm::{asin, cos, sin};

use super::{Axis, DEGREE, DEPTH_MAX, EARTH_RADIUS_M, LATITUDES, LONGITUDES, Point, interleave};

/// Half the width of a Mercator map.
const HALF_MAP_M: f64 = 20_037_726.37;
/// Latitudes beyond which cells are so narrow that the grid is one step coarser.
const POLAR_LATITUDES: [f64; 2] = [66.0, 80.0];
/// Columns and rows of the cells, from west and south, in the order of the search.
const CELLS: [(usize, usize); 9] = [(1, 1), (1, 2), (1, 0), (2, 1), (0, 1), (2, 2), (0, 2), (2, 0), (0, 0)];
/// Degrees that cover every rounding of a distance.
const SLACK: f64 = 1e-5;

/// What lies around the centre.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Shape {
    Circle { radius_m: f64 },
    Box { width_m: f64, height_m: f64 },
}

/// A shape around a point.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Area {
    centre: Point,
    cosine: f64,
    shape: Shape,
    /// None of its points is further from the centre in either coordinate. That rules most of a cell out without a sine.
    reach: Point,
}

/// The extent of an area on one axis, in degrees.
struct Span {
    axis: Axis,
    centre: f64,
    reach: f64,
}

impl Shape {
    /// How far it goes to the east, to the north, and at all.
    fn extent_m(self) -> [f64; 3] {
        match self {
            Self::Circle { radius_m } => [radius_m; 3],
            Self::Box { width_m, height_m } => {
                [width_m, height_m, (width_m * width_m + height_m * height_m).sqrt()].map(|whole| whole / 2.0)
            }
        }
    }
}

impl Area {
    pub(crate) fn new(centre: Point, shape: Shape) -> Self {
        let [east_m, north_m, _] = shape.extent_m();
        let latitude = north_m / EARTH_RADIUS_M / DEGREE + SLACK;
        let least_cosine = cos((centre.latitude.abs() + latitude).min(LATITUDES.0) * DEGREE);
        let half_chord = sin((east_m / EARTH_RADIUS_M / 2.0).min(FRAC_PI_2)) / least_cosine;
        let longitude = 2.0 * asin(half_chord.min(1.0)) / DEGREE + SLACK;
        Self { centre, cosine: centre.cosine(), shape, reach: Point { longitude, latitude } }
    }

    /// How far a point is from the centre; `None`: it lies outside.
    #[inline]
    pub(crate) fn distance_m(&self, point: Point) -> Option<f64> {
        let Self { centre, reach, .. } = *self;
        let across = (point.longitude - centre.longitude).abs();
        if reach.latitude < (point.latitude - centre.latitude).abs()
            || reach.longitude < across.min(360.0 - across)
        {
            return None;
        }
        let cosine = point.cosine();
        let distance_m = centre.haversine_m(point, self.cosine * cosine);
        let is_inside = match self.shape {
            Shape::Circle { radius_m } => distance_m <= radius_m,
            Shape::Box { width_m, height_m } => {
                let abreast = Point { longitude: centre.longitude, ..point };
                centre.meridian_m(point) <= height_m / 2.0
                    && point.haversine_m(abreast, cosine * cosine) <= width_m / 2.0
            }
        };
        is_inside.then_some(distance_m)
    }

    /// The scores to be looked at, none twice.
    pub(crate) fn scores(&self) -> impl Iterator<Item = Range<f64>> + use<> {
        let ([east_m, north_m, far_m], Point { longitude, latitude }) = (self.shape.extent_m(), self.centre);
        let north = north_m / EARTH_RADIUS_M / DEGREE;
        let east = east_m / EARTH_RADIUS_M / cos((latitude.abs() + north) * DEGREE) / DEGREE;
        let spans = [
            Span { axis: LONGITUDES, centre: longitude, reach: east },
            Span { axis: LATITUDES, centre: latitude, reach: north },
        ];
        let doublings = (0..32).take_while(|n| far_m * f64::from(1_u32 << n) < HALF_MAP_M).count();
        let polar = POLAR_LATITUDES.iter().filter(|polar| **polar < latitude.abs()).count();
        let mut depth = (doublings.saturating_sub(1 + polar) as u32).clamp(1, DEPTH_MAX);
        if 1 < depth && spans.iter().any(|span| span.passes_neighbours(depth)) {
            depth -= 1;
        }
        let [columns, rows] = spans.map(|span| span.needed_strips(depth));
        let score = move |cell: u64| (cell << (2 * (DEPTH_MAX - depth))) as f64;
        let cells =
            CELLS.into_iter().filter_map(move |(column, row)| Some(interleave(columns[column]?, rows[row]?)));
        cells.map(move |cell| score(cell)..score(cell + 1))
    }
}

impl Span {
    /// The strip of the centre between its neighbours, around the world.
    fn strips(&self, depth: u32) -> [u64; 3] {
        let (own, len) = (self.axis.strip(self.centre, depth), 1 << depth);
        [(own + len - 1) % len, own, (own + 1) % len]
    }

    fn passes_neighbours(&self, depth: u32) -> bool {
        let [lower, _, upper] = self.strips(depth);
        self.centre - self.reach < self.axis.edge(lower, depth)
            || self.axis.edge(upper + 1, depth) < self.centre + self.reach
    }

    /// Those of the three that it reaches.
    fn needed_strips(&self, depth: u32) -> [Option<u64>; 3] {
        let [lower, own, upper] = self.strips(depth);
        if lower == upper {
            return [None, Some(own), Some(upper)];
        }
        let begins_within = self.axis.edge(own, depth) < self.centre - self.reach;
        let ends_within = self.centre + self.reach < self.axis.edge(own + 1, depth);
        [(!begins_within).then_some(lower), Some(own), (!ends_within).then_some(upper)]
    }
}
