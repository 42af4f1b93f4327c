//! Answers the commands that a script in a proxy calls and that need no key: INFO, PUBSUB, and the count of a PUBLISH or
//! SPUBLISH. No session is involved, because the script goes on even if its client is gone.

use super::Hub;
use crate::Host;
use crate::clients::WorkerClients;
use crate::commands::info::PendingInfo;
use crate::commands::pubsub::{self, Query};
use ringfort_resp::commands::write_help;
use ringfort_resp::{Command, ReplyWriter, error_reply};
use ringfort_wire::hub::Topic;
use ringfort_wire::request::CommandBody;

const UNKNOWN: &str = "ERR This Redis command is not allowed from script";

/// What it takes to answer a question.
enum Inquiry {
    Reply(Vec<u8>),
    Keyspace(PendingInfo),
    Query(Query),
}

impl Hub {
    /// Starts to answer an encoded command. PUBLISH and SPUBLISH need only their channel, and publish nothing.
    ///
    /// An INFO that needs the key counts is returned for the host to complete. Any other reply comes from
    /// [`Hub::take_replies`] under `id`, at once or after a later turn, and by the deadline at the latest.
    pub fn ask(&mut self, id: u64, command: &[u8], host: &dyn Host, now_us: u64) -> Option<PendingInfo> {
        match Inquiry::of(command, host, &self.shared) {
            Ok(Inquiry::Keyspace(info)) => return Some(info),
            Ok(Inquiry::Reply(reply)) => self.replies.push((id, reply)),
            Ok(Inquiry::Query(query)) => {
                (self.is_awake, self.now_us) = (true, self.now_us.max(now_us));
                self.query_for_host(id, query);
            }
            Err(error) => self.replies.push((id, error_reply(error))),
        }
        None
    }

    /// Takes the replies to the questions of [`Hub::ask`], each after its id.
    pub fn take_replies(&mut self) -> Vec<(u64, Vec<u8>)> {
        core::mem::take(&mut self.replies)
    }
}

impl Inquiry {
    fn of(command: &[u8], host: &dyn Host, clients: &WorkerClients) -> Result<Self, String> {
        let body = CommandBody::decode(command).map_err(|_| UNKNOWN)?;
        let args = body.args().map_err(|_| UNKNOWN)?;
        let (rest, protocol) = (args.iter().copied(), body.protocol);
        let query = match (Command::from_u16(body.command), args.first()) {
            (Some(Command::Info), _) => {
                let info = PendingInfo::new(rest, protocol, host, clients);
                let needs_counts = info.has_keyspace();
                return Ok(if needs_counts {
                    Self::Keyspace(info)
                } else {
                    Self::Reply(info.complete_from_last_counts())
                });
            }
            (Some(command @ (Command::Publish | Command::SPublish)), Some(channel)) => {
                pubsub::check_names([*channel].into_iter())?;
                let topic = if command == Command::Publish { Topic::Channel } else { Topic::Shard };
                Query::Receivers(topic, channel.to_vec())
            }
            (Some(Command::PubSub), _) => {
                let spec = Command::PubSub.spec().validate(rest.clone())?;
                if !pubsub::is_hub_op(spec) {
                    let mut reply = Vec::new();
                    write_help(Command::PubSub.spec(), &mut ReplyWriter::new(&mut reply, protocol));
                    return Ok(Self::Reply(reply));
                }
                pubsub::check_names(rest.clone())?;
                pubsub::check_pattern_count(spec, rest.clone())?;
                Query::of(spec, rest)
            }
            _ => return Err(UNKNOWN.to_owned()),
        };
        Ok(Self::Query(query))
    }
}
