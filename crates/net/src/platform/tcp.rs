//! Makes a lost packet cost less time, and counts the packets that a connection has lost. The portable forms do neither.
#![cfg_attr(target_os = "linux", expect(unsafe_code, reason = "no wrapper offers these socket options"))]
#![cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "the portable forms do nothing"))]

#[cfg(target_os = "linux")]
use ringfort_resp::is_portable;
#[cfg(target_os = "linux")]
use std::os::fd::AsRawFd as _;
use tokio::net::TcpStream;

/// What became of the segments that a connection has sent. The counters wrap around.
#[derive(Debug, Clone, Copy, Default)]
pub struct SentSegments {
    /// Segments that the peer has acknowledged.
    pub delivered: u32,
    /// Retransmissions, without those that the peer has reported as duplicates.
    pub lost: u32,
    /// Bytes that wait in the socket now, because the path or the peer takes no more.
    pub unsent_bytes: u32,
}

impl SentSegments {
    /// Asks the kernel. Returns `None` before Linux 4.19, and on other systems.
    pub(crate) fn of(stream: &TcpStream) -> Option<Self> {
        #[cfg(target_os = "linux")]
        if !is_portable() {
            // Positions of 32-bit fields in the kernel's `tcp_info`, of which the C library declares only the start.
            const TOTAL_RETRANS: usize = 25;
            const NOTSENT_BYTES: usize = 36;
            const DELIVERED: usize = 48;
            const DSACK_DUPS: usize = 54;
            let info = option::<{ DSACK_DUPS + 1 }>(stream, libc::TCP_INFO)?;
            let lost = info[TOTAL_RETRANS].wrapping_sub(info[DSACK_DUPS]);
            return Some(Self { delivered: info[DELIVERED], lost, unsent_bytes: info[NOTSENT_BYTES] });
        }
        None
    }

    /// The segments after the `earlier` reading of the same connection.
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            delivered: self.delivered.wrapping_sub(earlier.delivered),
            // This counter goes back when a duplicate is reported.
            lost: self.lost.wrapping_sub(earlier.lost).cast_signed().max(0).cast_unsigned(),
            unsent_bytes: self.unsent_bytes.max(earlier.unsent_bytes),
        }
    }
}

/// Lowers the shortest retransmission timeout from 200 to 50 ms, where the kernel allows that (Linux 6.15).
///
/// A peer without these options delays an acknowledgement by 40 ms. A shorter timeout would take that for a loss.
pub(crate) fn shorten_timers(stream: &TcpStream) {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        const TCP_RTO_MIN_US: i32 = 45;
        const TCP_DELACK_MAX_US: i32 = 46;
        // The kernel refuses less than two of its ticks, which may last 10 ms each.
        for (name, us) in [(TCP_DELACK_MAX_US, 20_000_i32), (TCP_RTO_MIN_US, 50_000)] {
            let len = size_of_val(&us) as libc::socklen_t;
            // SAFETY: the descriptor is open while `stream` is borrowed, and the kernel only reads the `len` bytes of `us`.
            unsafe {
                libc::setsockopt(stream.as_raw_fd(), libc::IPPROTO_TCP, name, (&raw const us).cast(), len)
            };
        }
    }
}

/// The first `N` words of a TCP option; `None` if the kernel has fewer.
#[cfg(target_os = "linux")]
fn option<const N: usize>(stream: &TcpStream, name: i32) -> Option<[u32; N]> {
    let mut words = [0_u32; N];
    let mut len = size_of_val(&words) as libc::socklen_t;
    // SAFETY: the descriptor is open while `stream` is borrowed, and the kernel writes at most the `len` bytes of `words`.
    let result = unsafe {
        libc::getsockopt(stream.as_raw_fd(), libc::IPPROTO_TCP, name, words.as_mut_ptr().cast(), &raw mut len)
    };
    (result == 0 && len as usize == size_of_val(&words)).then_some(words)
}
