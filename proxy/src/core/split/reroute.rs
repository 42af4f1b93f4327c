//! Routes a command that a parent has not executed among its children.

use crate::core::Gathering;
use crate::gather::Join;
use crate::route::{self, Route};
use crate::upstream::{Origin, Routed};
use core::ops::Range;
use ringfort_resp::{Command, ScanArgs, Scope};
use ringfort_ring::Slot;
use ringfort_session::slab::Slab;
use ringfort_session::{ClientCommand, OwnedCommand, Slots, Ticket};
use ringfort_wire::ClusterMap;
use ringfort_wire::request::CommandBody;

/// Divides calls, and starts the gatherings that join the replies of their parts.
pub(in crate::core) struct Rerouter<'a> {
    gatherings: &'a mut Slab<Gathering>,
    /// The client of each further part into which an accepted write was divided.
    pub(super) further_accepted: Vec<u64>,
    /// The atomic commands, which must now be distributed transactions.
    pub(super) atomic: Vec<(Origin, Vec<u8>)>,
}

impl<'a> Rerouter<'a> {
    pub(super) fn new(gatherings: &'a mut Slab<Gathering>) -> Self {
        Self { gatherings, further_accepted: Vec::new(), atomic: Vec::new() }
    }

    /// Returns the calls that take the place of one, each for one of `children`.
    pub(in crate::core) fn divide(
        &mut self,
        map: &ClusterMap,
        children: Range<u16>,
        origin: Origin,
        body: Vec<u8>,
    ) -> Vec<Routed> {
        match origin {
            // The coordinator has ended the step's attempt.
            Origin::Step(_) => Vec::new(),
            Origin::Whole { is_atomic: true, .. } => {
                self.atomic.push((origin, body));
                Vec::new()
            }
            Origin::Whole { slots: Slots::None, .. } => vec![(children.start, origin, body)],
            Origin::Whole { slots: Slots::One(slot), .. } => vec![(map.partitions.of(slot).0, origin, body)],
            _ => self.divide_by_arguments(map, children, origin, body),
        }
    }

    fn divide_by_arguments(
        &mut self,
        map: &ClusterMap,
        children: Range<u16>,
        origin: Origin,
        body: Vec<u8>,
    ) -> Vec<Routed> {
        let import_mark = CommandBody::decode(&body).map_or(0, |body| body.import_mark());
        let owned = OwnedCommand::decode(map.implied_tags(), body.clone(), Ticket::default())
            .expect("a lane holds only commands that this proxy has encoded");
        let command = &owned.command();
        // The client has its error, and only what could have been split in the first place is worth sending on.
        if origin == Origin::Abandoned
            && !matches!(command.slots, Slots::One(_))
            && command.spec.scope != Scope::Split
        {
            return Vec::new();
        }
        let (join, parts): (_, Vec<_>) = match route_of(command, map) {
            Route::One(child) => return vec![(child.0, origin, body)],
            Route::All => {
                let join = Join::everywhere(command.spec.command, random_of(command), true);
                (join, children.map(|child| (child, body.clone())).collect())
            }
            Route::Split(keys) => {
                let parts = route::parts(&keys).map(|keys| {
                    let mut part = route::encode_part(command, keys, Vec::new());
                    CommandBody::mark_import(&mut part, import_mark);
                    (keys[0].partition().0, part)
                });
                (route::join_of(command, &keys), parts.collect())
            }
        };
        if let Origin::Accepted { client } = origin {
            self.further_accepted.extend(core::iter::repeat_n(client, parts.len() - 1));
        }
        // If no client waits for the reply, all parts keep the origin of the whole.
        let gathering = Gathering::in_place_of(origin, command, join, parts.len(), self.gatherings);
        let gather = gathering.map(|gathering| self.gatherings.insert(gathering));
        let origin_of = |part| gather.map_or(origin, |gather| Origin::Part { gather, part });
        parts.into_iter().zip(0..).map(|((child, body), part)| (child, origin_of(part), body)).collect()
    }
}

/// Routes a part of a command, or a command with keys.
fn route_of(command: &ClientCommand<'_>, map: &ClusterMap) -> Route {
    match command.spec.scope {
        Scope::AllPartitions => Route::All,
        // The child's batch ends before the parent's last slot, which merely ends this call of SCAN early.
        Scope::Cursor => {
            let args: Vec<_> = command.args.rest().collect();
            let cursor = ScanArgs::parse(&args).ok().and_then(|scan| scan.cursor);
            Route::One(map.partitions.of(Slot(cursor.map_or(0, |cursor| cursor.slot()))))
        }
        _ => route::route(command, map.partitions),
    }
}

/// The random number that an encoded RANDOMKEY carries, with other low bits than those that pick the key; else 0.
fn random_of(command: &ClientCommand<'_>) -> u64 {
    let bytes = command.args.rest().next().filter(|_| command.spec.command == Command::RandomKey);
    bytes.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes)
}
