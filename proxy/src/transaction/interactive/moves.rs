//! Commands that move one element between two holds. Only the element travels, however large the collections are.
//!
//! Each first reads both keys, which finds the errors in Redis's order, and then removes here and adds there.

use super::Stop;
use super::commands::is_nil;
use super::context::{Context, Effect, HoldId};
use ringfort_ordered::OrderedSet;
use ringfort_resp::commands::is_option;
use ringfort_resp::reply::bulk_content;
use ringfort_resp::{Command, timeout};
use ringfort_ring::PartitionId;
use ringfort_session::ClientCommand;
use ringfort_wire::ClusterMap;

const ZERO: &[u8] = b":0\r\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ListEnd {
    Left,
    Right,
}

/// The ends of the source and of the destination of LMOVE or its kin; `None` if an argument is invalid.
pub(super) fn ends_of(context: &Context, command: &ClientCommand<'_>) -> Option<[ListEnd; 2]> {
    let mut args: Vec<_> = command.args.rest().skip(2).collect();
    if command.spec.is_blocking {
        timeout::parse_seconds(args.pop()?, context.shared.clients.wall_us() / 1000).ok()?;
    }
    let end = |word| {
        if is_option(word, "left") {
            Some(ListEnd::Left)
        } else {
            is_option(word, "right").then_some(ListEnd::Right)
        }
    };
    match args[..] {
        [from, to] => Some([end(from)?, end(to)?]),
        _ => Some([ListEnd::Right, ListEnd::Left]),
    }
}

/// LMOVE and RPOPLPUSH, and their blocking forms, which do not block here.
pub(super) async fn move_element(
    context: &mut Context,
    command: &ClientCommand<'_>,
    [from, to]: [ListEnd; 2],
    [source_hold, destination_hold]: [HoldId; 2],
) -> Result<Vec<u8>, Stop> {
    let (database, source, destination) = (command.database(), command.args.get(1), command.args.get(2));
    let (index, pop): (&[u8], _) =
        if from == ListEnd::Left { (b"0", Command::LPop) } else { (b"-1", Command::RPop) };
    let reads = vec![
        (source_hold, context.encode(Command::LIndex, database, &[source, index])),
        (destination_hold, context.encode(Command::LLen, database, &[destination])),
    ];
    let replies = context.call_all(reads, Effect::Discard).await?;
    let [element, length] = <[_; 2]>::try_from(replies).map_err(|_| Stop::malformed())?;
    if is_nil(&element) || element.starts_with(b"-") {
        return Ok(element);
    }
    if length.starts_with(b"-") {
        return Ok(length);
    }
    let push = if to == ListEnd::Left { Command::LPush } else { Command::RPush };
    let text = bulk_content(&element).ok_or_else(Stop::malformed)?;
    let writes = vec![
        (destination_hold, context.encode(push, database, &[destination, text])),
        (source_hold, context.encode(pop, database, &[source])),
    ];
    context.move_all(writes).await?;
    Ok(element)
}

/// SMOVE.
pub(super) async fn move_member(
    context: &mut Context,
    command: &ClientCommand<'_>,
    [source_hold, destination_hold]: [HoldId; 2],
) -> Result<Vec<u8>, Stop> {
    let (database, [source, destination, member]) =
        (command.database(), [1, 2, 3].map(|i| command.args.get(i)));
    let reads = vec![
        (source_hold, context.encode(Command::SCard, database, &[source])),
        (destination_hold, context.encode(Command::SCard, database, &[destination])),
        (source_hold, context.encode(Command::SIsMember, database, &[source, member])),
    ];
    let replies = context.call_all(reads, Effect::Discard).await?;
    let [size, other_size, is_member] = <[_; 3]>::try_from(replies).map_err(|_| Stop::malformed())?;
    // A missing source answers 0 even if the destination has another type.
    if size == ZERO || size.starts_with(b"-") {
        return Ok(size);
    }
    if other_size.starts_with(b"-") {
        return Ok(other_size);
    }
    if is_member != ZERO {
        let writes = vec![
            (source_hold, context.encode(Command::SRem, database, &[source, member])),
            (destination_hold, context.encode(Command::SAdd, database, &[destination, member])),
        ];
        // SMOVE works while memory is full, and SADD does not.
        let was_admitted = core::mem::replace(&mut context.mode.is_admitted, true);
        context.move_all(writes).await?;
        context.mode.is_admitted = was_admitted;
    }
    Ok(is_member)
}

/// Whether two partitions have their replicas on the same nodes, so that a move between them makes no node grow.
pub(super) fn share_nodes(map: &ClusterMap, partitions: [PartitionId; 2]) -> bool {
    let [one, other] = partitions.map(|partition| {
        let group = map.groups.get(usize::from(partition.0))?;
        Some(
            group
                .replicas
                .iter()
                .chain(&group.leaving)
                .map(|replica| &replica.node)
                .collect::<OrderedSet<_>>(),
        )
    });
    one.is_some() && one == other
}
