//! Runs blocking device I/O outside of the async tasks.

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
