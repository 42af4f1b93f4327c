//! GEOSEARCH, GEOSEARCHSTORE and the GEORADIUS family.
//!
//! Members at equal distances stay in the order in which they were found. That order depends only on the set's content,
//! so replicas agree.

use ringfort_resp::{Command, ReplyWriter, Rules};

use super::{
    TEXT_STEPS,
    query::{Options, Order, Query},
    text::{write_distance, write_point},
};
use crate::{
    Store,
    commands::{Done, collection::write_element},
    error::CommandError,
    keyspace::Reader,
    record::Record,
    task::{Call, Inputs, Pace, Started},
    tree::Boundary,
    types::{Entry, SortedSet, SortedSetMut, element::Element, geo::Point},
};

/// Steps to check whether a member lies in the area.
const MEASURE: usize = 2;
/// Matches beyond twice the COUNT that are collected before the worst are dropped.
const SPARE_LEN: usize = 32;
/// Number of matches at which room is reserved for all possible ones, because growing later would copy megabytes in one
/// turn.
const RESERVED_LEN_MIN: usize = 1 << 14;

#[derive(Debug, Clone, Copy)]
struct Found<'a> {
    member: Element<'a>,
    score: f64,
    distance_m: f64,
}

/// `GEOSEARCH`, `GEORADIUS_RO`, `GEORADIUSBYMEMBER_RO`.
pub(crate) fn search(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    refuse_polygon(args, reader.store().rules)?;
    reader.walk(&[Query::source(command, args)?], args, reply, async move |inputs, call| {
        let (query, _) = Query::parse(command, call.args, inputs.first().sorted_set()?)?;
        query.write(inputs, call).await
    })
}

/// `GEOSEARCHSTORE`, `GEORADIUS`, `GEORADIUSBYMEMBER`. With a destination, replies with the size of the result, which
/// replaces the destination's value and expiry.
pub(crate) fn search_and_store(
    store: &mut Store,
    now_ms: u64,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    refuse_polygon(args, store.rules)?;
    let key = Query::source(command, args)?;
    let set = store.touch(store.place(key)?, key, now_ms).map(Record::sorted_set).transpose()?;
    match Query::parse(command, args, set.unwrap_or_default())? {
        (query, Some(target)) => store.compute_into(target, &[key], &[], reply, async move |inputs, call| {
            query.collect(inputs, call).await.inspect(|set| call.changed = set.as_sorted_set().len())
        }),
        (query, None) => store.compute(
            &[key],
            &[],
            reply,
            async move |inputs, call| query.write(inputs, call).await,
            |_, ()| {},
        ),
    }
}

/// Names Valkey's BYPOLYGON in the error of a search without another shape. Every other shape has a unit, which tells the
/// option from a key or a member.
fn refuse_polygon(args: &[&[u8]], rules: Rules) -> Done {
    let has = |word: &str| args.iter().any(|arg| ringfort_resp::commands::is_option(arg, word));
    if rules.names_newer_options() && has("bypolygon") && !["m", "km", "ft", "mi"].into_iter().any(has) {
        return Err(CommandError::newer_option(b"bypolygon"));
    }
    Ok(())
}

impl Query {
    async fn write(&self, inputs: Inputs<'_>, call: &mut Call<'_>) -> Done {
        let all = self.find(inputs.first().sorted_set()?, &mut call.pace).await;
        call.reply.array(all.len());
        call.pace.expect(all.len()).await;
        call.reserve(all.len());
        for found in &all {
            call.write(|reply| self.write_one(found, reply)).map_err(|_| CommandError::ItemsTooLong)?.await;
            call.pace.spend(self.options.details_len() * TEXT_STEPS).await;
        }
        Ok(())
    }

    fn write_one(&self, found: &Found<'_>, reply: &mut ReplyWriter<'_>) {
        if let details_len @ 1.. = self.options.details_len() {
            reply.array(1 + details_len);
        }
        write_element(found.member, reply);
        if self.options.has_distance {
            write_distance(found.distance_m / self.unit_m, reply);
        }
        if self.options.has_score {
            reply.integer(found.score as i64);
        }
        if self.options.has_point {
            write_point(Point::of_score(found.score), reply);
        }
    }

    async fn collect(&self, inputs: Inputs<'_>, call: &mut Call<'_>) -> Result<SortedSetMut, CommandError> {
        let all = self.find(inputs.first().sorted_set()?, &mut call.pace).await;
        let (mut entries, mut bytes) = (Vec::with_capacity(all.len()), 0);
        for Found { member, score, distance_m } in all {
            entries.push(Entry::new(
                member,
                if self.options.stores_distance { distance_m / self.unit_m } else { score },
            ));
            bytes += member.encoded_len();
            call.pace.spend_on(1, member).await;
        }
        call.reply.integer(entries.len() as i64);
        Ok(SortedSetMut::of(entries, bytes, inputs.thresholds(), &mut call.pace).await)
    }

    /// Returns the matching members in their final order.
    async fn find<'a>(&self, set: SortedSet<'a>, pace: &mut Pace) -> Vec<Found<'a>> {
        let Options { order, count, is_any, .. } = self.options;
        let count = count.unwrap_or(usize::MAX).min(set.len());
        let sign = if order == Some(Order::FarthestFirst) { -1.0 } else { 1.0 };
        let by_distance =
            |a: &Found<'_>, b: &Found<'_>| (sign * a.distance_m).total_cmp(&(sign * b.distance_m));
        let (mut all, mut worst) = (Vec::new(), f64::INFINITY);
        // Each geohash cell that covers the area is a range of scores. Cells extend beyond the area, so every member is
        // tested.
        'cells: for scores in self.area.scores() {
            pace.spend(2 * set.search_steps()).await;
            let entries = set.range(set.rank(Boundary::of_score(scores.start, false))..set.len(), false);
            for (member, score) in entries.take_while(|(_, score)| *score < scores.end) {
                pace.spend(MEASURE).await;
                match self.area.distance_m(Point::of_score(score)) {
                    Some(distance_m) if sign * distance_m < worst => {
                        all.push(Found { member, score, distance_m })
                    }
                    _ => continue,
                }
                if is_any && all.len() == count {
                    break 'cells;
                } else if all.len() == 2 * count + SPARE_LEN {
                    // Keep memory proportional to COUNT: retain the best matches, and from now on skip any that are no
                    // better.
                    pace.sort(&mut all, 0, by_distance).await;
                    all.truncate(count);
                    worst = all.last().map_or(worst, |last| sign * last.distance_m);
                } else if all.len() == RESERVED_LEN_MIN {
                    all.reserve(self.len_max(set));
                }
            }
        }
        if order.is_some() {
            pace.sort(&mut all, 0, by_distance).await;
        }
        all.truncate(count);
        all
    }
}
