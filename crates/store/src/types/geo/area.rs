//! The area of a geo search: which score ranges to scan, and which points lie inside.
//!
//! The ranges are the centre's cell and its neighbours, in a grid whose cells are about as large as the area. The grid
//! and the order of the cells match Redis, because they are visible in replies without ASC or DESC, and with COUNT ANY.

use core::{f64::consts::FRAC_PI_2, ops::Range};

use libm::{asin, cos, sin};

use super::{Axis, DEGREE, DEPTH_MAX, EARTH_RADIUS_M, LATITUDES, LONGITUDES, Point, interleave};

/// Half the width of a Mercator map.
const HALF_MAP_M: f64 = 20_037_726.37;
/// Latitudes beyond which cells are so narrow that the grid is one step coarser.
const POLAR_LATITUDES: [f64; 2] = [66.0, 80.0];
/// Column and row of the nine cells, counted from the west and the south, in the order in which they are searched.
const CELLS: [(usize, usize); 9] = [(1, 1), (1, 2), (1, 0), (2, 1), (0, 1), (2, 2), (0, 2), (2, 0), (0, 0)];
/// A margin in degrees that covers any rounding error in a distance.
const SLACK: f64 = 1e-5;

/// The shape of a search area.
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
    /// No point of the area differs from the centre by more than this in either coordinate. That rules out most points
    /// of a cell without trigonometry.
    reach: Point,
}

/// The extent of an area on one axis, in degrees.
struct Span {
    axis: Axis,
    centre: f64,
    reach: f64,
}

impl Shape {
    /// The distances from the centre to the eastern edge, the northern edge and the farthest point, in metres.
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

    /// The distance of a point from the centre, in metres; `None` if it lies outside the area.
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

    /// The score ranges to scan. They do not overlap.
    pub(crate) fn scores(&self) -> impl Iterator<Item = Range<f64>> + use<> {
        let ([east_m, north_m, far_m], Point { longitude, latitude }) = (self.shape.extent_m(), self.centre);
        let north = north_m / EARTH_RADIUS_M / DEGREE;
        let east = east_m / EARTH_RADIUS_M / cos((latitude.abs() + north) * DEGREE) / DEGREE;
        let spans = [
            Span { axis: LONGITUDES, centre: longitude, reach: east },
            Span { axis: LATITUDES, centre: latitude, reach: north },
        ];
        // Choose the grid's depth from the area's size, and go one level coarser if nine cells do not cover the area.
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
    /// The centre's strip with its lower and upper neighbours, wrapping around the axis.
    fn strips(&self, depth: u32) -> [u64; 3] {
        let (own, len) = (self.axis.strip(self.centre, depth), 1 << depth);
        [(own + len - 1) % len, own, (own + 1) % len]
    }

    /// Whether the span extends beyond the neighbouring strips.
    fn passes_neighbours(&self, depth: u32) -> bool {
        let [lower, _, upper] = self.strips(depth);
        self.centre - self.reach < self.axis.edge(lower, depth)
            || self.axis.edge(upper + 1, depth) < self.centre + self.reach
    }

    /// The three strips of [`Span::strips`], with `None` for a neighbour that the span does not reach.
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
