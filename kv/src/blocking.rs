//! Runs blocking device I/O outside of the async tasks.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::data_dir::DirLock;
use crate::fs::FileSystem;

/// Runs work on a data directory, and measures it. The directory stays locked meanwhile, even if
/// the node ends.
pub(crate) async fn on_disk<T: Send + 'static>(
    file_system: &Arc<dyn FileSystem>,
    dir_lock: Arc<DirLock>,
    work: impl FnOnce() -> T + Send + 'static,
) -> (T, Duration) {
    let file_system = Arc::clone(file_system);
    let (result, took, simulated) = blocking(move || {
        let started = Instant::now();
        let result = work();
        drop(dir_lock);
        (result, started.elapsed(), file_system.take_read_time())
    })
    .await;

    if !simulated.is_zero() {
        tokio::time::sleep(simulated).await;
    }
    (result, took + simulated)
}

/// Runs work on a separate thread; in the simulator, at once.
///
/// # Panics
/// If the work panics.
#[allow(
    deprecated,
    reason = "the simulator's build marks it as deprecated; there it runs at once, which is what is wanted"
)]
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => panic!("the work panicked; its message is above"),
        // The runtime is shutting down, and the caller with it.
        Err(_) => std::future::pending().await,
    }
}
