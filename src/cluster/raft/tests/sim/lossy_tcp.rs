//! What TCP makes of lost packets. The simulated network delivers all of them, so this delays the
//! bytes of a connection for as long as Linux would need to retransmit them.
//!
//! The model leaves out lost acknowledgements and the congestion window, which make real stalls
//! longer, and fast retransmits, which make them shorter.

use std::{io, sync::Arc, time::Duration};

use futures_util::FutureExt;
use parking_lot::Mutex;
use roster_engine_test_support::Chance;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split},
    time::sleep,
};
use turmoil::net::TcpStream;

/// The first retransmission timeout on a fast network. Each further one is twice as long.
const SEGMENT_TIMEOUT: Duration = Duration::from_millis(200);
/// The same for the packets that open a connection.
const SYN_TIMEOUT: Duration = Duration::from_secs(1);
/// The most bytes that are lost together. Real nodes in tests use the loopback interface, whose
/// segments are this large.
const SEGMENT_BYTES: usize = 64 * 1024;

/// Decides which packets are lost. Clones share the rate and the random numbers.
#[derive(Clone)]
pub(super) struct PacketLoss(Arc<Mutex<LossState>>);

struct LossState {
    percent: u64,
    chance: Chance,
}

impl PacketLoss {
    /// Loses nothing yet.
    pub(super) fn new(chance: Chance) -> Self {
        Self(Arc::new(Mutex::new(LossState { percent: 0, chance })))
    }

    /// Sets the share of lost packets, also for open connections. It must be below 100.
    pub(super) fn set_percent(&self, percent: u64) {
        self.0.lock().percent = percent;
    }

    /// Opens a connection, and returns a pipe to it. The connection ends when the pipe is dropped.
    pub(super) async fn connect(self, authority: String) -> io::Result<DuplexStream> {
        // Both the SYN and its answer must arrive.
        self.retransmit(2, SYN_TIMEOUT).await;
        let (from_peer, to_peer) = TcpStream::connect(authority).await?.into_split();

        let (pipe, far_end) = duplex(SEGMENT_BYTES);
        let (from_caller, to_caller) = split(far_end);
        tokio::spawn(async move {
            // After an error the caller finds the pipe closed.
            let _ = tokio::try_join!(
                self.forward(from_caller, to_peer),
                self.forward(from_peer, to_caller),
            );
        });
        Ok(pipe)
    }

    /// Carries one direction of a connection. A lost segment holds up all that follow it.
    async fn forward(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut segment = Vec::with_capacity(SEGMENT_BYTES);
        while from.read_buf(&mut segment).await? > 0 {
            self.retransmit(1, SEGMENT_TIMEOUT).await;
            // TCP sends what has queued up behind the segment together with it.
            while let Some(Ok(1..)) = from.read_buf(&mut segment).now_or_never() {}
            to.write_all(&segment).await?;
            segment.clear();
        }
        to.shutdown().await
    }

    /// Waits until an attempt succeeds that needs so many `packets` to arrive.
    async fn retransmit(&self, packets: usize, mut timeout: Duration) {
        while (0..packets).any(|_| self.is_lost()) {
            sleep(timeout).await;
            timeout *= 2;
        }
    }

    fn is_lost(&self) -> bool {
        let state = &mut *self.0.lock();
        state.chance.percent(state.percent)
    }
}
