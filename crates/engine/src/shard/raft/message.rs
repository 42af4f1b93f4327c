//! Messages between the replicas of a group, and their codec.

use super::convert::{conf_state, entry_kind, to_raft};
use super::divergence::{Fingerprint, has_fingerprint};
use super::{Fitness, Membership};
use crate::log::LogEntry;
use bytes::Bytes;
use raft::eraftpb::{self, MessageType};
use ringfort_wire::frame::{Reader, WireError, put_bytes};

/// A message of the Raft engine; opaque outside its modules.
#[derive(Debug, Clone, PartialEq)]
pub struct Message {
    pub(super) inner: eraftpb::Message,
    /// The sender's [memory figure](super::Raft::set_memory_figures); 0 for the kinds of messages that have none.
    pub(super) memory_figure: u64,
    /// Whether a leader asks only for the [brief promise](super::promise).
    pub(super) is_promise_brief: bool,
}

/// What a message promises about its sender's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Promise {
    /// The sender will never act in an earlier term.
    pub term: u64,
    /// It will vote for nobody else in this term; 0 = it did not vote.
    pub vote: u64,
    /// It holds the leader's log up to this index; 0 = it says nothing of its log.
    pub index: u64,
    /// Term of that entry, when it is known.
    pub index_term: Option<u64>,
}

/// The encoding of a message, a fixed part followed by variable ones:
///
/// | offset | size | field |
/// | --- | --- | --- |
/// | 0 | 1 | message type |
/// | 1 | 8 x 9 | to, from, term, log term, index, commit, commit term, reject hint, request snapshot; appends, heartbeats and their responses have a memory figure in place of the commit term; heartbeats, vote requests and votes have a fingerprint in the last two; the answer to a heartbeat has an index only if its sender has lost that entry, and a log term only if it asks for another heartbeat |
/// | 73 | 1 | bit 0: reject (of the answer to a heartbeat: the sender is not fit, and the reject hint has its grade), bit 1: a snapshot's metadata follows the context, bit 2: a leader asks for the brief promise |
/// | 74 | 4 + n | context |
/// | .. | 16 + 4 + n | snapshot: index, term, its [`Membership`] |
/// | .. | 4 | count of entries |
/// | .. | 1 + 8 + 8 + 4 + n each | entry: kind, index, term, data |
impl Message {
    /// Wraps a message that has no memory figure.
    pub(super) fn new(inner: eraftpb::Message) -> Self {
        Self { inner, memory_figure: 0, is_promise_brief: false }
    }

    /// The recipient's replica id.
    pub fn to(&self) -> u64 {
        self.inner.to
    }

    /// The replica that sent it.
    pub fn from(&self) -> u64 {
        self.inner.from
    }

    /// Index of the accompanying snapshot; `None` for every other message.
    pub fn snapshot_index(&self) -> Option<u64> {
        (self.inner.get_msg_type() == MessageType::MsgSnapshot)
            .then(|| self.inner.get_snapshot().get_metadata().index)
    }

    /// Builds a message that announces a snapshot at `index`, with three members.
    #[cfg(test)]
    pub(crate) fn of_snapshot(to: u64, index: u64) -> Self {
        let mut message = eraftpb::Message { to, term: 1, ..Default::default() };
        message.set_msg_type(MessageType::MsgSnapshot);
        message.mut_snapshot().data = Membership::founded(&[1, 2, 3]).encode().into();
        message.mut_snapshot().mut_metadata().index = index;
        Self::new(message)
    }

    /// The encoded membership of the accompanying snapshot; empty for every other message.
    pub fn snapshot_members(&self) -> &[u8] {
        &self.inner.get_snapshot().data
    }

    /// Whether the message makes its receiver write to the log.
    pub(crate) fn is_append(&self) -> bool {
        matches!(self.inner.get_msg_type(), MessageType::MsgAppend | MessageType::MsgSnapshot)
    }

    /// Whether the message tells its receiver to campaign, because the leader transfers its leadership.
    pub fn is_timeout_now(&self) -> bool {
        self.inner.get_msg_type() == MessageType::MsgTimeoutNow
    }

    /// The sender and round number, if this is a follower's ReadIndex request.
    pub(crate) fn as_read_index_request(&self) -> Option<(u64, u64)> {
        Some((self.inner.from, self.round_of(MessageType::MsgReadIndex)?))
    }

    /// The round number and index, if this is the response to a ReadIndex request.
    pub(crate) fn as_read_index_response(&self) -> Option<(u64, u64)> {
        Some((self.round_of(MessageType::MsgReadIndexResp)?, self.inner.index))
    }

    fn round_of(&self, kind: MessageType) -> Option<u64> {
        let round = || self.inner.context.as_ref().try_into().ok().map(u64::from_le_bytes);
        (self.inner.get_msg_type() == kind).then(round).flatten()
    }

    /// Whether this is a heartbeat or a heartbeat response.
    pub(crate) fn is_heartbeat(&self) -> bool {
        is_heartbeat(&self.inner)
    }

    /// Whether this is a heartbeat response, which promises nothing but its term.
    pub(crate) fn is_heartbeat_response(&self) -> bool {
        self.inner.get_msg_type() == MessageType::MsgHeartbeatResponse
    }

    /// Whether this responds to a heartbeat without a ReadIndex round. The leader only needs it within its election
    /// timeout.
    pub(crate) fn is_idle_answer(&self) -> bool {
        self.is_heartbeat_response() && self.inner.context.is_empty() && !self.asks_for_heartbeat()
    }

    /// Removes the ReadIndex round from a heartbeat or its response, which then confirms nothing.
    pub(crate) fn remove_round(&mut self) {
        if self.is_heartbeat() {
            self.inner.context = Bytes::new();
        }
    }

    /// Takes the sender's fitness out of a heartbeat response; `None` for other messages.
    pub(super) fn take_fitness(&mut self) -> Option<Fitness> {
        self.is_heartbeat_response()
            .then(|| Fitness::decode(!std::mem::take(&mut self.inner.reject), self.inner.reject_hint))
    }

    /// The sender, whether the message is a response, and its [memory figure](super::Raft::set_memory_figures). `None`
    /// for the kinds of messages that have none.
    #[inline]
    pub(in crate::shard) fn memory_figure(&self) -> Option<(u64, bool, u64)> {
        Some((self.inner.from, is_figure_of_follower(self.inner.msg_type)?, self.memory_figure))
    }

    /// What the message promises about its sender's disk, if anything. A leader's own messages rely on the votes that
    /// it received.
    pub fn promise(&self) -> Option<Promise> {
        let m = &self.inner;
        let vote = match m.get_msg_type() {
            MessageType::MsgRequestVote => m.from,
            MessageType::MsgRequestVoteResponse if !m.reject => m.to,
            MessageType::MsgRequestVoteResponse
            | MessageType::MsgAppendResponse
            | MessageType::MsgHeartbeatResponse => 0,
            _ => return None,
        };
        let is_acknowledgement = m.get_msg_type() == MessageType::MsgAppendResponse && !m.reject;
        Some(Promise {
            term: m.term,
            vote,
            index: if is_acknowledgement { m.index } else { 0 },
            index_term: None,
        })
    }

    /// Appends the encoded message to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let m = &self.inner;
        let numbers = [
            m.to,
            m.from,
            m.term,
            m.log_term,
            m.index,
            m.commit,
            if is_figure_of_follower(m.msg_type).is_some() { self.memory_figure } else { m.commit_term },
            m.reject_hint,
            m.request_snapshot,
        ];
        let has_snapshot = m.get_msg_type() == MessageType::MsgSnapshot;
        let mut head = [0; 78];
        head[0] = m.get_msg_type() as u8;
        head[1..73].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        head[73] = u8::from(m.reject) | u8::from(has_snapshot) << 1 | u8::from(self.is_promise_brief) << 2;
        head[74..].copy_from_slice(&(m.context.len() as u32).to_le_bytes());
        out.extend_from_slice(&head);
        if !m.context.is_empty() {
            out.extend_from_slice(&m.context);
        }
        if has_snapshot {
            let meta = m.get_snapshot().get_metadata();
            out.extend_from_slice(&meta.index.to_le_bytes());
            out.extend_from_slice(&meta.term.to_le_bytes());
            put_bytes(out, &m.get_snapshot().data);
        }
        out.extend_from_slice(&(m.entries.len() as u32).to_le_bytes());
        for entry in &m.entries {
            let mut head = [0; 21];
            head[0] = entry_kind(entry.entry_type);
            head[1..9].copy_from_slice(&entry.index.to_le_bytes());
            head[9..17].copy_from_slice(&entry.term.to_le_bytes());
            head[17..].copy_from_slice(&(entry.data.len() as u32).to_le_bytes());
            out.extend_from_slice(&head);
            out.extend_from_slice(&entry.data);
        }
    }

    /// Reads a message.
    ///
    /// # Errors
    /// The bytes are malformed, or the message type is never sent between replicas.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(bytes, "Raft message");
        let mut m = eraftpb::Message::default();
        let kind = peer_message_type(r.u8()?).ok_or_else(|| r.malformed())?;
        m.set_msg_type(kind);
        m.to = r.u64()?;
        m.from = r.u64()?;
        m.term = r.u64()?;
        m.log_term = r.u64()?;
        m.index = r.u64()?;
        m.commit = r.u64()?;
        let mut memory_figure = 0;
        match is_figure_of_follower(kind) {
            Some(_) => memory_figure = r.u64()?,
            None => m.commit_term = r.u64()?,
        }
        m.reject_hint = r.u64()?;
        m.request_snapshot = r.u64()?;
        let flags = r.u8()?;
        m.reject = flags & 1 != 0;
        if let context @ [_, ..] = r.bytes()? {
            m.context = Bytes::copy_from_slice(context);
        }
        if (flags & 2 != 0) != (kind == MessageType::MsgSnapshot) {
            return Err(r.malformed());
        }
        if kind == MessageType::MsgSnapshot {
            let meta = m.mut_snapshot().mut_metadata();
            meta.index = r.u64()?;
            meta.term = r.u64()?;
            let bytes = r.bytes()?;
            let members = Membership::decode(bytes)?.ok_or_else(|| r.malformed())?;
            meta.set_conf_state(conf_state(&members));
            m.mut_snapshot().data = Bytes::copy_from_slice(bytes);
        }
        // No peer sends these: term 0 would pass for a local message, and a gap in the entries would corrupt the log.
        if m.term == 0 {
            return Err(r.malformed());
        }
        for position in 1..=u64::from(r.u32()?) {
            let kind = r.u8()?;
            let (index, term) = (r.u64()?, r.u64()?);
            if m.index.checked_add(position) != Some(index) {
                return Err(r.malformed());
            }
            let data = Bytes::copy_from_slice(r.bytes()?);
            m.entries.push(to_raft(LogEntry { index, term, kind, data }));
        }
        let is_promise_brief = flags & 4 != 0;
        if r.is_empty() { Ok(Self { inner: m, memory_figure, is_promise_brief }) } else { Err(r.malformed()) }
    }
}

/// Whether a message is a heartbeat, or answers one.
pub(super) fn is_heartbeat(message: &eraftpb::Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse)
}

/// Whether a kind of message has the memory figure of a follower, or that of a leader; `None` if it has neither.
#[inline]
fn is_figure_of_follower(kind: MessageType) -> Option<bool> {
    match kind {
        MessageType::MsgAppend | MessageType::MsgHeartbeat => Some(false),
        MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => Some(true),
        _ => None,
    }
}

/// What a replica adds to the messages of the engine.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reports {
    pub(super) fitness: Fitness,
    pub(super) memory_figures: (u64, u64),
    pub(super) fingerprint: Fingerprint,
    pub(super) is_promise_brief: bool,
}

impl Reports {
    /// The fitness and the fingerprint go into fields that the engine does not use in these messages.
    #[inline]
    pub(super) fn add_to(self, mut inner: eraftpb::Message) -> Message {
        let Self { fitness, memory_figures: (as_leader, as_follower), fingerprint, is_promise_brief } = self;
        if has_fingerprint(inner.msg_type) {
            (inner.reject_hint, inner.request_snapshot) = (fingerprint.index, fingerprint.digest);
        }
        if inner.msg_type == MessageType::MsgHeartbeatResponse {
            inner.reject = !fitness.is_fit();
            inner.reject_hint = fitness.number();
        }
        let memory_figure = match is_figure_of_follower(inner.msg_type) {
            Some(true) => as_follower,
            Some(false) => as_leader,
            None => 0,
        };
        Message { inner, memory_figure, is_promise_brief }
    }
}

/// The message types that replicas may send each other. Proposals are never forwarded, and ReadIndex messages go to the
/// [`Group`](super::Group), not to the crate.
fn peer_message_type(n: u8) -> Option<MessageType> {
    [
        MessageType::MsgAppend,
        MessageType::MsgAppendResponse,
        MessageType::MsgRequestVote,
        MessageType::MsgRequestVoteResponse,
        MessageType::MsgSnapshot,
        MessageType::MsgHeartbeat,
        MessageType::MsgHeartbeatResponse,
        MessageType::MsgTimeoutNow,
        MessageType::MsgRequestPreVote,
        MessageType::MsgRequestPreVoteResponse,
        MessageType::MsgReadIndex,
        MessageType::MsgReadIndexResp,
    ]
    .into_iter()
    .find(|t| *t as u8 == n)
}
