//! TCP proxy in front of one endpoint. It applies the conditions of the link to each connection.
//!
//! ```text
//!  caller ──► read ──► queue (each piece with its earliest time of arrival) ──► write ──► callee
//!         ◄── write ◄── queue ◄── read ◄──
//! ```
//!
//! While a direction is cut, nothing is written in it. The queue fills, then the buffers of the
//! kernel, and then the sender waits. The end of a connection does not get through either. If
//! either direction is cut when a connection is opened, the connection hangs until both are open,
//! since a handshake needs both.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::links::{LinkState, Links};
use crate::backend::Endpoint;
use crate::backend::error::BackendError;

/// Maximum number of pieces that wait in one direction of a connection.
const PIECES_MAX: usize = 64;
/// Maximum size of a piece in bytes.
const PIECE_BYTES_MAX: usize = 16 * 1024;

/// Function that finds the caller's endpoint by its source address.
pub(super) type CallerLookup = Box<dyn Fn(IpAddr) -> Endpoint + Send + Sync>;

/// Forwards connections from `front` to `target`, until the runtime ends. Connections to the target
/// have the source address of the caller. Returns the address on which the proxy listens.
pub(super) async fn start(
    front: &str,
    target: &str,
    who: CallerLookup,
    to: Endpoint,
    links: &Arc<Links>,
) -> Result<SocketAddr, BackendError> {
    let no_address = |source| BackendError::NoAddress { address: front.to_owned(), source };
    let listener = TcpListener::bind(front).await.map_err(no_address)?;
    let address = listener.local_addr().map_err(no_address)?;
    let target: SocketAddr = target.parse().expect("addresses of ours are numbers");
    let links = links.clone();
    tokio::spawn(async move {
        loop {
            let Ok((caller, source)) = listener.accept().await else {
                continue; // The caller has already closed it.
            };
            let from = who(source.ip());
            let there = links.watch(from, to);
            let back = links.watch(to, from);
            let chances = (links.seed(), links.seed());
            tokio::spawn(async move {
                // Both ends notice by themselves how the connection ends.
                let _ = carry(caller, source.ip(), target, there, back, chances).await;
            });
        }
    });
    Ok(address)
}

async fn carry(
    caller: TcpStream,
    source: IpAddr,
    target: SocketAddr,
    mut there: watch::Receiver<LinkState>,
    mut back: watch::Receiver<LinkState>,
    chances: (u64, u64),
) -> io::Result<()> {
    both_open(&mut there, &mut back).await;
    let socket = TcpSocket::new_v4()?;
    if source.is_loopback() && source != IpAddr::from([127, 0, 0, 1]) {
        socket.bind((source, 0).into())?;
    }
    let callee = socket.connect(target).await?;
    caller.set_nodelay(true)?;
    callee.set_nodelay(true)?;
    let (from_caller, to_caller) = caller.into_split();
    let (from_callee, to_callee) = callee.into_split();
    let forth = pump(from_caller, to_callee, there.clone(), chances.0);
    let back_again = pump(from_callee, to_caller, back.clone(), chances.1);
    let ended = tokio::try_join!(forth, back_again).err();
    if let Some(Broken::Closed) = ended {
        // The end of the connection does not get through a cut, like everything else.
        both_open(&mut there, &mut back).await;
    }
    Ok(())
}

/// Waits until both directions are open at the same time.
async fn both_open(there: &mut watch::Receiver<LinkState>, back: &mut watch::Receiver<LinkState>) {
    loop {
        wait_until_open(there).await;
        wait_until_open(back).await;
        if there.borrow().is_open() {
            return;
        }
    }
}

async fn wait_until_open(link: &mut watch::Receiver<LinkState>) {
    // The links outlive every connection.
    let _ = link.wait_for(LinkState::is_open).await;
}

/// Reason why one direction of a connection broke.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Broken {
    /// One end closed the connection.
    Closed,
    /// A piece was lost.
    Lost,
}

/// Carries one direction of a connection, until it ends.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut link: watch::Receiver<LinkState>,
    seed: u64,
) -> Result<(), Broken> {
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    let mut now = link.clone();
    let read = async move {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut due = Instant::now();
        let mut piece = vec![0; PIECE_BYTES_MAX];
        // A broken connection ends here like a closed one: the other end notices it after it has
        // received all sent data.
        while let Ok(count @ 1..) = from.read(&mut piece).await {
            let (delay, loss) = {
                let conditions = now.borrow_and_update().conditions;
                (conditions.delay, conditions.loss)
            };
            if loss > 0.0 && rng.random_bool(loss) {
                return Err(Broken::Lost);
            }
            let late = if delay.is_zero() {
                Duration::ZERO
            } else {
                delay.mul_f64(rng.random_range(0.0..=1.0))
            };
            due = due.max(Instant::now() + late); // A stream keeps its order.
            if queue.send((due, piece[..count].to_vec())).await.is_err() {
                return Err(Broken::Closed);
            }
        }
        Ok(())
    };
    let write = async move {
        while let Some((due, piece)) = queued.recv().await {
            sleep_until(due).await;
            wait_until_open(&mut link).await;
            to.write_all(&piece).await.map_err(|_| Broken::Closed)?;
        }
        wait_until_open(&mut link).await;
        to.shutdown().await.map_err(|_| Broken::Closed)
    };
    tokio::try_join!(read, write).map(|_| ())
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use crate::backend::real::reason::Reason;
    use crate::scenario::LinkConditions;

    const CALLER: Endpoint = Endpoint::Node(1);
    const CALLEE: Endpoint = Endpoint::Node(2);
    /// Time within which data surely arrives on loopback, if it is not held.
    const A_WHILE: Duration = Duration::from_millis(300);

    struct Line {
        links: Arc<Links>,
        listener: TcpListener,
        front: SocketAddr,
    }

    impl Line {
        async fn new() -> Self {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let target = listener.local_addr().unwrap().to_string();
            let links = Links::new(7);
            let who = Box::new(|_| CALLER);
            let front = start("127.0.0.1:0", &target, who, CALLEE, &links).await;
            let front = front.unwrap();
            Self { links, listener, front }
        }

        async fn connect(&self) -> (TcpStream, TcpStream) {
            let caller = TcpStream::connect(self.front).await.unwrap();
            let (callee, _) = self.listener.accept().await.unwrap();
            (caller, callee)
        }
    }

    async fn hears(stream: &mut TcpStream) -> Option<u8> {
        let heard = timeout(A_WHILE, stream.read_u8()).await.ok()?;
        heard.ok()
    }

    #[tokio::test]
    async fn a_cut_holds_what_is_sent_one_way_until_it_is_mended() {
        let line = Line::new().await;
        let (mut caller, mut callee) = line.connect().await;
        line.links.cut(CALLER, CALLEE, Reason::Partition);
        caller.write_u8(1).await.unwrap();
        assert_eq!(hears(&mut callee).await, None, "cut");
        callee.write_u8(2).await.unwrap();
        assert_eq!(hears(&mut caller).await, Some(2), "the other way is open");
        line.links.reconnect(CALLER, CALLEE, Reason::Partition);
        assert_eq!(hears(&mut callee).await, Some(1), "it was held, not lost");
    }

    #[tokio::test]
    async fn a_link_that_is_cut_for_two_reasons_needs_both_mended() {
        let line = Line::new().await;
        let (mut caller, mut callee) = line.connect().await;
        line.links.cut(CALLER, CALLEE, Reason::Partition);
        line.links.cut(CALLER, CALLEE, Reason::LostSession);
        line.links.reconnect(CALLER, CALLEE, Reason::Partition);
        caller.write_u8(1).await.unwrap();
        assert_eq!(hears(&mut callee).await, None);
        line.links.reconnect(CALLER, CALLEE, Reason::LostSession);
        assert_eq!(hears(&mut callee).await, Some(1));
    }

    #[tokio::test]
    async fn a_connection_over_a_cut_link_hangs_whichever_way_is_cut() {
        for (from, to) in [(CALLER, CALLEE), (CALLEE, CALLER)] {
            let line = Line::new().await;
            line.links.cut(from, to, Reason::Partition);
            let mut caller = TcpStream::connect(line.front).await.unwrap();
            caller.write_u8(1).await.unwrap();
            assert!(timeout(A_WHILE, line.listener.accept()).await.is_err());
            line.links.reconnect(from, to, Reason::Partition);
            let (mut callee, _) = line.listener.accept().await.unwrap();
            assert_eq!(hears(&mut callee).await, Some(1));
        }
    }

    #[tokio::test]
    async fn that_one_end_is_gone_does_not_get_through_a_cut() {
        let line = Line::new().await;
        let (caller, mut callee) = line.connect().await;
        line.links.cut(CALLER, CALLEE, Reason::Partition);
        drop(caller);
        assert!(timeout(A_WHILE, callee.read_u8()).await.is_err(), "silence");
        line.links.reconnect(CALLER, CALLEE, Reason::Partition);
        let end = timeout(A_WHILE, callee.read_u8()).await;
        assert!(end.is_ok_and(|end| end.is_err()), "the end");
    }

    #[tokio::test]
    async fn a_lost_piece_takes_its_connection_down_and_a_delayed_one_comes_later() {
        let line = Line::new().await;
        let (mut caller, mut callee) = line.connect().await;
        let late = LinkConditions { delay: Duration::from_secs(3600), ..LinkConditions::default() };
        line.links.set_conditions(CALLER, CALLEE, late);
        caller.write_u8(1).await.unwrap();
        assert_eq!(hears(&mut callee).await, None, "it is late");
        callee.write_u8(2).await.unwrap();
        assert_eq!(hears(&mut caller).await, Some(2), "the other way is quick");
        let lossy = LinkConditions { loss: 1.0, ..LinkConditions::default() };
        line.links.set_conditions(CALLEE, CALLER, lossy);
        callee.write_u8(3).await.unwrap();
        let end = timeout(A_WHILE, caller.read_u8()).await;
        assert!(end.is_ok_and(|end| end.is_err()), "the connection is gone");
    }
}
