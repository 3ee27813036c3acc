//! Network with a delay.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream};

/// Starts a proxy that forwards bytes after a delay, in both directions. Returns its address.
pub(crate) async fn far_away(node: String, delay: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();

    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let node = node.clone();
            tokio::spawn(async move {
                let Ok(far) = TcpStream::connect(node).await else {
                    return;
                };
                let ((mut near_in, mut near_out), (mut far_in, mut far_out)) =
                    (near.into_split(), far.into_split());
                let (there, back) = (late(delay), late(delay));
                let ((mut there_in, mut there_out), (mut back_in, mut back_out)) = (there, back);

                tokio::select! {
                    _ = copy(&mut near_in, &mut there_in) => {}
                    _ = copy(&mut there_out, &mut far_out) => {}
                    _ = copy(&mut far_in, &mut back_in) => {}
                    _ = copy(&mut back_out, &mut near_out) => {}
                }
            });
        }
    });
    address
}

/// Pipe that delivers its bytes after the delay.
fn late(delay: Duration) -> (tokio::io::DuplexStream, tokio::io::DuplexStream) {
    let (near, mut middle) = tokio::io::duplex(1 << 16);
    let (mut onward, far) = tokio::io::duplex(1 << 16);

    tokio::spawn(async move {
        let mut part = vec![0; 1 << 16];
        while let Ok(count @ 1..) = middle.read(&mut part).await {
            tokio::time::sleep(delay).await;
            if onward.write_all(&part[..count]).await.is_err() {
                return;
            }
        }
    });
    (near, far)
}
