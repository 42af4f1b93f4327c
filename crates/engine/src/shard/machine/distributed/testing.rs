//! Builds the commands and steps that tests of distributed transactions send.

use ringfort_resp::{Command, Protocol, commands};
use ringfort_ring::PartitionId;
use ringfort_testing::slot_of;
use ringfort_wire::distributed::{AttemptId, Decision, HoldName, Step, StepAnswer, WriteSource, Writes};
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{Commands, put_command};

/// The home of all attempts.
pub(in crate::shard) const HOME: PartitionId = PartitionId(7);

/// Encodes a command whose words are separated by spaces. A `~` stands for a space within a word.
pub(crate) fn command(text: &str) -> Vec<u8> {
    let words: Vec<String> = text.split(' ').map(|word| word.replace('~', " ")).collect();
    encode(commands::lookup(words[0].as_bytes()).unwrap().command, &words[1..])
}

pub(in crate::shard) fn encode(command: Command, args: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut body = Vec::new();
    CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
    body
}

/// Encodes the commands of an EXEC.
pub(in crate::shard) fn queued(texts: &[impl AsRef<str>]) -> Vec<u8> {
    let mut commands = Vec::new();
    texts.iter().for_each(|text| put_command(&mut commands, |out| out.extend(command(text.as_ref()))));
    commands
}

pub(crate) fn exec(watched_keys: &[u8], texts: &[impl AsRef<str>]) -> Vec<u8> {
    encode(Command::Exec, &[watched_keys, &queued(texts)])
}

pub(in crate::shard) fn attempt(number: u64) -> AttemptId {
    AttemptId::new(1, number)
}

/// The first hold of an attempt on the slots of `keys`, which are separated by spaces. It may wait, and passes any fence.
pub(in crate::shard) fn hold(id: u64, keys: &str) -> Vec<u8> {
    hold_with(id, keys, HoldOptions::default())
}

#[derive(Default)]
pub(in crate::shard) struct HoldOptions {
    pub(in crate::shard) number: u8,
    pub(in crate::shard) is_at_once: bool,
    pub(in crate::shard) known_fence: Option<u64>,
}

pub(in crate::shard) fn hold_with(id: u64, keys: &str, options: HoldOptions) -> Vec<u8> {
    let mut slots: Vec<_> = keys.split(' ').map(|key| slot_of(key.as_bytes())).collect();
    slots.sort_unstable();
    let HoldOptions { number, is_at_once, known_fence } = options;
    let (id, known_fence) = (attempt(id), known_fence.unwrap_or(u64::MAX));
    Step::Hold { id, number, home: HOME, may_wait: !is_at_once, known_fence, growth: 0, slots }.encode()
}

/// Like [`hold`], for only the `keys` themselves.
pub(in crate::shard) fn hold_keys(id: u64, keys: &str) -> Vec<u8> {
    let mut names = keys.split(' ').map(key_name).collect();
    HoldName::normalize(&mut names);
    hold_names(id, &names, true)
}

pub(in crate::shard) fn key_name(key: &str) -> HoldName {
    HoldName::of_key(slot_of(key.as_bytes()), key.as_bytes())
}

pub(in crate::shard) fn hold_names(id: u64, names: &[HoldName], may_wait: bool) -> Vec<u8> {
    let names = &names.iter().map(|name| name.to_bytes()).collect::<Vec<_>>();
    Step::HoldKeys {
        id: attempt(id),
        number: 0,
        home: HOME,
        may_wait,
        known_fence: u64::MAX,
        growth: 0,
        names,
    }
    .encode()
}

/// The `Commit` of an attempt whose hold was granted at `index`.
pub(in crate::shard) fn commit(id: u64, index: u64, writes: &[u8], decision: &[u8]) -> Vec<u8> {
    Step::Commit { id: attempt(id), index, writes: Writes::new(writes), decision: Decision::new(decision) }
        .encode()
}

pub(in crate::shard) fn run(id: u64, writes: &[u8]) -> Vec<u8> {
    Step::Run { id: attempt(id), writes: Writes::new(writes) }.encode()
}

pub(in crate::shard) fn release(id: u64, number: u8) -> Vec<u8> {
    Step::Release { id: attempt(id), number }.encode()
}

/// The writes for a `Run`, made from the answer to the `Try` of `commands` as a proxy makes them.
pub(in crate::shard) fn writes_of(answer: &[u8], commands: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let Some(StepAnswer::Tried { writes, .. }) = StepAnswer::decode(answer) else { return out };
    for write in writes {
        let source = match write.source {
            WriteSource::Offset(offset) => {
                WriteSource::Command(Commands(&commands[offset as usize..]).next().unwrap())
            }
            source => source,
        };
        write.with_source(source).encode(&mut out);
    }
    out
}

/// A reply in one line. The answer to a step is shown by its name, and that to a `Try` by its replies.
pub(in crate::shard) fn shown(reply: &[u8]) -> String {
    match StepAnswer::decode(reply) {
        Some(StepAnswer::Tried { reply, .. }) => shown(reply),
        Some(StepAnswer::Granted(_)) => "Granted".to_owned(),
        None | Some(StepAnswer::Error(_)) => String::from_utf8_lossy(reply).trim_end().replace("\r\n", "|"),
        Some(answer) => format!("{answer:?}"),
    }
}
