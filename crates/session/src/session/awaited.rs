//! The unanswered command that later ones depend on, such as a meta request, WATCH or a blocking command. A session decodes
//! nothing more until it is answered.

use crate::Ticket;

#[derive(Debug, Default)]
pub(crate) struct Awaited {
    ticket: Option<Ticket>,
    /// The most recent blocking command. The session is blocked while this equals `ticket`.
    blocking: Option<Ticket>,
}

impl Awaited {
    #[inline]
    pub(crate) fn ticket(&self) -> Option<Ticket> {
        self.ticket
    }

    /// Stops decoding until this ticket is answered.
    #[inline]
    pub(crate) fn begin(&mut self, ticket: Ticket) {
        self.ticket = Some(ticket);
    }

    /// Like [`Self::begin`], for a blocking command.
    pub(crate) fn block(&mut self, ticket: Ticket) {
        self.ticket = Some(ticket);
        self.blocking = Some(ticket);
    }

    /// Lets decoding go on if it waits for this ticket.
    #[inline]
    pub(crate) fn end(&mut self, ticket: Ticket) {
        self.ticket = self.ticket.filter(|awaited| *awaited != ticket);
    }

    /// Lets decoding go on although the command is not answered.
    pub(crate) fn cancel(&mut self) {
        self.ticket = None;
    }

    #[inline]
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocking.is_some() && self.blocking == self.ticket
    }

    /// Whether this is the ticket of the most recent blocking command.
    pub(crate) fn is_blocking(&self, ticket: Ticket) -> bool {
        self.blocking == Some(ticket)
    }
}
