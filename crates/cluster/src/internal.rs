//! Items for the other crates of Ringfort. They are not offered to other programs.

pub use crate::config::leaders::LEADERS_AUTO;
pub use crate::config::read::DEFAULT_MAXMEMORY_BYTES;
pub use crate::config::secret::read as read_peer_secret;
pub use crate::config::start_keys::StartKeys;
pub use crate::config::user_secret::UserSecret;
pub use crate::config::worker_ports::PortRoom;
pub use crate::meta::lost::{FORGOTTEN_EPOCHS, has_several_copies, reports_start_by_id, restart_all};

pub mod samples {
    pub use crate::samples::*;
}
pub mod implied_tags {
    pub use crate::config::implied_tags::*;
}
pub mod settings {
    pub use crate::config::settings::*;
}
pub mod size {
    pub use crate::config::size::*;
}
pub mod addresses {
    pub use crate::meta::addresses::*;
}
pub mod leaders {
    pub use crate::meta::leaders::*;
}
pub mod split_plan {
    pub use crate::meta::plan::split::*;
}
pub mod split {
    pub use crate::meta::split::*;
}
pub mod successor {
    pub use crate::meta::successor::*;
}
