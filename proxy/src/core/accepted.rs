//! Answers the writes that a leader has accepted under `acknowledge leader`, and follows them to their commit.

use super::Proxy;
use super::deferred_reads::command_of;
use crate::upstream::Origin;
use ringfort_session::Answer;
use ringfort_session::link::LinkId;

impl Proxy {
    /// The number of writes that this worker has answered, and that are not known to be committed. A planned stop must
    /// wait until there is none, because nobody else would resend them to a new leader.
    pub fn unconfirmed_writes(&self) -> usize {
        self.unconfirmed_writes
    }

    /// Answers the write of this request with OK. Its lane keeps it, even if the client has gone.
    #[inline(never)]
    pub(super) fn answer_accepted(&mut self, link: LinkId, request: u64) {
        let Some(recipient) = self.upstream.accept(link, request) else { return };
        let Some((client, _)) = command_of(*recipient, &self.gatherings) else { return };
        let origin = core::mem::replace(recipient, Origin::Accepted { client });
        self.count_accepted(client);
        self.deliver(origin, Answer::Copied(b"+OK\r\n"));
    }

    /// Counts a write that [`Self::confirm_accepted`] will confirm.
    pub(super) fn count_accepted(&mut self, client: u64) {
        self.unconfirmed_writes += 1;
        self.shared.all().accepted_writes().count_accepted();
        self.clients.get_mut(client).into_iter().for_each(|client| client.session.note_accepted());
    }

    /// Takes the real reply to an accepted write.
    #[inline(never)]
    pub(super) fn confirm_accepted(&mut self, client: u64, reply: &[u8]) {
        self.unconfirmed_writes -= 1;
        self.shared.all().accepted_writes().count_reply(reply);
        self.clients.get_mut(client).into_iter().for_each(|client| client.session.confirm_accepted(reply));
    }
}
