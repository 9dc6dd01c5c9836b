//! The command `roster instance list --watch`.
//!
//! The watch of the native API says when the service has changed. The command then reads the list
//! again and prints the difference. So filters and the protection threshold apply as they do for
//! clients, and another node can take over without losing or repeating a change.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    process::ExitCode,
    time::{Duration, SystemTime},
};

use anyhow::Context;
use console::{Alignment, measure_text_width, pad_str};
use roster_process::terminal::{say, warn};
use roster_schema::{ErrorCode, InstanceList, InstanceListParams, WatchParams, endpoints};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    ApiArgs,
    client::{open_stream, reason_of},
    failover::RequestEffect,
    failure::CommandError,
    instance::{INSTANCE_COLUMNS, instance_cells},
};

/// A node sends something every 10 s. One that is silent for this long is left.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);
/// Events within this time cause only one read of the list.
const MERGE_WINDOW: Duration = Duration::from_millis(50);
/// Pause before the watch is opened again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The command fails when no node has answered for this long.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(300);

/// The cells of each instance, by its address and cluster.
type Rows = BTreeMap<(String, String), Vec<String>>;

/// A watch, and what it has printed.
struct InstanceWatch<'a> {
    target: &'a ApiArgs,
    params: &'a InstanceListParams,
    list: InstanceList,
    /// `None` before the first output.
    printed: Option<Rows>,
    /// The width of each column so far.
    widths: Vec<usize>,
    /// Since when the output may be outdated.
    interrupted_at: Option<Instant>,
}

/// Prints `list`, and then its changes, until nobody reads the output any more.
pub(super) async fn run(
    target: &ApiArgs,
    params: &InstanceListParams,
    list: InstanceList,
) -> anyhow::Result<ExitCode> {
    let mut watch = InstanceWatch {
        target,
        params,
        list,
        printed: None,
        widths: Vec::new(),
        interrupted_at: None,
    };

    loop {
        let error = match watch.follow_one_node().await {
            Ok(output) if output.kind() == io::ErrorKind::BrokenPipe => {
                return Ok(ExitCode::SUCCESS);
            }
            Ok(output) => return Err(output).context("cannot write to standard output"),
            Err(error) => error,
        };

        // A watch that has never worked has a fault that waiting does not mend.
        if watch.printed.is_none() || !RequestEffect::Read.may_repeat_after(&error) {
            return Err(error);
        }
        match watch.interrupted_at {
            Some(since) if since.elapsed() > OUTAGE_TIMEOUT => return Err(error),
            Some(_) => {}
            None => {
                warn(format_args!(
                    "lost the watch at {}; reconnecting",
                    target.server
                ));
                watch.interrupted_at = Some(Instant::now());
            }
        }

        // A node that is cut off closes its watches, but is still ready.
        target.server.select_next();
        sleep(RETRY_PAUSE).await;
    }
}

/// Whether a part of the stream begins an event about a service, and not only has a revision or a
/// keep-alive.
fn announces_change(chunk: &[u8]) -> bool {
    let mut lines = chunk.split(|byte| *byte == b'\n');
    lines.any(|line| line == b"event: service" || line == b"event: deleted")
}

impl InstanceWatch<'_> {
    /// Prints changes until the node fails. Returns `Ok` with the error if the output fails first.
    async fn follow_one_node(&mut self) -> anyhow::Result<io::Error> {
        let request = endpoints::WATCH_SERVICES.request(&WatchParams {
            scope: self.params.service.clone(),
            last_revision: "now".into(),
        });
        let server = &self.target.server;
        let mut events = open_stream(server, &request.target(), &[], SILENCE_TIMEOUT).await?;

        // Another node may not have a change yet when this one announces it.
        let node = ApiArgs {
            server: server.only(&[server.position()]),
            json: false,
        };
        let mut has_changed = false;
        loop {
            match node.call(endpoints::LIST_INSTANCES, self.params).await {
                Ok(list) => self.list = list,
                Err(error) => match reason_of(&error) {
                    Some(ErrorCode::ServiceNotFound | ErrorCode::NamespaceNotFound) => {
                        self.list.instances.clear();
                    }
                    // A node that is cut off rejects each empty list. But its stream announces an
                    // empty service only after a real deregistration, and never after a timeout.
                    Some(ErrorCode::CutOff) if has_changed => self.list.instances.clear(),
                    Some(ErrorCode::CutOff) => {}
                    _ => return Err(error),
                },
            }

            if self.interrupted_at.take().is_some() {
                say(format_args!("watching again at {}", node.server));
            }
            if let Err(error) = self.print_changes() {
                return Ok(error);
            }

            let event = timeout(SILENCE_TIMEOUT, events.chunk()).await;
            let event = event
                .with_context(|| CommandError::unavailable("the node is silent"))?
                .with_context(|| CommandError::unavailable("the connection broke"))?
                .with_context(|| CommandError::unavailable("the node has ended the watch"))?;
            has_changed = announces_change(&event);
            let further_events = async {
                while let Ok(Some(event)) = events.chunk().await {
                    has_changed |= announces_change(&event);
                }
            };
            let _ = timeout(MERGE_WINDOW, further_events).await;
        }
    }

    /// Prints how the list differs from the output so far. In JSON, that is the whole list.
    fn print_changes(&mut self) -> io::Result<()> {
        let mut rows = Rows::new();
        for instance in &self.list.instances {
            let cells = instance_cells(instance);
            rows.insert((cells[0].clone(), cells[1].clone()), cells);
        }

        let mut lines: Vec<Vec<String>> = Vec::new();
        if self.printed.is_none() {
            let heads = ["TIME", "EVENT"].into_iter().chain(INSTANCE_COLUMNS);
            lines.push(heads.map(str::to_owned).collect());
        }
        lines.extend(describe_changes(
            &self.printed.take().unwrap_or_default(),
            &rows,
        ));
        self.printed = Some(rows);

        if lines.is_empty() {
            Ok(())
        } else if self.target.json {
            writeln!(io::stdout(), "{}", serde_json::to_string(&self.list)?)
        } else {
            self.print_aligned(&lines)
        }
    }

    /// Prints lines of cells below the earlier ones. A column only grows.
    fn print_aligned(&mut self, lines: &[Vec<String>]) -> io::Result<()> {
        for cells in lines {
            self.widths.resize(cells.len(), 0);
            for (width, cell) in self.widths.iter_mut().zip(cells) {
                *width = measure_text_width(cell).max(*width);
            }
        }

        for cells in lines {
            let mut padded = Vec::new();
            for (cell, width) in cells.iter().zip(&self.widths) {
                padded.push(pad_str(cell, *width, Alignment::Left, None));
            }
            writeln!(io::stdout(), " {}", padded.join("  ").trim_end())?;
        }
        Ok(())
    }
}

/// A line of cells for each instance that differs: the time, what has happened, and the instance.
fn describe_changes(before: &Rows, after: &Rows) -> Vec<Vec<String>> {
    #[expect(clippy::disallowed_methods, reason = "the time is for people")]
    let time = humantime::format_rfc3339_seconds(SystemTime::now());
    let line = |event: &str, cells: &[String]| {
        [&[time.to_string(), format!("{event:7}")][..], cells].concat()
    };

    let mut lines = Vec::new();
    for (key, cells) in after {
        match before.get(key) {
            None => lines.push(line("added", cells)),
            Some(former) if former != cells => lines.push(line("changed", cells)),
            Some(_) => {}
        }
    }
    for (key, cells) in before {
        if !after.contains_key(key) {
            lines.push(line("removed", cells));
        }
    }
    lines
}
