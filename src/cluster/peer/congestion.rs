//! Congestion control for a connection between nodes, below HTTP/2.
//!
//! TCP fills the queue of a narrow link, and the heartbeats of all connections then wait behind a
//! large transfer. A small fixed window prevents that, but wastes a fast link with a long round
//! trip. So the sender measures the link, and keeps about twice its bandwidth-delay product in
//! flight, as BBR does (`docs/design/membership.md`).
//!
//! Each frame is a length in two bytes, followed by that much data. An empty frame acknowledges
//! [`ACK_BYTES`] of data, so small messages cause no additional packets.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BufMut, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};
use tokio_util::io::{poll_read_buf, poll_write_buf};

/// The bytes of data that one acknowledgement covers. Acknowledgements also show a sender that a
/// slow connection is alive.
const ACK_BYTES: usize = 32 * 1024;
/// The bounds of the congestion window, in bytes.
const MIN_WINDOW: usize = 2 * ACK_BYTES;
pub(super) const MAX_WINDOW: usize = 4 * 1024 * 1024;
/// The window shrinks at this round-trip time, whatever the link. Heartbeats are late after 500 ms.
const MAX_RTT: Duration = Duration::from_millis(400);
/// After this time without an acknowledgement, the link may have changed.
const IDLE_RESET: Duration = Duration::from_secs(1);

const HEADER_BYTES: usize = 2;
const ACK_FRAME: [u8; HEADER_BYTES] = [0; HEADER_BYTES];
/// The most data in one frame.
const FRAME_BYTES: usize = 32 * 1024;
/// The least free space for one read from the socket.
const READ_BYTES: usize = 16 * 1024;
/// The most data that is received while only the writer runs. HTTP/2's flow control stays below it.
const MAX_UNREAD_BYTES: usize = 4 * MAX_WINDOW;

/// The sender's estimate of how many bytes may be unacknowledged.
struct CongestionWindow {
    size: usize,
    in_flight: usize,
    /// For each expected acknowledgement, when its last byte was sent, and the bytes in flight then.
    expected_acks: VecDeque<(Instant, usize)>,
    /// The round-trip time without queueing.
    base_rtt: Duration,
    last_ack: Instant,
}

impl CongestionWindow {
    fn new(now: Instant) -> Self {
        Self {
            size: MIN_WINDOW,
            in_flight: 0,
            expected_acks: VecDeque::new(),
            base_rtt: MAX_RTT,
            last_ack: now,
        }
    }

    /// How many bytes may be sent now.
    fn available(&mut self, now: Instant) -> usize {
        if self.expected_acks.is_empty() && now - self.last_ack >= IDLE_RESET {
            self.size = MIN_WINDOW;
        }
        self.size.saturating_sub(self.in_flight)
    }

    fn on_send(&mut self, now: Instant, bytes: usize) {
        self.in_flight += bytes;
        while self.expected_acks.len() < self.in_flight / ACK_BYTES {
            let in_flight = (self.expected_acks.len() + 1) * ACK_BYTES;
            self.expected_acks.push_back((now, in_flight));
        }
    }

    /// Sets the window to what the link delivers in twice its base round-trip time. So the window
    /// doubles with each round trip until a queue builds up. Fails if no acknowledgement is due.
    fn on_ack(&mut self, now: Instant) -> io::Result<()> {
        let Some((sent, in_flight)) = self.expected_acks.pop_front() else {
            let reason = "the other node has acknowledged data that was not sent";
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        };
        self.in_flight -= ACK_BYTES;
        self.last_ack = now;

        // A minimum over all time would keep the window small after the route has become longer.
        let rtt = (now - sent).max(Duration::from_micros(1));
        let begins_transfer = in_flight == ACK_BYTES && self.size == MIN_WINDOW;
        if begins_transfer || rtt < self.base_rtt {
            self.base_rtt = rtt;
        }

        let target_rtt = MAX_RTT.min(2 * self.base_rtt);
        let size = in_flight as f64 * target_rtt.div_duration_f64(rtt);
        self.size = (size as usize).clamp(MIN_WINDOW, MAX_WINDOW);
        Ok(())
    }
}

/// A connection whose writes wait for the congestion window. Both ends must use this type.
///
/// Reads send acknowledgements, and blocked writes receive them. So one task must poll both
/// directions, as hyper does.
pub(super) struct CongestionControlled<S> {
    socket: S,
    window: CongestionWindow,
    /// Frames that the socket has not accepted yet.
    outgoing: BytesMut,
    needs_flush: bool,
    /// Received bytes that are not decoded yet.
    incoming: BytesMut,
    /// The bytes of the current frame that have not arrived yet.
    frame_remainder: usize,
    /// Received data that was not read yet.
    unread: BytesMut,
    /// The bytes of data that have arrived since the last acknowledgement.
    unacknowledged: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> CongestionControlled<S> {
    pub(super) fn new(socket: S) -> Self {
        Self {
            socket,
            window: CongestionWindow::new(Instant::now()),
            outgoing: BytesMut::new(),
            needs_flush: false,
            incoming: BytesMut::new(),
            frame_remainder: 0,
            unread: BytesMut::new(),
            unacknowledged: 0,
        }
    }

    /// Writes and flushes the outgoing frames.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.outgoing.is_empty() {
            self.needs_flush = true;
            let socket = Pin::new(&mut self.socket);
            if ready!(poll_write_buf(socket, context, &mut self.outgoing))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
        if self.needs_flush {
            ready!(Pin::new(&mut self.socket).poll_flush(context))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads from the socket once, and decodes the bytes. Returns their number, or 0 at the end of
    /// the stream.
    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.incoming.reserve(READ_BYTES);
        let socket = Pin::new(&mut self.socket);
        let received = ready!(poll_read_buf(socket, context, &mut self.incoming))?;

        loop {
            let data_bytes = self.frame_remainder.min(self.incoming.len());
            self.unread.put((&mut self.incoming).take(data_bytes));
            self.frame_remainder -= data_bytes;
            self.unacknowledged += data_bytes;
            if self.incoming.len() < HEADER_BYTES {
                break;
            }

            self.frame_remainder = self.incoming.get_u16().into();
            if self.frame_remainder == 0 {
                self.window.on_ack(Instant::now())?;
                // A write may have waited for this acknowledgement.
                context.waker().wake_by_ref();
            }
        }

        while self.unacknowledged >= ACK_BYTES {
            self.unacknowledged -= ACK_BYTES;
            self.outgoing.extend_from_slice(&ACK_FRAME);
        }
        Poll::Ready(Ok(received))
    }

    /// Waits until the outgoing frames are sent and `is_ready` holds. Keeps receiving meanwhile,
    /// because HTTP/2 stops reading while it cannot write, and both nodes may be writing.
    fn poll_writable(
        &mut self,
        context: &mut Context<'_>,
        is_ready: impl Fn(&mut CongestionWindow) -> bool,
    ) -> Poll<io::Result<()>> {
        while self.poll_send(context)?.is_pending() || !is_ready(&mut self.window) {
            if self.unread.len() > MAX_UNREAD_BYTES {
                let reason = "the other node ignores flow control";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, reason)));
            }
            if ready!(self.poll_receive(context))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            // A read may have waited for this data.
            context.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for CongestionControlled<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut has_ended = false;
        loop {
            // If the acknowledgements cannot be sent now, the socket wakes this task later.
            let sending = self.poll_send(context);
            // The last data of a node that has closed the connection must still be read.
            if has_ended || !self.unread.is_empty() {
                break;
            }
            let _ = sending?;
            has_ended = ready!(self.poll_receive(context))? == 0;
        }

        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..length]);
        self.unread.advance(length);
        if self.unread.is_empty() && self.unread.try_reclaim(MIN_WINDOW + 1) {
            // Release the buffer of a burst.
            self.unread = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for CongestionControlled<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    /// Buffers one frame, which the next write or flush sends.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let offered: usize = slices.iter().map(|slice| slice.len()).sum();
        if offered == 0 {
            return Poll::Ready(Ok(0));
        }
        let now = Instant::now();
        ready!(self.poll_writable(context, |window| window.available(now) > 0))?;

        let length = offered.min(FRAME_BYTES).min(self.window.available(now));
        self.window.on_send(now, length);
        self.outgoing.put_u16(length as u16);
        let mut remaining = length;
        for slice in slices {
            let part = &slice[..remaining.min(slice.len())];
            self.outgoing.extend_from_slice(part);
            remaining -= part.len();
        }
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_writable(context, |_| true)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[derive(Clone, Copy)]
    struct Link {
        rtt_millis: u64,
        bytes_per_second: f64,
    }

    const LAN: Link = Link {
        rtt_millis: 1,
        bytes_per_second: 100e6,
    };
    const DISTANT: Link = Link {
        rtt_millis: 100,
        bytes_per_second: 100e6,
    };
    const NARROW: Link = Link {
        rtt_millis: 200,
        bytes_per_second: 250e3,
    };

    /// A sender in simulated time.
    struct Sender {
        window: CongestionWindow,
        now: Instant,
    }

    struct Transfer {
        duration: Duration,
        /// How long each frame has waited in the queue of the link.
        queue_delays: Vec<Duration>,
    }

    impl Sender {
        fn new() -> Self {
            let now = Instant::now();
            let window = CongestionWindow::new(now);
            Self { window, now }
        }

        fn transfer(&mut self, link: Link, megabytes: usize) -> Transfer {
            let began = self.now;
            let frame_time = Duration::from_secs_f64(ACK_BYTES as f64 / link.bytes_per_second);
            let frames = megabytes * 1_000_000 / ACK_BYTES;

            let mut queue_delays = Vec::new();
            let mut busy_until = began;
            let mut acks = VecDeque::new();
            loop {
                while queue_delays.len() < frames && self.window.available(self.now) >= ACK_BYTES {
                    self.window.on_send(self.now, ACK_BYTES);
                    queue_delays.push(busy_until - self.now);
                    busy_until = busy_until.max(self.now) + frame_time;
                    acks.push_back(busy_until + Duration::from_millis(link.rtt_millis));
                }
                let Some(arrival) = acks.pop_front() else {
                    break;
                };
                self.now = arrival;
                self.window.on_ack(arrival).unwrap();
            }
            Transfer {
                duration: self.now - began,
                queue_delays,
            }
        }
    }

    fn has_short_queue(delays: &[Duration]) -> bool {
        delays.iter().all(|delay| delay.as_millis() < 200)
    }

    #[test]
    fn the_window_grows_on_a_distant_link_also_if_that_was_near_before() {
        let mut sender = Sender::new();
        assert!(sender.transfer(DISTANT, 24).duration < Duration::from_secs(2));

        sender.transfer(LAN, 24);
        sender.now += IDLE_RESET;
        assert!(sender.transfer(DISTANT, 24).duration < Duration::from_secs(2));
    }

    #[test]
    fn a_narrow_link_is_used_fully_and_keeps_a_short_queue() {
        let mut sender = Sender::new();
        sender.transfer(DISTANT, 24);
        sender.now += IDLE_RESET;

        let transfer = sender.transfer(NARROW, 10);
        assert!(has_short_queue(&transfer.queue_delays));
        assert!(transfer.duration < Duration::from_secs(55));
    }

    #[test]
    fn the_window_shrinks_if_the_link_narrows_during_a_transfer() {
        let mut sender = Sender::new();
        sender.transfer(DISTANT, 24);

        let delays = sender.transfer(NARROW, 10).queue_delays;
        let (first_window, rest) = delays.split_at(MAX_WINDOW / ACK_BYTES);
        assert!(!has_short_queue(first_window));
        assert!(has_short_queue(rest));
    }

    #[tokio::test]
    async fn both_ends_can_write_before_either_reads() {
        let exchange = async |socket, seed: usize| {
            let data: Vec<u8> = (0..200_000).map(|index| (index % seed) as u8).collect();
            let mut connection = CongestionControlled::new(socket);
            connection.write_all(&data).await.unwrap();
            connection.flush().await.unwrap();

            let mut received = vec![0; data.len()];
            connection.read_exact(&mut received).await.unwrap();
            (data, received, connection)
        };

        // A buffer of an odd size also splits the headers of frames.
        for buffer_bytes in [7, 1 << 20] {
            let (left, right) = duplex(buffer_bytes);
            let (left, right) = tokio::join!(exchange(left, 251), exchange(right, 241));
            assert!(left.0 == right.1 && right.0 == left.1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_waits_for_acknowledgements_and_rejects_excess_ones() {
        let (socket, mut remote) = duplex(1 << 20);
        let mut connection = CongestionControlled::new(socket);
        connection.write_all(&vec![0; MIN_WINDOW]).await.unwrap();
        let blocked = tokio::time::timeout(IDLE_RESET, connection.write_all(&[0])).await;
        assert!(blocked.is_err());

        remote.write_all(&ACK_FRAME.repeat(3)).await.unwrap();
        let error = connection.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
