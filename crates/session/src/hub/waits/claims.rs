//! The internal commands that the host executes for blocked clients. A *claim* pops or reads an offered key. A
//! *put-back* returns an element that was popped for a client which no longer waits. A lock is treated like an element:
//! its claim is LOCK.ACQUIRE, and its put-back LOCK.RELEASE.
//!
//! A pop has no deadline, so the hub learns its outcome however long the partition is unavailable. Its waiter may stop
//! waiting for it earlier. A claim that needs keys of several slots together is a distributed transaction.

use super::waiter::Waiter;
use super::{NO_LEADER, Next, PATIENCE_US, TOO_MANY};
use crate::commands::blocking::Goal;
use crate::hub::{Hub, HubClients, SWEEP_US};
use crate::slab::Slab;
use crate::{Session, Ticket, encode_command};
use core::mem::take;
use core::ops::Range;
use ringfort_resp::{Command, ErrorClass, Protocol, Value, lock, reply};
use ringfort_ring::Slot;
use ringfort_wire::request::CommandBody;
use ringfort_wire::{EXPIRING, KeyExpiry, take_key_expiry};

/// The client in whose name a host executes [`InternalCommand`]s; no [`Slab`] has this key.
pub const HUB_CLIENT: u64 = 0;

/// Most claims and put-backs in flight, beyond one for each waiter.
const ORPHANS_MAX: usize = 65_536;
/// How many times a refused put-back is retried: once per sweep interval, for a minute. `TRYAGAIN` does not count.
const PUT_BACK_TRIES: u64 = 60_000_000 / SWEEP_US;

/// A command for a partition. Its reply goes to [`Hub::internal_command_done`].
#[derive(Debug)]
pub struct InternalCommand {
    /// Identifies the command in [`Hub::internal_command_done`].
    pub ticket: Ticket,
    /// Hash slot of the command's keys.
    pub slot: Slot,
    /// Whether the command goes through the log.
    pub is_write: bool,
    /// Whether the host retries the command until it is answered, without a deadline.
    pub is_patient: bool,
    /// Whether a redirection names a TLS address.
    pub is_tls: bool,
    /// The encoded command.
    pub body: Vec<u8>,
}

#[derive(Debug)]
struct PutBack {
    /// The client for which the element was popped.
    client: u64,
    slot: Slot,
    body: Vec<u8>,
    tries: u64,
}

#[derive(Debug)]
enum Purpose {
    /// `lock_name` is empty for other goals than a lock, whose replies name their key.
    Claim {
        client: u64,
        waiter: u64,
        keys: Range<usize>,
        goal: Goal,
        slot: Slot,
        database: u8,
        lock_name: Box<[u8]>,
    },
    Probe {
        waiter: u64,
    },
    PutBack(PutBack),
    /// The encoded sequence numbers of runs whose messages are [published](crate::hub::pubsub::confirmations).
    Confirmation(Vec<u8>),
}

impl Purpose {
    /// Whether an element could be lost with the command.
    fn is_pop(&self) -> bool {
        match self {
            Self::Claim { goal, .. } => goal.has_put_back(),
            Self::PutBack(_) => true,
            Self::Probe { .. } | Self::Confirmation(_) => false,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Claims {
    in_flight: Slab<Purpose>,
    commands: Vec<InternalCommand>,
    /// The tickets and encoded commands of the claims that are distributed transactions.
    transactions: Vec<(Ticket, Vec<u8>)>,
    answers: Vec<(u64, Vec<u8>)>,
    refused: Vec<PutBack>,
    retry_us: u64,
}

impl Claims {
    fn len(&self) -> usize {
        self.in_flight.len() + self.refused.len()
    }

    fn submit(&mut self, purpose: Purpose, slot: Slot, is_tls: bool, body: Vec<u8>) -> u64 {
        let is_write = !matches!(purpose, Purpose::Claim { goal: Goal::Read, .. } | Purpose::Probe { .. });
        let is_patient = purpose.is_pop() || matches!(purpose, Purpose::Confirmation(_));
        let id = self.in_flight.insert(purpose);
        self.commands.push(InternalCommand { ticket: Ticket(id), slot, is_write, is_patient, is_tls, body });
        id
    }

    fn submit_distributed(&mut self, purpose: Purpose, body: Vec<u8>) -> u64 {
        let id = self.in_flight.insert(purpose);
        self.transactions.push((Ticket(id), body));
        id
    }

    fn put_back(&mut self, put_back: PutBack) {
        let (slot, body) = (put_back.slot, put_back.body.clone());
        self.submit(Purpose::PutBack(put_back), slot, false, body);
    }

    /// Handles the reply to a put-back: queues a retry, or logs that the element is lost.
    fn settle_put_back(&mut self, put_back: PutBack, answer: &[u8], clients: &mut impl HubClients) {
        let Some(error) = answer.strip_prefix(b"-") else { return end_pop(put_back.client, clients) };
        let class = ErrorClass::of_text(error);
        // Retrying cannot fix WRONGTYPE, and after an unknown outcome it could insert the element twice.
        let is_final = matches!(class, ErrorClass::WrongType | ErrorClass::OutcomeUnknown);
        if class == ErrorClass::TryAgain {
            // A transaction holds the slot for as long as its home is away, and then frees it for certain.
            self.refused.push(put_back);
        } else if is_final || PUT_BACK_TRIES <= put_back.tries {
            let (slot, error) = (put_back.slot.0, String::from_utf8_lossy(error.trim_ascii_end()));
            tracing::warn!(slot, %error, "could not put back an element that was popped for a disconnected client");
            end_pop(put_back.client, clients);
        } else {
            self.refused.push(PutBack { tries: put_back.tries + 1, ..put_back });
        }
    }
}

impl Hub {
    /// Takes the commands that the host must execute, in this order.
    pub fn take_internal_commands(&mut self) -> Vec<InternalCommand> {
        take(&mut self.waits.claims.commands)
    }

    /// Takes the encoded commands that the host must execute as distributed transactions, each with its ticket for
    /// [`Hub::internal_command_done`]. Only a proxy's hub has any.
    pub fn take_internal_transactions(&mut self) -> Vec<(Ticket, Vec<u8>)> {
        take(&mut self.waits.claims.transactions)
    }

    /// Stores the reply to an internal command. It is handled in the next turn, when it is known which clients have
    /// hung up.
    pub fn internal_command_done(&mut self, ticket: Ticket, reply: Vec<u8>) {
        self.waits.claims.answers.push((ticket.0, reply));
    }

    /// Whether internal commands are in flight, so that elements could be lost if the process ended now.
    pub fn has_claims(&self) -> bool {
        self.waits.claims.len() != 0
    }

    /// Like [`Hub::has_claims`], but only for the claims that may need a put-back, and for the put-backs.
    pub fn has_pops(&self) -> bool {
        let claims = &self.waits.claims;
        !claims.refused.is_empty() || claims.in_flight.values().any(Purpose::is_pop)
    }

    /// Sends `ConfirmSequenceNumbers` to the partition of `slot`.
    pub(in crate::hub) fn submit_confirmation(&mut self, slot: Slot, sequence_numbers: Vec<u8>) {
        let body = encode_command(Command::ConfirmSequenceNumbers, Protocol::Resp2, 0, &[&sequence_numbers]);
        self.waits.claims.submit(Purpose::Confirmation(sequence_numbers), slot, false, body);
    }

    /// Starts a claim for the offer on the key at `position`.
    pub(super) fn claim(&mut self, waiter: &mut Waiter, position: usize, session: &mut Session) -> Next {
        // Abandoned pops pile up while a partition is down, so bound them. A waiter that has read stream entries must
        // not lose them to this error.
        if self.waits.waiters.len() + ORPHANS_MAX <= self.waits.claims.len() && !waiter.has_stream_entries() {
            return Next::error(TOO_MANY);
        }
        let (keys, wait) = (waiter.use_offer(position), &waiter.wait);
        let (goal, slot, mut body) = (wait.goal, wait.slots[position], wait.claim(keys.clone()));
        let lock_name = if goal == Goal::Lock { wait.key(0).into() } else { Box::default() };
        let (client, database) = (waiter.caller.client, wait.database);
        let purpose = Purpose::Claim { client, waiter: waiter.number, keys, goal, slot, database, lock_name };
        let id = match waiter.is_claim_distributed() {
            true => self.waits.claims.submit_distributed(purpose, body),
            false => {
                if wait.may_use_reserved_keys() {
                    CommandBody::mark_claim(&mut body);
                }
                self.waits.claims.submit(purpose, slot, wait.is_tls, body)
            }
        };
        // Only a pop or the claim of a lock can be abandoned. Any other claim cannot be undone, and the host answers it by its own deadline.
        let until_us = match goal.has_put_back() {
            true => {
                session.ending.begin_pop(session.connection.clients.now_us());
                // A pop that is given up ends in an error, so it gets as much time as any other write.
                let late_us = if goal == Goal::Lock { PATIENCE_US } else { self.deadline_us };
                let until_us = waiter.end_us.saturating_add(late_us).max(self.now_us + PATIENCE_US);
                until_us.min(self.now_us + self.deadline_us)
            }
            false => u64::MAX,
        };
        waiter.claim = Some((id, until_us));
        Next::Until(until_us)
    }

    /// Finds the redirection for a waiter on a node that does not seem to lead its partition. It sends a harmless read,
    /// which is answered with MOVED once another node leads.
    pub(super) fn probe_for_redirect(&mut self, waiter: &mut Waiter, position: usize) -> Next {
        if self.now_us < waiter.probe_us {
            return Next::Until(waiter.probe_us);
        }
        if self.deadline_us <= waiter.probes * SWEEP_US
            || waiter.end_us.saturating_add(PATIENCE_US) <= self.now_us
        {
            return Next::error(NO_LEADER);
        }
        (waiter.probes, waiter.probe_us) = (waiter.probes + 1, self.now_us + SWEEP_US);
        let (slot, body) =
            (waiter.wait.slots[position], encode_command(Command::DbSize, Protocol::Resp2, 0, &[]));
        self.waits.claims.submit(Purpose::Probe { waiter: waiter.number }, slot, waiter.wait.is_tls, body);
        Next::Until(waiter.probe_us)
    }

    /// Handles the replies to internal commands, and puts back the elements that no client will receive.
    pub(super) fn settle_claims(&mut self, clients: &mut impl HubClients) {
        let (waits, mut put_backs) = (&mut self.waits, Vec::new());
        for (id, mut answer) in take(&mut waits.claims.answers) {
            match waits.claims.in_flight.remove(id) {
                Some(Purpose::Claim { client, waiter: number, keys, goal, slot, database, lock_name }) => {
                    let expiry = matches!(goal, Goal::Pop(_)).then(|| take_key_expiry(&mut answer)).flatten();
                    waits.woken.push(number);
                    if let Some(waiter) = waits.waiters.get_mut(&number) {
                        let is_there =
                            clients.session(waiter.caller.client).is_some_and(|session| !session.is_gone());
                        if is_there && waiter.end_claim(id, keys.start) {
                            waiter.claimed(keys, answer, self.now_us);
                            if goal.has_put_back() {
                                end_pop(client, clients);
                            }
                            continue;
                        }
                        waiter.pass(keys);
                    }
                    // Nobody will receive this reply, so undo the pop.
                    match undo(goal, database, &lock_name, &answer, expiry) {
                        Some(body) => put_backs.push(PutBack { client, slot, body, tries: 0 }),
                        None if goal.has_put_back() => end_pop(client, clients),
                        None => {}
                    }
                }
                Some(Purpose::Probe { waiter: number })
                    if ErrorClass::of(&answer) == Some(ErrorClass::Moved) =>
                {
                    if let Some(waiter) = waits.waiters.get_mut(&number).filter(|waiter| waiter.probes != 0) {
                        waiter.send_away(answer);
                        waits.woken.push(number);
                    }
                }
                Some(Purpose::PutBack(put_back)) => waits.claims.settle_put_back(put_back, &answer, clients),
                Some(Purpose::Confirmation(sequence_numbers)) if answer.starts_with(b"-") => {
                    self.confirmations.add(sequence_numbers.into());
                }
                Some(Purpose::Probe { .. } | Purpose::Confirmation(_)) | None => {}
            }
        }
        if waits.claims.retry_us <= self.now_us {
            waits.claims.retry_us = self.now_us + SWEEP_US;
            put_backs.extend(waits.claims.refused.drain(..).rev());
        }
        // Put back in reverse order, so that the element popped first ends up at the end of the list again.
        put_backs.into_iter().rev().for_each(|put_back| waits.claims.put_back(put_back));
    }
}

fn end_pop(client: u64, clients: &mut impl HubClients) {
    if let Some(session) = clients.session(client) {
        session.ending.end_pop();
    }
}

/// Builds the command that undoes a claim, given its reply and its key's expiry. Returns `None` if nothing was taken.
fn undo(
    goal: Goal,
    database: u8,
    lock_name: &[u8],
    answer: &[u8],
    expiry: Option<KeyExpiry>,
) -> Option<Vec<u8>> {
    if goal == Goal::Lock {
        let (release, token) = (Command::LockRelease.spec().name, reply::integer(answer)?.to_string());
        let args = [release.as_bytes(), lock_name, token.as_bytes(), lock::UNDELIVERED];
        return Some(encode_command(Command::PutBack, Protocol::Resp2, database, &args));
    }
    let Goal::Pop(push) = goal else { return None };
    let mut words = Vec::new();
    flatten(reply::parse(answer).ok()??.0, &mut words);
    let (key, popped) = words.split_first()?;
    let name = push.spec().name.as_bytes();
    let expiry = expiry.map(|expiry| (expiry.at_ms.to_string(), expiry.index.to_string()));
    let mut args = match &expiry {
        Some((at_ms, index)) => vec![EXPIRING, key, at_ms.as_bytes(), index.as_bytes(), name],
        None => vec![name, key],
    };
    if push == Command::ZAdd {
        // Do not overwrite a score that was set in the meantime.
        args.push(b"NX");
    }
    // Reversing puts each score before its member, as ZADD expects, and restores a list's order.
    args.extend(popped.iter().rev().map(Vec::as_slice));
    Some(encode_command(Command::PutBack, Protocol::Resp2, database, &args))
}

fn flatten(value: Value, words: &mut Vec<Vec<u8>>) {
    match value {
        Value::Bulk(bytes) => words.push(bytes),
        Value::Double(score) => words.push(format!("{score:e}").into_bytes()),
        Value::Array(elements) => elements.into_iter().for_each(|element| flatten(element, words)),
        _ => {}
    }
}
