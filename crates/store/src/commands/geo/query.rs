//! The arguments of GEOSEARCH, GEOSEARCHSTORE and the GEORADIUS family.

use ringfort_resp::Command;

use super::{
    GeoError, point_of,
    text::{parse_box, parse_circle, parse_point},
};
use crate::{
    commands::{is_option, list::parse},
    error::CommandError,
    tree::Boundary,
    types::{
        SortedSet,
        geo::{Area, Point, Shape},
    },
};

/// The parsed arguments of a geo search.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Query {
    pub(super) area: Area,
    /// Length in metres of the unit in which distances are returned.
    pub(super) unit_m: f64,
    pub(super) options: Options,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Options {
    pub(super) order: Option<Order>,
    pub(super) count: Option<usize>,
    /// ANY: stop at the first COUNT matches, instead of finding the nearest ones.
    pub(super) is_any: bool,
    pub(super) has_distance: bool,
    pub(super) has_score: bool,
    pub(super) has_point: bool,
    pub(super) stores_distance: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    NearestFirst,
    FarthestFirst,
}

/// The arguments parsed so far.
#[derive(Default)]
struct PartialQuery<'a> {
    member: Option<Point>,
    point: Option<Point>,
    circle: Option<(Shape, f64)>,
    rectangle: Option<(Shape, f64)>,
    target: Option<&'a [u8]>,
    options: Options,
}

type Args<'a, 'b> = &'b [&'a [u8]];

impl Query {
    /// Returns the key to search.
    pub(crate) fn source<'a>(command: Command, args: &[&'a [u8]]) -> Result<&'a [u8], CommandError> {
        let key = args.get(usize::from(command == Command::GeoSearchStore));
        key.copied().ok_or_else(|| CommandError::Arity(command.spec().name))
    }

    /// Parses all arguments, given the sorted set at the source key. Also returns the destination key, if there is one.
    pub(crate) fn parse<'a>(
        command: Command,
        args: &[&'a [u8]],
        set: SortedSet<'_>,
    ) -> Result<(Self, Option<&'a [u8]>), CommandError> {
        let mut partial = PartialQuery::default();
        let mut args = partial.take_head(command, args, set)?;
        while let [option, rest @ ..] = args {
            args = partial.take_option(command, option, rest, set)?;
        }
        Ok((partial.finish(command)?, partial.target))
    }

    /// Returns an upper bound on the number of results, in O(log n).
    pub(crate) fn len_max(&self, set: SortedSet<'_>) -> usize {
        let rank = |score| set.rank(Boundary::of_score(score, false));
        let len: usize = self.area.scores().map(|scores| rank(scores.end) - rank(scores.start)).sum();
        len.min(self.options.count.unwrap_or(len))
    }
}

impl Options {
    /// Returns how many of WITHDIST, WITHHASH and WITHCOORD are set.
    pub(super) fn details_len(&self) -> usize {
        usize::from(self.has_distance) + usize::from(self.has_score) + usize::from(self.has_point)
    }
}

impl<'a> PartialQuery<'a> {
    /// Parses the positional arguments, and returns the options that follow them.
    fn take_head<'b>(
        &mut self,
        command: Command,
        args: Args<'a, 'b>,
        set: SortedSet<'_>,
    ) -> Result<Args<'a, 'b>, CommandError> {
        match (command, args) {
            (Command::GeoSearch, [_, rest @ ..]) => Ok(rest),
            (Command::GeoSearchStore, [target, _, rest @ ..]) => {
                self.target = Some(target);
                Ok(rest)
            }
            (
                Command::GeoRadius | Command::GeoRadiusRo,
                [_, longitude, latitude, radius, unit, rest @ ..],
            ) => {
                self.point = Some(parse_point(longitude, latitude)?);
                self.circle = Some(parse_circle(radius, unit)?);
                Ok(rest)
            }
            (
                Command::GeoRadiusByMember | Command::GeoRadiusByMemberRo,
                [_, member, radius, unit, rest @ ..],
            ) => {
                self.member = Some(centre_of(set, member)?);
                // If the key is missing, Redis does not validate the radius or its unit.
                self.circle =
                    Some(if set.len() == 0 { parse_circle(b"0", b"m") } else { parse_circle(radius, unit) }?);
                Ok(rest)
            }
            _ => Err(CommandError::Arity(command.spec().name)),
        }
    }

    /// Parses one option with its values, and returns the remaining arguments.
    fn take_option<'b>(
        &mut self,
        command: Command,
        option: &[u8],
        mut args: Args<'a, 'b>,
        set: SortedSet<'_>,
    ) -> Result<Args<'a, 'b>, CommandError> {
        let is_search = matches!(command, Command::GeoSearch | Command::GeoSearchStore);
        let takes_target = matches!(command, Command::GeoRadius | Command::GeoRadiusByMember);
        let (is, options) = (|name| is_option(option, name), &mut self.options);
        match args {
            [longitude, latitude, rest @ ..] if is_search && self.member.is_none() && is("fromlonlat") => {
                (self.point, args) = (Some(parse_point(longitude, latitude)?), rest);
            }
            [member, rest @ ..] if is_search && self.point.is_none() && is("frommember") => {
                (self.member, args) = (Some(centre_of(set, member)?), rest);
            }
            [radius, unit, rest @ ..] if is_search && self.rectangle.is_none() && is("byradius") => {
                (self.circle, args) = (Some(parse_circle(radius, unit)?), rest);
            }
            [width, height, unit, rest @ ..] if is_search && self.circle.is_none() && is("bybox") => {
                (self.rectangle, args) = (Some(parse_box(width, height, unit)?), rest);
            }
            [count, rest @ ..] if is("count") => {
                let count = usize::try_from(parse(count)?).ok().filter(|count| *count != 0);
                (options.count, args) = (Some(count.ok_or(GeoError::Count)?), rest);
            }
            [target, rest @ ..] if takes_target && (is("store") || is("storedist")) => {
                (self.target, options.stores_distance, args) = (Some(*target), is("storedist"), rest);
            }
            _ if command == Command::GeoSearchStore && is("storedist") => options.stores_distance = true,
            _ if is("asc") => options.order = Some(Order::NearestFirst),
            _ if is("desc") => options.order = Some(Order::FarthestFirst),
            _ if is("any") => options.is_any = true,
            _ if is("withdist") => options.has_distance = true,
            _ if is("withhash") => options.has_score = true,
            _ if is("withcoord") => options.has_point = true,
            _ => return Err(CommandError::Syntax),
        }
        Ok(args)
    }

    fn finish(&self, command: Command) -> Result<Query, GeoError> {
        let (name, mut options) = (command.spec().name, self.options);
        if self.target.is_some() && options.details_len() != 0 {
            let is_search = command == Command::GeoSearchStore;
            return Err(GeoError::StoredDetails(if is_search {
                "GEOSEARCHSTORE"
            } else {
                "STORE option in GEORADIUS"
            }));
        }
        let centre = self.member.or(self.point).ok_or(GeoError::NoCentre(name))?;
        let (shape, unit_m) = self.circle.or(self.rectangle).ok_or(GeoError::NoShape(name))?;
        // As in Redis, COUNT without ANY implies ASC unless an order is given.
        match (options.count, options.is_any) {
            (None, true) => return Err(GeoError::AnyWithoutCount),
            (Some(_), false) => options.order = options.order.or(Some(Order::NearestFirst)),
            _ => {}
        }
        Ok(Query { area: Area::new(centre, shape), unit_m, options })
    }
}

/// Returns a member's location, as the centre of a search. If the key is missing, any point will do, since nothing can
/// match.
fn centre_of(set: SortedSet<'_>, member: &[u8]) -> Result<Point, GeoError> {
    if set.len() == 0 { Ok(Point::default()) } else { point_of(set, member).ok_or(GeoError::NoMember) }
}
