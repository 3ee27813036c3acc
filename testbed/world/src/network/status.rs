//! What a program learns about a socket: its errors, its readiness and its state.

use std::time::Duration;

/// Reason why a call on a socket fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SocketError {
    /// `EAGAIN`.
    WouldBlock,
    /// `EINPROGRESS`.
    InProgress,
    /// `EALREADY`.
    StillInProgress,
    /// `EISCONN`.
    AlreadyConnected,
    /// `ENOTCONN`.
    NotConnected,
    /// `ECONNREFUSED`.
    Refused,
    /// `ECONNRESET`.
    Reset,
    /// `ECONNABORTED`.
    Aborted,
    /// `ETIMEDOUT`.
    TimedOut,
    /// `EPIPE`.
    BrokenPipe,
    /// `EADDRINUSE`.
    AddressInUse,
    /// `EADDRNOTAVAIL`.
    AddressNotAvailable,
    /// `ENETUNREACH`.
    Unreachable,
    /// `EDESTADDRREQ`.
    NoDestination,
    /// `EMSGSIZE`.
    TooLong,
    /// `EACCES`.
    Forbidden,
    /// `EINVAL`.
    Invalid,
    /// `EOPNOTSUPP`.
    WrongProtocol,
    /// Programs keep exceeding [`MESSAGES_PER_SECOND_MAX`](super::MESSAGES_PER_SECOND_MAX).
    Storm,
}

/// What `poll` and `epoll` report of a socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    /// Linux's `POLL*` bits.
    pub events: u32,
    /// Grows whenever Linux would wake the socket's waiters, which is an edge for `EPOLLET`. Of two
    /// sockets, the one that was woken later has the greater number.
    pub wakeups: u64,
}

impl Readiness {
    /// `POLLIN | POLLRDNORM`.
    pub const READABLE: u32 = 0x41;
    /// `POLLOUT | POLLWRNORM`.
    pub const WRITABLE: u32 = 0x104;
    /// `POLLERR`.
    pub const ERROR: u32 = 0x8;
    /// `POLLHUP`.
    pub const CLOSED: u32 = 0x10;
    /// `POLLRDHUP`.
    pub const READ_CLOSED: u32 = 0x2000;
}

/// The bits if the condition holds, and otherwise none.
pub(super) fn bits_if(condition: bool, bits: u32) -> u32 {
    if condition { bits } else { 0 }
}

/// The states of RFC 9293, with Linux's numbers. No socket stays in `TIME-WAIT`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the RFC defines them")]
pub enum TcpState {
    Established = 1,
    SynSent = 2,
    SynReceived = 3,
    FinWait1 = 4,
    FinWait2 = 5,
    #[default]
    Closed = 7,
    CloseWait = 8,
    LastAck = 9,
    Listen = 10,
    Closing = 11,
}

/// The state and the queues of a socket.
#[derive(Clone, Copy, Debug, Default)]
pub struct Status {
    /// The state of a TCP socket.
    pub state: TcpState,
    /// Bytes that the next read can return.
    pub unread: usize,
    /// Bytes that were written, and that the peer has not acknowledged.
    pub unacknowledged: usize,
    /// Those of them that were not sent yet.
    pub unsent: usize,
    /// Timeouts since the peer last acknowledged something.
    pub retries: u32,
    /// Smoothed round-trip time.
    pub round_trip: Duration,
    /// The current retransmission timeout.
    pub timeout: Duration,
}
