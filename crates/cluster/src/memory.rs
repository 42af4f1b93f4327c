//! Tells which nodes share their memory, and estimates the memory that a node needs for its budget.

use std::net::IpAddr;

/// The memory of a lightly loaded node besides its data.
const BUFFER_BYTES: u64 = 32 << 20;

/// The memory of one replica besides its data. A node with 1,024 of them takes about 75 MiB more than one with 16.
const REPLICA_BYTES: u64 = 76 << 10;

/// The id of the machine of the nodes on loopback.
pub const LOOPBACK_MACHINE: u32 = 0;

/// The id of the machine of a node with the address `peer`. `kernel` is the boot id, unless the node's container has a memory
/// limit: containers without one have addresses of their own, and still share the machine.
pub fn machine_id(peer: &str, kernel: Option<&str>) -> u32 {
    let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host).trim_matches(['[', ']']);
    if host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback()) {
        return LOOPBACK_MACHINE;
    }
    twox_hash::XxHash3_64::oneshot(kernel.unwrap_or(host).as_bytes()) as u32
}

/// The resident memory that a node may need for `budget_bytes` of data in `replicas`, if that exceeds its `memory_bytes`.
pub fn unmet_need(budget_bytes: u64, replicas: usize, memory_bytes: u64) -> Option<u64> {
    let need = budget_bytes.saturating_add(budget_bytes / 2 + BUFFER_BYTES + replicas as u64 * REPLICA_BYTES);
    (budget_bytes != 0 && need > memory_bytes).then_some(need)
}

#[cfg(test)]
mod tests {
    use super::unmet_need;

    #[test]
    fn a_budget_needs_half_as_much_again_and_buffers() {
        assert_eq!(unmet_need(96 << 20, 0, 176 << 20), None);
        assert_eq!(unmet_need(96 << 20, 0, 175 << 20), Some(176 << 20));
        assert_eq!(unmet_need(u64::MAX, 16, 1), Some(u64::MAX));
        assert_eq!(unmet_need(96 << 20, 1024, 176 << 20), Some(252 << 20));
        assert_eq!(unmet_need(0, 16, 1), None, "there is no limit");
    }
}
