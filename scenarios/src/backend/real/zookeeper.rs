//! Health check of ZooKeeper.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether the ZooKeeper at that address reports that it serves. Its whitelist must contain the
/// command `srvr`.
pub async fn serves(address: &str) -> bool {
    let ask = async {
        let mut connection = TcpStream::connect(address).await?;
        connection.write_all(b"srvr").await?;
        let mut answer = String::new();
        connection.read_to_string(&mut answer).await?;
        std::io::Result::Ok(answer)
    };
    let answer = timeout(ANSWER_TIMEOUT, ask).await;
    answer.is_ok_and(|answer| answer.is_ok_and(|answer| answer.contains("Mode:")))
}
