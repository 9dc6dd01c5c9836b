//! Limits the reads of files that requests cause. A thread that reads from a hanging disk cannot be
//! cancelled. Without a limit, repeated requests would use up tokio's blocking pool, which logins
//! and large pushes need too.

use std::{io, sync::Arc, time::Duration};

use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

/// So many reads run at once. Further ones wait without a thread.
const THREADS: usize = 4;
/// A read fails after this long, including its wait for a thread.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs reads on a few blocking threads, with a timeout.
pub struct ReadLimit {
    threads: Arc<Semaphore>,
}

impl Default for ReadLimit {
    fn default() -> Self {
        Self {
            threads: Arc::new(Semaphore::new(THREADS)),
        }
    }
}

impl ReadLimit {
    /// Runs `read` on a blocking thread. Fails if it fails, panics or takes too long.
    pub async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let reading = async {
            let permit = self.threads.clone().acquire_owned().await;
            let task = spawn_blocking(move || {
                // The permit lasts as long as the read, even if nobody waits for it any more.
                let _permit = permit;
                read()
            });
            task.await?
        };

        timeout(TIMEOUT, reading).await.unwrap_or_else(|_| {
            Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the read takes too long; check whether the disk of this node hangs",
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::{FutureExt, future::join_all};
    use tokio::sync::RwLock;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_that_hang_time_out_and_take_few_threads() {
        let limit = ReadLimit::default();
        let disk = Arc::new(RwLock::new(()));
        let hang = disk.write().await;
        let begun = Arc::new(AtomicUsize::new(0));

        let mut reads = join_all((0..3 * THREADS).map(|_| {
            let (disk, begun) = (disk.clone(), begun.clone());
            limit.run(move || {
                begun.fetch_add(1, Ordering::Relaxed);
                drop(disk.blocking_read());
                Ok(())
            })
        }));
        assert!((&mut reads).now_or_never().is_none());
        tokio::time::advance(2 * TIMEOUT).await;
        for result in reads.await {
            assert_eq!(result.expect_err("hangs").kind(), io::ErrorKind::TimedOut);
        }

        // All permits return when the disk does.
        drop(hang);
        let permits = limit.threads.acquire_many(THREADS as u32).await;
        assert!(permits.is_ok());
        assert_eq!(begun.load(Ordering::Relaxed), THREADS);
    }
}
