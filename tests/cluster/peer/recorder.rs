//! A TCP proxy that records all bytes.

use std::{net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// What the proxy has passed on, over all connections.
#[derive(Clone, Default)]
pub struct Recording {
    pub to_target: Arc<Mutex<Vec<u8>>>,
    pub from_target: Arc<Mutex<Vec<u8>>>,
}

/// Passes connections on to `target`.
pub fn record(listener: TcpListener, target: SocketAddr) -> Recording {
    let recording = Recording::default();
    let Recording {
        to_target,
        from_target,
    } = recording.clone();
    tokio::spawn(async move {
        while let Ok((caller, _)) = listener.accept().await {
            let Ok(target) = TcpStream::connect(target).await else {
                continue;
            };
            let ((from_caller, to_caller), (from, to)) = (caller.into_split(), target.into_split());
            tokio::spawn(pass_on(from_caller, to, to_target.clone()));
            tokio::spawn(pass_on(from, to_caller, from_target.clone()));
        }
    });
    recording
}

async fn pass_on(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    record: Arc<Mutex<Vec<u8>>>,
) {
    let mut bytes = [0; 8_192];
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        // Before the bytes arrive, so that a test that has seen their effect finds them.
        record.lock().extend_from_slice(&bytes[..count]);
        if to.write_all(&bytes[..count]).await.is_err() {
            return;
        }
    }
}
