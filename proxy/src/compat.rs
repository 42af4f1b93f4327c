//! Released paths, names and forms of items that have since been moved, renamed or extended. New code does not use them.

use crate::forwarder::Forwarder;
use crate::{LinkId, Proxy};
use ringfort_ring::NodeId;
use ringfort_session::ProcessInfo;
use ringfort_session::hub::Hub;
use ringfort_wire::hello::Channel;
use ringfort_wire::internal::FrameKind;
use ringfort_wire::{Kind, MetaWrite, WireError};

pub(crate) mod root {
    #[doc(no_inline)]
    pub use ringfort_net::{http, logging, pace, process, stream, tls};
    #[doc(no_inline)]
    pub use ringfort_session::{functions, metrics, protected_mode as exposure, random, slab, stats};

    /// The former path of [`ringfort_session::clients`].
    pub mod clients {
        #[doc(no_inline)]
        pub use ringfort_session::clients::ConnectionPermit as Place;
        #[doc(no_inline)]
        pub use ringfort_session::clients::*;
    }

    /// The former path of [`crate::forwarder`].
    pub mod courier {
        #[doc(no_inline)]
        pub use crate::forwarder::Forwarder as Courier;
        #[doc(no_inline)]
        pub use crate::forwarder::*;
    }

    /// The former path of [`ringfort_session::meta_requests`].
    pub mod errands {
        #[doc(no_inline)]
        pub use ringfort_session::meta_requests::*;
        #[doc(no_inline)]
        pub use ringfort_session::meta_requests::{
            META_REQUESTS_MAX as ERRANDS_MAX, MetaRequests as Errands,
        };
    }

    /// The former path of [`ringfort_session::advertised`].
    pub mod face {
        #[doc(no_inline)]
        pub use ringfort_session::advertised::Advertised as Face;
        #[doc(no_inline)]
        pub use ringfort_session::advertised::*;
    }

    /// The former path of [`ringfort_session::data_stats`].
    pub mod figures {
        #[doc(no_inline)]
        pub use ringfort_session::data_stats::DataStats as Figures;
        #[doc(no_inline)]
        pub use ringfort_session::data_stats::*;
    }

    /// The former path of [`ringfort_session::hub`].
    pub mod hub {
        #[doc(no_inline)]
        pub use ringfort_session::hub::*;
        #[doc(no_inline)]
        pub use ringfort_session::hub::{HubClients as Audience, InternalCommand as Order};
    }

    /// The former path of [`ringfort_session::script_cache`].
    pub mod scripts {
        #[doc(no_inline)]
        pub use ringfort_session::script_cache::IN_WORKER_STATS as IN_TALLY;
        #[doc(no_inline)]
        pub use ringfort_session::script_cache::*;
    }

    /// The former path of [`ringfort_session`].
    pub mod session {
        #[doc(no_inline)]
        pub use ringfort_session::*;
        #[doc(no_inline)]
        pub use ringfort_session::{
            ClientCommand as Ask, FastCommand as Plain, InFlight as UnderWay, ProcessInfo as Facts,
        };
    }
}

pub(crate) mod server {
    #[doc(no_inline)]
    pub use ringfort_net::{
        current_map, directory, faults, meta, meta_request as errand, peer, sockets, turns,
    };
    #[doc(no_inline)]
    pub use ringfort_session::open_files;

    use crate::server::internal::ProxyBuilder;
    use crate::server::{Front, NewWorker, ProxyOptions, Running, ServerError};
    use ringfort_net::page::Page;

    /// Like [`run`](crate::run), with the extra addresses and the advertised address in `front`.
    ///
    /// # Errors
    /// The proxy cannot start; see [`ServerError`].
    pub fn run_with(options: ProxyOptions, front: Front) -> Result<(), ServerError> {
        ProxyBuilder::new(options).front(front).run().map(drop)
    }

    /// Like [`run_with`], and serves `page` on the metrics port.
    ///
    /// # Errors
    /// The proxy cannot start; see [`ServerError`].
    pub fn run_with_page(options: ProxyOptions, front: Front, page: Option<Page>) -> Result<(), ServerError> {
        ProxyBuilder::new(options).front(front).page(page).run().map(drop)
    }

    /// Like [`start`](crate::start), with the extra addresses and the advertised address in `front`.
    ///
    /// # Errors
    /// The proxy cannot start; see [`ServerError`].
    pub fn start_with(options: ProxyOptions, front: Front) -> Result<Running, ServerError> {
        ProxyBuilder::new(options).front(front).start()
    }

    /// Like [`start_with`], but leaves it to the caller to run each worker, as a [`ProxyWorker`](crate::server::ProxyWorker).
    ///
    /// # Errors
    /// The proxy cannot start; see [`ServerError`].
    pub fn start_hosted(
        options: ProxyOptions,
        front: Front,
    ) -> Result<(Running, Vec<NewWorker>), ServerError> {
        ProxyBuilder::new(options).front(front).start_hosted()
    }
}

impl Proxy {
    /// Like [`Self::link_up_at`], for a node that supports only the first feature level.
    pub fn link_up(&mut self, link: LinkId, workers: u16, now_us: u64) -> bool {
        self.link_up_at(link, workers, ringfort_wire::level::FIRST, now_us)
    }

    /// The former name of [`Self::set_process_info`].
    #[deprecated(since = "0.3.0", note = "renamed to `set_process_info`")]
    #[inline]
    pub fn set_facts(&mut self, process_info: ProcessInfo) {
        self.set_process_info(process_info)
    }

    /// The former name of [`Self::take_map_wanted`].
    #[deprecated(since = "0.3.0", note = "renamed to `take_map_wanted`")]
    #[inline]
    pub fn take_map_wish(&mut self) -> bool {
        self.take_map_wanted()
    }

    /// The former name of [`Self::link_received`].
    #[deprecated(since = "0.3.0", note = "renamed to `link_received`")]
    #[inline]
    pub fn link_heard(&mut self, link: LinkId, now_us: u64) {
        self.link_received(link, now_us)
    }

    /// The former name of [`Self::link_worker_stats`].
    #[deprecated(since = "0.3.0", note = "renamed to `link_worker_stats`")]
    #[inline]
    pub fn link_tally(&mut self, link: LinkId, body: &[u8]) -> Result<(), WireError> {
        self.link_worker_stats(link, body)
    }

    /// The former name of [`Self::take_meta_requests`].
    #[deprecated(since = "0.3.0", note = "renamed to `take_meta_requests`")]
    #[inline]
    pub fn take_errands(&mut self) -> Vec<(u64, MetaWrite)> {
        self.take_meta_requests()
    }

    /// The former name of [`Self::meta_request_done`].
    #[deprecated(since = "0.3.0", note = "renamed to `meta_request_done`")]
    #[inline]
    pub fn errand_done(&mut self, meta_request: u64, outcome: &Result<(), String>) {
        self.meta_request_done(meta_request, outcome)
    }

    /// The former name of [`Self::link_hub_event`].
    #[deprecated(since = "0.3.0", note = "renamed to `link_hub_event`")]
    #[inline]
    pub fn link_note(&mut self, link: LinkId, body: &[u8], now_us: u64) -> Result<(), WireError> {
        self.link_hub_event(link, body, now_us)
    }
}

impl Forwarder {
    /// Handles a frame from a worker, and passes the replies to internal commands on to the hub.
    ///
    /// # Errors
    /// The frame is malformed. The caller should drop the link.
    pub fn take_frame(
        &mut self,
        from: (&NodeId, u16),
        (kind, body): (Kind, &[u8]),
        now_us: u64,
        hub: &mut Hub,
    ) -> Result<(), WireError> {
        self.handle_frame(from, (FrameKind::decode(kind as u8, Channel::Requests)?, body), now_us, hub)
    }
}
