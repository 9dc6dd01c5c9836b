//! Counts lost writes. Each write creates a config or a persistent instance of its own, so no later
//! write can hide its loss. After a while it is read back, and then removed.
//!
//! This needs no strong reads, so it works with each registry that speaks the Nacos protocol.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use compact_str::format_compact;
use parking_lot::Mutex;
use reqwest::Method;
use roster_model::md5_of;

use super::{
    ServiceAndAddress,
    beats::instance_query,
    persistent::{RegisterKind, retry_read},
    push_checker::find,
    writer::{FIRST_PORT, Writer},
};
use crate::{
    journal::{AcknowledgedWrite, VerifiedWrite},
    judge::Period,
    promise::{Deadline, Promise},
};

/// The service of the instances, and the group of the configs.
pub(super) const LEDGER: &str = "chaos-ledger";
/// The pause between two entries of one writer.
pub(crate) const WRITE_INTERVAL: Duration = Duration::from_millis(250);
/// How many seconds an entry stays before it is read back.
const RETENTION: f64 = 20.0;
/// The names repeat after so many entries, so that the history of configs stays small.
const NAMES: u16 = 500;
/// One of so many entries is not removed. The number is odd, so that both kinds are among them.
const KEPT_ONE_IN: u16 = 9;

#[derive(Clone, Copy)]
struct LedgerEntry {
    kind: RegisterKind,
    number: u16,
    acknowledged: f64,
}

/// The entries of one writer that have not been read back yet.
pub(super) struct Ledger {
    writer: Writer,
    entries: Mutex<VecDeque<LedgerEntry>>,
    /// Entries that were read back, and that each node must have at the end. By their number.
    kept: Mutex<BTreeMap<u16, LedgerEntry>>,
}

impl Ledger {
    pub(super) fn new(writer: Writer) -> Self {
        Self {
            writer,
            entries: Mutex::default(),
            kept: Mutex::default(),
        }
    }

    /// Writes entries. Never completes.
    pub(super) async fn append(self: Arc<Self>) {
        let Writer { journal, node, .. } = &self.writer;
        for number in (1..=NAMES).cycle() {
            // A name must not be used again before its entry is removed.
            while self.entries.lock().len() >= usize::from(NAMES - 2) {
                self.writer.target.pause(WRITE_INTERVAL).await;
            }

            let kind = if number % 2 == 0 && self.writer.may_persist_instances {
                RegisterKind::Instance
            } else {
                RegisterKind::Config
            };
            let mut target = self.target(kind, number);
            if number % 4 == 1 {
                // This condition also holds for a config that does not exist, and for a retry.
                target += &format!("&casMd5={}", md5_of(&content(number)));
            }
            let sent = journal.seconds();
            self.writer
                .write(deadline(kind), Method::POST, &target)
                .await;

            let at = journal.seconds();
            self.entries.lock().push_back(LedgerEntry {
                kind,
                number,
                acknowledged: at,
            });
            journal.records().writes.push(AcknowledgedWrite {
                sent,
                at,
                node: *node,
            });
            self.writer.target.pause(WRITE_INTERVAL).await;
        }
    }

    /// Reads old entries back, and removes them. Never completes.
    pub(super) async fn retire(self: Arc<Self>) {
        loop {
            let oldest = self.entries.lock().front().copied();
            if let Some(entry) = oldest
                && self.writer.journal.seconds() - entry.acknowledged >= RETENTION
                && self.verify(entry).await.is_ok()
            {
                self.entries.lock().pop_front();
                if entry.number % KEPT_ONE_IN == 0 {
                    self.kept.lock().insert(entry.number, entry);
                    continue;
                }
                let target = self.target(entry.kind, entry.number);
                self.writer
                    .write(deadline(entry.kind), Method::DELETE, &target)
                    .await;
            } else {
                self.writer.target.pause(WRITE_INTERVAL).await;
            }
        }
    }

    /// Reads the remaining entries back, after the other tasks have been stopped.
    pub(super) async fn verify_rest(&self) -> Result<()> {
        let entries = std::mem::take(&mut *self.entries.lock());
        for entry in entries {
            retry_read(|| self.verify(entry)).await?;
        }

        for node in 0..self.writer.target.nodes.len() {
            if let Err(error) = retry_read(|| self.check_kept_entries(node)).await {
                self.writer
                    .journal
                    .violated(Promise::OneView, format!("{error:#}"));
                break;
            }
        }
        Ok(())
    }

    /// Fails if a node lacks old entries, for example those that it missed while it was down.
    async fn check_kept_entries(&self, node: usize) -> Result<()> {
        let kept = self.kept.lock().clone();
        for entry in kept.into_values() {
            ensure!(
                self.is_at(node, entry).await?,
                "node {} lacks a write that was acknowledged at {:.1} s",
                node + 1,
                entry.acknowledged
            );
        }
        Ok(())
    }

    /// Records whether an entry is lost. Fails if that is not known yet.
    async fn verify(&self, entry: LedgerEntry) -> Result<()> {
        let is_lost = !self.is_at_any_node(entry).await?;

        let Writer { journal, node, .. } = &self.writer;
        let stored = Period::new(entry.acknowledged, journal.seconds());
        journal
            .records()
            .verified
            .push(VerifiedWrite { stored, is_lost });
        if is_lost {
            let noun = match entry.kind {
                RegisterKind::Config => "config",
                RegisterKind::Instance => "persistent instance",
            };
            let what = format!(
                "no node has the {noun} that node {} acknowledged at {:.1} s",
                node + 1,
                stored.from
            );
            journal.violated(Promise::Durable, what);
        }
        Ok(())
    }

    /// One node may lag, so only all nodes together can say no. Fails if one of them is needed for
    /// that, and does not answer.
    async fn is_at_any_node(&self, entry: LedgerEntry) -> Result<bool> {
        let count = self.writer.target.nodes.len();
        let mut answer = Ok(false);
        for step in 0..count {
            match self.is_at((self.writer.node + step) % count, entry).await {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                Err(error) => answer = Err(error),
            }
        }
        answer
    }

    async fn is_at(&self, node: usize, entry: LedgerEntry) -> Result<bool> {
        let cluster = &self.writer.target;
        if entry.kind == RegisterKind::Instance {
            let list = cluster.list(node, LEDGER).await?;
            return Ok(find(&list, &self.address(entry.number)).is_some());
        }

        let main = &cluster.nodes[node].main;
        let target = self.target(entry.kind, entry.number);
        match cluster
            .http
            .call(Method::GET, main, &target, Bytes::new())
            .await?
        {
            (200, body) => Ok(body == content(entry.number)),
            (404, _) => Ok(false),
            (status, _) => bail!("{main} answers the read of a config with status {status}"),
        }
    }

    fn address(&self, number: u16) -> ServiceAndAddress {
        (
            LEDGER.into(),
            format_compact!("127.0.4.{}", self.writer.node + 1),
            FIRST_PORT + number,
        )
    }

    /// The path and query that write, read or remove an entry.
    fn target(&self, kind: RegisterKind, number: u16) -> String {
        match kind {
            RegisterKind::Instance => {
                format!(
                    "/v1/ns/instance?ephemeral=false&{}",
                    instance_query(&self.address(number), 1)
                )
            }
            RegisterKind::Config => format!(
                "/v1/cs/configs?group={LEDGER}&dataId={}-{number}&content={}",
                self.writer.node + 1,
                content(number)
            ),
        }
    }
}

fn content(number: u16) -> String {
    format!("entry-{number}")
}

fn deadline(kind: RegisterKind) -> Deadline {
    match kind {
        RegisterKind::Config => Deadline::ConfigWrite,
        RegisterKind::Instance => Deadline::PersistentWrite,
    }
}
