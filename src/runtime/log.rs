//! The log of this process. Its levels can be changed while it runs.
//!
//! Users send debug logs to maintainers. So events name things, but never have a body, a query, a
//! header with a login, or the text of a rejection, which may quote any of these. Text that a
//! client has chosen goes through [`Quoted`]. The events with [`AUDIT_TARGET`] are the exception.
//!
//! In the fields of an event, another node is `peer`, and a cause is `reason` or `error`.
//!
//! Standard error can block, so only the thread of a [`WriteQueue`] writes to it. Messages for the
//! terminal and panics take the same way as events, which keeps all lines in their order.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    fmt,
    io::{self, IsTerminal, Write},
    panic::{self, PanicHookInfo},
    sync::Arc,
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use roster_platform::systemd::{self, Priority};
use tracing::{Level, Metadata};
use tracing_subscriber::{
    Layer, Registry,
    field::RecordFields,
    filter::{LevelFilter, ParseError, Targets},
    fmt::{
        FormatFields, MakeWriter,
        format::{DefaultFields, Writer},
        time::{FormatTime, SystemTime},
    },
    layer::SubscriberExt,
    reload,
    util::{SubscriberInitExt, TryInitError},
};

use crate::metrics::Meter;
use crate::write_queue::{
    QueueKind, QueueLimits, Record, Sink, WriteProgress, WriteQueue, flush_write_queues,
};

/// The queue holds about 2,000 lines. The timeout is short, because any thread may log, including
/// that of Raft.
const QUEUE_LIMITS: QueueLimits = QueueLimits {
    capacity: 256 * 1024,
    stall_timeout: Duration::from_secs(1),
};

/// The message of the line that stands for dropped lines.
const GAP_MESSAGE: &str = "lines are missing here, because the log could not be written";

/// Names of loggers, with the module that each stands for. Some are names of Nacos, the others are
/// modules of Roster.
const LOGGERS: [(&str, &str); 10] = [
    ("roster", "roster"),
    ("core", "roster"),
    ("naming-main", "roster"),
    ("naming-push", "roster_runtime::connection"),
    ("remote", "roster_runtime::connection"),
    ("roster::runtime::connection", "roster_runtime::connection"),
    ("roster::api::nacos::grpc", "roster_api::nacos::grpc"),
    ("roster::api::http", "roster_api::http"),
    ("roster::runtime", "roster_runtime"),
    ("roster::server", "roster::server"),
];

/// Crates that log many details that are only useful for their authors.
const NOISY_CRATES: [&str; 3] = ["kube", "openraft", "sled"];

/// The target of the events that repeat the audit log. They have the parameters of requests, so
/// no level turns them on, but only a filter that names this target.
pub const AUDIT_TARGET: &str = "audit";

/// So many characters of a client's text are logged.
const QUOTED_CHARS: usize = 256;

/// Shows text that a client has chosen: in quotes, with line breaks and other control characters
/// escaped, and cut if it is long. So the client cannot forge a line or a field of the log.
pub struct Quoted<'a>(pub &'a dyn fmt::Display);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.0.to_string();
        match text.char_indices().nth(QUOTED_CHARS) {
            Some((end, _)) => write!(out, "{:?}...", &text[..end]),
            None => write!(out, "{text:?}"),
        }
    }
}

/// Formats the message and the fields of an event as text, with control characters escaped. So an
/// event is always one line, whatever a client or a probed server has put into it.
struct EscapedFields;

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'a>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;

        for character in text.chars() {
            if character.is_control() || matches!(character, '\u{2028}' | '\u{2029}') {
                write!(writer, "{}", character.escape_default())?;
            } else {
                writer.write_char(character)?;
            }
        }
        Ok(())
    }
}

/// Why the log cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The setting `log` is invalid.
    #[error("setting `log`: `{0}` is not a log filter: {1}")]
    Filter(String, ParseError),
    /// A part of the setting `log` has no module, and is not a level.
    #[error("setting `log`: `{0}` is not a level. Use error, warn, info, debug or trace")]
    Level(String),
    /// The process already has a log.
    #[error("cannot install the log: {0}")]
    Install(#[from] TryInitError),
    /// The thread that writes the log cannot be started.
    #[error("cannot start the thread of the log: {0}")]
    Thread(io::Error),
}

/// The setting `log`, parsed.
#[derive(Clone, Debug, PartialEq)]
pub struct LogFilter(Targets);

/// A message for standard error, with its newline.
struct Line {
    priority: Priority,
    text: Vec<u8>,
}

impl Record for Line {
    fn heap_bytes(&self) -> usize {
        self.text.capacity()
    }

    fn entries(&self) -> u64 {
        1
    }
}

/// Writes the queued lines to standard error.
struct StderrSink {
    is_json: bool,
}

impl Sink<Line> for StderrSink {
    fn write(&mut self, line: Line, _: &WriteProgress) -> io::Result<()> {
        systemd::stderr(line.priority).write_all(&line.text)
    }

    /// Formats the line like an event. A real event would go to the end of the queue, and the
    /// filter could hide it.
    fn write_gap(&mut self, missing: u64, _: &WriteProgress) -> io::Result<()> {
        let target = module_path!();
        let mut time = String::new();
        SystemTime
            .format_time(&mut Writer::new(&mut time))
            .map_err(io::Error::other)?;

        let mut stderr = systemd::stderr(Priority::Warning);
        if self.is_json {
            let fields = format!(r#"{{"message":"{GAP_MESSAGE}","missing":{missing}}}"#);
            writeln!(
                stderr,
                r#"{{"timestamp":"{time}","level":"WARN","fields":{fields},"target":"{target}"}}"#
            )
        } else {
            writeln!(
                stderr,
                "{time}  WARN {target}: {GAP_MESSAGE} missing={missing}"
            )
        }
    }
}

/// Queues events, each with the priority of its level.
struct EventQueue(Arc<WriteQueue<Line>>);

impl<'a> MakeWriter<'a> for EventQueue {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> Self::Writer {
        LineWriter {
            queue: &self.0,
            priority: Priority::Info,
        }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        let priority = match *event.level() {
            Level::ERROR => Priority::Error,
            Level::WARN => Priority::Warning,
            Level::INFO => Priority::Info,
            _ => Priority::Debug,
        };
        LineWriter {
            queue: &self.0,
            priority,
        }
    }
}

/// Queues each write as one [`Line`]. The formatter writes an event in one piece.
struct LineWriter<'a> {
    queue: &'a WriteQueue<Line>,
    priority: Priority,
}

impl Write for LineWriter<'_> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let line = Line {
            priority: self.priority,
            text: text.to_vec(),
        };
        self.queue.push(line).wait_for_room();
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Queues the message of a panic, which Rust would write directly to standard error. Then flushes,
/// because the process may end now.
fn report_panic(queue: &WriteQueue<Line>, panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let name = thread.name().unwrap_or("<unnamed>");
    let backtrace = Backtrace::capture();
    let text = if backtrace.status() == BacktraceStatus::Captured {
        format!("thread '{name}' {panic}\nstack backtrace:\n{backtrace}")
    } else {
        format!("thread '{name}' {panic}\n")
    };

    let line = Line {
        priority: Priority::Error,
        text: text.into_bytes(),
    };
    queue.push(line).wait_for_room();
    flush_write_queues();
}

/// The log with its current levels.
pub struct Log {
    /// The filter from the settings.
    configured: Mutex<LogFilter>,
    /// The filter in use: the configured one, and the levels that operators have set since.
    handle: reload::Handle<Targets, Registry>,
    queue: Arc<WriteQueue<Line>>,
}

impl Log {
    /// Installs the global log of this process, which writes to standard error: plain text, or one
    /// JSON object per line. Fails if the process has a log already.
    ///
    /// Lines are written in the background, so call [`flush_write_queues`] before the process ends.
    pub fn install(filter: LogFilter, json: bool, meter: &Meter) -> Result<Self, LogError> {
        let queue = start_queue(json, meter).map_err(LogError::Thread)?;

        let (parsed, handle) = reload::Layer::new(filter.0.clone());
        let lines = tracing_subscriber::fmt::layer()
            .with_ansi(io::stderr().is_terminal())
            .with_writer(EventQueue(queue.clone()));
        let lines = if json {
            lines.json().boxed()
        } else {
            lines.fmt_fields(EscapedFields).boxed()
        };
        tracing_subscriber::registry()
            .with(parsed)
            .with(lines)
            .try_init()?;

        let panic_queue = queue.clone();
        panic::set_hook(Box::new(move |panic| report_panic(&panic_queue, panic)));

        Ok(Self {
            configured: Mutex::new(filter),
            handle,
            queue,
        })
    }

    /// Queues a line as it is, whatever the filter. It is never dropped and the call never waits,
    /// so this is only for the few messages about the start and the end of the process.
    pub fn print(&self, priority: Priority, line: fmt::Arguments<'_>) {
        let text = format!("{line}\n").into_bytes();
        self.queue.force_push(Line { priority, text });
    }

    /// Uses `filter` if it differs from the configured one. That ends the levels from
    /// [`Self::set`], which would hide the change.
    pub fn configure(&self, filter: LogFilter) {
        let mut configured = self.configured.lock();
        if *configured == filter {
            return;
        }
        match self.handle.reload(filter.0.clone()) {
            Ok(()) => *configured = filter,
            Err(error) => tracing::warn!(%error, "log filter not set"),
        }
    }

    /// Sets the level of a logger, overriding the setting `log` until that changes. `logger` is a
    /// name or a module in `LOGGERS`. Unknown loggers and levels are ignored without an error.
    pub fn set(&self, logger: &str, level: &str) {
        let part = LOGGERS
            .iter()
            .find(|(name, part)| *name == logger || *part == logger)
            .map(|(_, part)| *part);
        let (Some(part), Ok(level)) = (part, level.parse::<LevelFilter>()) else {
            return;
        };
        let changed = self
            .handle
            .modify(|targets| targets.extend([(part, level)]));
        match changed {
            Ok(()) => tracing::info!(part, %level, "log level set"),
            Err(error) => tracing::warn!(part, %error, "log level not set"),
        }
    }
}

/// Starts the thread that writes to standard error.
fn start_queue(is_json: bool, meter: &Meter) -> io::Result<Arc<WriteQueue<Line>>> {
    WriteQueue::start(QueueKind::Log, QUEUE_LIMITS, StderrSink { is_json }, meter).map(Arc::new)
}

impl LogFilter {
    /// The filter that applies if the setting `log` is missing or empty.
    pub const DEFAULT: &str = "info";

    /// Parses the setting `log`. Silences some noisy libraries unless the setting names them.
    pub fn parse(filter: &str) -> Result<Self, LogError> {
        // An empty part would enable everything.
        let mut directives: Vec<&str> = filter
            .split(',')
            .map(str::trim)
            .filter(|directive| !directive.is_empty())
            .collect();
        // Templates often leave a variable empty, and `Targets` would then show only errors.
        if directives.is_empty() {
            directives.push(Self::DEFAULT);
        }

        // `Targets` would take `warning` for the name of a module.
        for directive in &directives {
            if !directive.contains('=') && directive.parse::<LevelFilter>().is_err() {
                return Err(LogError::Level((*directive).to_owned()));
            }
        }

        let parsed: Targets = directives
            .join(",")
            .parse()
            .map_err(|fault| LogError::Filter(filter.to_owned(), fault))?;

        // Asking for the details of one module must not hide the errors of the others.
        let default_level = parsed.default_level().unwrap_or(LevelFilter::WARN);
        let mut targets = parsed.clone().with_default(default_level);

        // `roster::api` also names the crate `roster_api`, so a filter need not know how the code
        // is divided into crates.
        for (target, level) in &parsed {
            targets = targets.with_target(target.replacen("roster::", "roster_", 1), level);
        }

        // The important messages of these crates reach the operator as errors of Roster. A filter
        // that names the crate shows all messages.
        for noisy in NOISY_CRATES {
            if !filter.contains(noisy) {
                targets = targets.with_target(noisy, LevelFilter::OFF);
            }
        }

        if !parsed.iter().any(|(target, _)| target == AUDIT_TARGET) {
            targets = targets.with_target(AUDIT_TARGET, LevelFilter::OFF);
        }

        Ok(Self(targets))
    }
}

#[cfg(test)]
mod tests {
    use std::{env, process};

    use super::*;

    const IS_CHILD: &str = "LOG_TEST_IS_CHILD";

    /// A process has only one log, so this runs the current test again as a child, with the
    /// variable `IS_CHILD`. Returns what the child has logged.
    fn log_of_child() -> String {
        let thread = thread::current();
        let output = process::Command::new(env::current_exe().expect("this program"))
            .args(["--exact", thread.name().expect("the name of this test")])
            .env(IS_CHILD, "1")
            .output()
            .expect("runs");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    #[test]
    fn a_panic_follows_the_earlier_lines_and_is_written_before_the_process_ends() {
        const LINES: usize = 5_000;

        if env::var_os(IS_CHILD).is_some() {
            let filter = LogFilter::parse("info").expect("a filter");
            let log = Log::install(filter, false, &Meter::default()).expect("the first log");
            for number in 0..LINES {
                log.print(Priority::Info, format_args!("{number}"));
            }
            let _ = panic::catch_unwind(|| panic!("a bug"));
            process::exit(1);
        }

        let text = log_of_child();
        let (before, panic) = text.split_once("thread '").expect("a panic");
        assert!(before.lines().eq((0..LINES).map(|line| line.to_string())));
        assert!(panic.contains("a bug"), "{panic}");
    }

    #[test]
    fn no_message_or_field_can_begin_a_line() {
        if env::var_os(IS_CHILD).is_some() {
            let filter = LogFilter::parse("info").expect("a filter");
            let _log = Log::install(filter, false, &Meter::default()).expect("the first log");
            let text = "a\r\nb";
            let _span = tracing::info_span!("span", %text).entered();
            tracing::info!(reason = %text, "{text}");
            return flush_write_queues();
        }

        let log = log_of_child();
        assert_eq!(log.lines().count(), 1, "{log}");
        assert_eq!(log.matches(r"a\r\nb").count(), 3, "{log}");
    }

    #[test]
    fn a_level_that_was_set_replaces_the_configured_one() {
        let shown = |filter: &str, levels: &[(&'static str, LevelFilter)]| {
            let filter = LogFilter::parse(filter).expect("a filter");
            let (_layer, handle) = reload::Layer::new(filter.0.clone());
            let log = Log {
                configured: Mutex::new(filter.clone()),
                handle,
                queue: start_queue(false, &Meter::default()).expect("a thread"),
            };
            for (logger, level) in levels {
                log.set(logger, &level.to_string());
            }
            // A reload with the same setting keeps these levels.
            log.configure(filter);

            let mut directives: Vec<String> = log
                .handle
                .clone_current()
                .expect("a filter")
                .to_string()
                .split(',')
                .map(str::to_owned)
                .collect();
            directives.sort();
            directives
        };
        assert_eq!(
            shown("info", &[]),
            ["audit=off", "info", "kube=off", "openraft=off", "sled=off"]
        );
        assert_eq!(
            shown("info,openraft=debug,sled=info", &[]),
            [
                "audit=off",
                "info",
                "kube=off",
                "openraft=debug",
                "sled=info"
            ]
        );
        assert!(
            shown("info", &[("roster", LevelFilter::DEBUG)]).contains(&"roster=debug".to_owned())
        );
        assert!(
            shown("warn,roster=info", &[("roster", LevelFilter::OFF)])
                .contains(&"roster=off".to_owned())
        );
    }

    #[test]
    fn a_filter_by_module_applies_to_the_crate_of_that_module() {
        let enables = |filter, target| {
            LogFilter::parse(filter)
                .expect("a filter")
                .0
                .would_enable(target, &tracing::Level::DEBUG)
        };
        for filter in [
            "info,roster=debug",
            "info,roster::runtime::log=debug",
            "info,roster_runtime=debug",
        ] {
            assert!(enables(filter, module_path!()), "{filter}");
        }
        assert!(enables(
            "info,roster::server=debug",
            "roster::server::transport"
        ));
        assert!(!enables("info,roster::api=debug", module_path!()));
    }

    #[test]
    fn warnings_are_hidden_only_on_request() {
        for (text, is_shown) in [
            ("", true),
            (" , ", true),
            ("roster_cluster=debug", true),
            ("off,roster_cluster=debug", false),
            ("error", false),
        ] {
            let filter = LogFilter::parse(text).expect("a filter");
            assert_eq!(
                filter.0.would_enable("roster_api", &Level::WARN),
                is_shown,
                "{text}"
            );
        }
    }

    #[test]
    fn the_audit_trail_is_logged_only_if_the_filter_names_it() {
        for (text, is_shown) in [
            ("trace", false),
            ("info,roster_auth::audit=debug", false),
            ("warn,audit=info", true),
        ] {
            let filter = LogFilter::parse(text).expect("a filter");
            assert_eq!(
                filter.0.would_enable(AUDIT_TARGET, &Level::INFO),
                is_shown,
                "{text}"
            );
        }
    }

    #[test]
    fn an_invalid_filter_is_rejected_with_its_text() {
        let rejected = LogFilter::parse("roster=loud")
            .expect_err("no level")
            .to_string();
        assert!(
            rejected.starts_with("setting `log`: `roster=loud` is not a log filter"),
            "{rejected}"
        );
    }

    #[test]
    fn the_text_of_a_client_is_escaped_and_cut() {
        assert_eq!(Quoted(&"a\n\"\x1b").to_string(), r#""a\n\"\u{1b}""#);

        let longest = "订".repeat(QUOTED_CHARS);
        let too_long = format!("{longest}单");
        assert_eq!(Quoted(&too_long).to_string(), format!("\"{longest}\"..."));
    }
}
