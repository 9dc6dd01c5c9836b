//! Connections between simulated nodes: real gRPC over the sockets of the simulated network.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use hyper::Uri;
use hyper_util::rt::TokioIo;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use turmoil::net::{TcpListener, TcpStream};

use crate::peer::{AddressError, PeerDialer, Peers};

/// Distance between the main port and the cluster port.
pub(super) const OFFSET: u16 = 1_001;

/// Accepts connections to the cluster port of the current host.
pub(super) async fn incoming(
    main_port: u16,
) -> io::Result<ReceiverStream<io::Result<(TcpStream, Option<SocketAddr>)>>> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, main_port + OFFSET)).await?;
    let (sender, receiver) = mpsc::channel(16);
    tokio::spawn(async move {
        loop {
            let accepted = listener
                .accept()
                .await
                .map(|(stream, from)| (stream, Some(from)));
            if sender.send(accepted).await.is_err() {
                return;
            }
        }
    });
    Ok(ReceiverStream::new(receiver))
}

/// Calls other nodes like the product does, but over the simulated network.
pub(super) struct SimulatedCalls(pub(super) Arc<Peers>);

impl PeerDialer for SimulatedCalls {
    fn channel(&self, address: &str) -> Result<Channel, AddressError> {
        self.0.channel_over(tower::service_fn(dial), address)
    }
}

async fn dial(to: Uri) -> io::Result<TokioIo<TcpStream>> {
    let to = to.authority().map(ToString::to_string).unwrap_or_default();
    // The connector of the product has the same timeout.
    Ok(TokioIo::new(
        timeout(Duration::from_secs(2), TcpStream::connect(to)).await??,
    ))
}
