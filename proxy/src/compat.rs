//! The paths and names of version 0.2.0 for items that have since been moved or renamed. New code does not use them.

pub(crate) mod root {
    #[doc(no_inline)]
    pub use crate::forwarder as courier;
    #[doc(no_inline)]
    pub use ringfort_net::{http, logging, pace, process, stream, tls};
    #[doc(no_inline)]
    pub use ringfort_session::{
        self as session, advertised as face, clients, data_stats as figures, functions, hub,
        meta_requests as errands, metrics, protected_mode as exposure, random, script_cache as scripts, slab,
        stats,
    };
}

pub(crate) mod server {
    #[doc(no_inline)]
    pub use ringfort_net::{
        current_map, directory, faults, meta, meta_request as errand, peer, sockets, turns,
    };
    #[doc(no_inline)]
    pub use ringfort_session::open_files;
}
