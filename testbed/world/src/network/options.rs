//! The options of a socket.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// What `setsockopt` sets, with Linux's defaults. An accepted socket inherits its listener's.
#[derive(Clone, Debug)]
pub struct Options {
    /// `SO_REUSEADDR`.
    pub reuses_address: bool,
    /// `SO_REUSEPORT`.
    pub reuses_port: bool,
    /// `IPV6_V6ONLY`.
    pub is_v6_only: bool,
    /// `SO_BROADCAST`.
    pub may_broadcast: bool,
    /// `IP_MULTICAST_LOOP`.
    pub loops_multicast: bool,
    /// `IP_ADD_MEMBERSHIP`.
    pub groups: BTreeSet<IpAddr>,
    /// `SO_KEEPALIVE`.
    pub keeps_alive: bool,
    /// `TCP_KEEPIDLE`.
    pub keep_alive_idle: Duration,
    /// `TCP_KEEPINTVL`.
    pub keep_alive_interval: Duration,
    /// `TCP_KEEPCNT`.
    pub keep_alive_count: u32,
    /// `TCP_SYNCNT`.
    pub syn_retries: u32,
    /// `TCP_USER_TIMEOUT`.
    pub user_timeout: Option<Duration>,
    /// `SO_LINGER`. With zero, closing resets the connection.
    pub linger: Option<Duration>,
    /// `SO_SNDBUF`, in bytes.
    pub send_buffer: usize,
    /// `SO_RCVBUF`, in bytes.
    pub receive_buffer: usize,
    /// `SO_RCVLOWAT`: the unread bytes from which a connection is readable.
    pub receive_low_water: usize,
    /// `IP_RECVERR`. With it, a UDP socket learns of a closed port even if it is not connected.
    pub reports_errors: bool,
    /// `SO_SNDTIMEO`, for the caller, who does the waiting.
    pub send_timeout: Option<Duration>,
    /// `SO_RCVTIMEO`, likewise.
    pub receive_timeout: Option<Duration>,
    /// Options without an effect on the network, by level and name, for the caller to read back.
    pub others: BTreeMap<(i32, i32), i32>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            reuses_address: false,
            reuses_port: false,
            is_v6_only: false,
            may_broadcast: false,
            loops_multicast: true,
            groups: BTreeSet::new(),
            keeps_alive: false,
            keep_alive_idle: Duration::from_secs(7200),
            keep_alive_interval: Duration::from_secs(75),
            keep_alive_count: 9,
            syn_retries: 6,
            user_timeout: None,
            linger: None,
            // Linux starts with less, and grows the buffers of a busy connection to such sizes.
            send_buffer: 2560 << 10,
            receive_buffer: 256 << 10,
            receive_low_water: 1,
            reports_errors: false,
            send_timeout: None,
            receive_timeout: None,
            others: BTreeMap::new(),
        }
    }
}
