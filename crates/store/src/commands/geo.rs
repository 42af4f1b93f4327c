//! GEOADD, GEOPOS, GEOHASH and GEODIST. As in Redis, locations are members of a sorted set, with geohashes as scores.

mod query;
mod search;
mod text;

use ringfort_resp::{Command, ReplyWriter};

pub(crate) use query::Query;
pub(super) use search::{search, search_and_store};
pub(crate) use text::{GeoError, parse_point};

use super::{
    Done, is_option,
    zset::{self, Adding},
};
use crate::{
    Store,
    error::CommandError,
    keyspace::Reader,
    task::Started,
    types::{SortedSet, element::Element, geo::Point},
};
use text::{parse_unit, write_distance, write_point};

/// Steps of work to format a member's coordinates or distance in decimal.
const TEXT_STEPS: usize = 8;

/// `GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]`. Replies as ZADD does.
pub(super) fn geoadd(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, args @ ..] = args else { return Err(CommandError::Arity("geoadd")) };
    let is_flag = |arg: &&&[u8]| ["nx", "xx", "ch"].iter().any(|name| is_option(arg, name));
    let (flags, args) = args.split_at(args.iter().take_while(is_flag).count());
    let mut adding = Adding::default();
    adding.take(flags);
    let (places @ [_, ..], []) = args.as_chunks::<3>() else { return Err(CommandError::Syntax) };
    if adding.is_contradictory() {
        return Err(CommandError::Syntax);
    }
    let scores =
        places.iter().map(|[longitude, latitude, _]| parse_point(longitude, latitude).map(Point::score));
    zset::add(store, key, adding, places, scores.collect::<Result<_, _>>()?, reply)
}

/// `GEOPOS key [member ...]`, `GEOHASH key [member ...]`.
pub(super) fn locate(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let [key, members @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    reader.walk(&[key], members, reply, async move |inputs, call| {
        let set = inputs.first().sorted_set()?;
        call.reply.array(call.args.len());
        for member in call.args {
            let point = point_of(set, member);
            let write = |reply: &mut ReplyWriter<'_>| match (command, point) {
                (Command::GeoPos, Some(point)) => write_point(point, reply),
                (Command::GeoPos, None) => reply.null_array(),
                (_, Some(point)) => reply.bulk(&point.geohash()),
                (_, None) => reply.null(),
            };
            call.write(write).map_err(|_| CommandError::ItemsTooLong)?.await;
            call.pace.spend(set.search_steps() + point.map_or(0, |_| TEXT_STEPS)).await;
        }
        Ok(())
    })
}

/// `GEODIST key member member [M | KM | FT | MI]`.
pub(super) fn geodist(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let (key, from, to, unit_m) = match args {
        [key, from, to] => (key, from, to, 1.0),
        [key, from, to, unit] => (key, from, to, parse_unit(unit)?),
        _ => return Err(CommandError::Syntax),
    };
    let set = zset::find(reader, key)?;
    reader.store().count_work(2 * set.search_steps() + TEXT_STEPS);
    match point_of(set, from).zip(point_of(set, to)) {
        _ if !reader.expired.is_empty() => {}
        Some((from, to)) => write_distance(from.distance_m(to) / unit_m, reply),
        None => reply.null(),
    }
    Ok(())
}

fn point_of(set: SortedSet<'_>, member: &[u8]) -> Option<Point> {
    set.get(Element::new(member)).map(Point::of_score)
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;

    /// A stored distance is checked to its last digit: it is replicated state, so replaying a log must reproduce it.
    #[test]
    fn places_are_the_same_on_every_machine() {
        Session::new().script(
            "GEOADD g 13.361389 38.115556 P 15.087269 37.502669 C -> :2
             ZSCORE g P -> $16|3479099956230698
             GEOPOS g P none -> *2|*2|$20|13.36138933897018433|$20|38.11555639549629859|*-1
             GEOHASH g C -> *1|$11|sqdtr74hyu0
             GEODIST g P C km -> $8|166.2742
             GEOSEARCHSTORE to g FROMLONLAT 15 37 BYBOX 400 400 km STOREDIST -> :2
             ZMSCORE to C P -> *2|$16|56.4412578701582|$18|190.44242984775784",
        );
    }

    #[test]
    fn members_at_one_place_come_in_the_order_of_their_texts() {
        let mut session = Session::new();
        let places: String = (100..400).rev().map(|n| format!(" 1 1 {n}")).collect();
        session.run(&format!("GEOADD g{places}"));
        session.script(
            "GEORADIUS g 1 2 200 km COUNT 2 -> *2|$3|100|$3|101
             GEORADIUS g 1 2 inf km COUNT 2 DESC -> *2|$3|100|$3|101
             GEORADIUSBYMEMBER g 399 0 m COUNT 1 ANY WITHDIST -> *1|*2|$3|100|$6|0.0000",
        );
    }

    #[test]
    fn any_score_is_some_place() {
        Session::new().script(
            "ZADD z -1 a inf b -inf c -> :3
             GEOPOS z a -> *1|*2|$3|180|$19|85.0511287799999991
             GEOHASH z a b -> *2|$11|bp05b5048p0|$11|00bh0hbj200
             GEOSEARCH z FROMMEMBER c BYBOX inf 0 m -> *0",
        );
    }
}
