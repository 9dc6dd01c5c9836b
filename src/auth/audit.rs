//! The audit trail: who changed what on this node.
//!
//! The entries are lines of JSON in two files in the data directory. When the newer file is full,
//! it is merged into the older one. Each pair of user and operation keeps its newest entries, and
//! whoever has the most loses the most. So nobody can push the entries of others out of the trail.

use std::{
    collections::{BTreeSet, HashMap},
    fs::{self, File},
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_model::{Language, Millis, phrase};
use roster_platform::files::FileCursor;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A full file has this many bytes. There are two files.
const FILE_BYTES: u64 = 16 * 1024 * 1024;
/// The longest entry, in bytes. Longer ones are stored without their longest values.
const ENTRY_BYTES: usize = 64 * 1024;
const NEWER: &str = "audit";
const MERGED: &str = "audit.new";
const OLDER: &str = "audit.old";

/// A change, or refused requests of one kind within a minute.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// Wall clock time in milliseconds since 1970.
    pub at: Millis,
    /// The user. None if nobody had to log in.
    pub user: Option<CompactString>,
    /// Address of the client.
    pub from: IpAddr,
    /// Name and version of the client software. May be empty.
    pub agent: CompactString,
    /// Name of the operation.
    pub operation: CompactString,
    /// What it was for, such as `public:DEFAULT_GROUP:naming/orders`.
    pub target: CompactString,
    /// The parameters of the request, without passwords and keys.
    pub request: Value,
    /// What was there before, as far as it changed. Null if that is unknown.
    pub before: Value,
    /// What was there afterwards, as far as it changed.
    pub after: Value,
    /// HTTP status of the response. With 504 it is unknown whether the change was made.
    pub status: u16,
    /// The number of requests.
    pub count: u64,
}

impl AuditEntry {
    /// Describes the entry in one line: the old and new values if they are known, and otherwise
    /// what was requested and how that ended.
    pub fn summary(&self, language: Language) -> String {
        let Self {
            request,
            before,
            after,
            status,
            count,
            ..
        } = self;
        let asked = request
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, value)| format!("{name}={value}"));
        let asked = asked.collect::<Vec<_>>().join(" ");
        let members = |value: &Value| value.as_object().cloned().unwrap_or_default();
        let old = members(before);
        let new = members(after);
        if before == after || (400..500).contains(status) {
            return match status {
                _ if *count > 1 => phrase!(language, "refused-times", count, asked),
                400..500 => phrase!(language, "refused", asked),
                500.. => phrase!(language, "failed-or-unknown", asked),
                _ if before.is_null() => asked,
                _ => phrase!(language, "no-visible-change", asked),
            };
        } else if old.is_empty() && new.is_empty() {
            return format!("{before} -> {after}");
        }
        let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
        let shown = |value: Option<&Value>| {
            value.map_or_else(|| phrase!(language, "nothing"), Value::to_string)
        };
        let changes = names.into_iter().map(|name| {
            format!(
                "{name}: {} -> {}",
                shown(old.get(name)),
                shown(new.get(name))
            )
        });
        changes.collect::<Vec<_>>().join(", ")
    }
}

/// Which entries to read. Texts that are empty match everything.
#[derive(Clone, Debug, Default)]
pub struct AuditFilter {
    /// A part of the target.
    pub target: CompactString,
    /// The user.
    pub user: CompactString,
    /// The name of the operation.
    pub operation: CompactString,
    /// Only entries of this many milliseconds until now. 0 for all.
    pub within: Millis,
    /// The maximum number of entries. 0 for the default of 1,000.
    pub limit: usize,
}

impl AuditFilter {
    const LIMIT: usize = 1_000;

    /// The maximum number of entries to return: the requested limit, but at most 1,000, which is
    /// also the default.
    pub fn limit(&self) -> usize {
        if self.limit == 0 {
            Self::LIMIT
        } else {
            self.limit.min(Self::LIMIT)
        }
    }

    /// Whether an entry meets all conditions of the filter. `now` is the wall clock time.
    fn matches(&self, now: Millis, entry: &AuditEntry) -> bool {
        (self.within == 0 || entry.at >= now.saturating_sub(self.within))
            && entry.target.contains(self.target.as_str())
            && (self.user.is_empty() || entry.user.as_ref() == Some(&self.user))
            && (self.operation.is_empty() || entry.operation == self.operation)
    }
}

/// The audit trail of a node.
pub struct AuditTrail {
    dir: PathBuf,
    /// A file that has this many bytes is full.
    file_bytes: u64,
    /// For one writer at a time.
    writing: Mutex<()>,
}

/// Entries that are written when they are dropped. A node that stops drops the blocking tasks that
/// have not begun.
struct UnwrittenEntries(Arc<AuditTrail>, Vec<AuditEntry>);

impl Drop for UnwrittenEntries {
    /// Appends the entries to the audit trail, which blocks on the disk. A failure is only logged.
    fn drop(&mut self) {
        if let Err(error) = self.0.append(std::mem::take(&mut self.1)) {
            tracing::error!(%error, "cannot write the audit trail; changes are missing there");
        }
    }
}

impl AuditTrail {
    /// Creates the audit trail whose files are in the data directory `dir`. No file is opened yet.
    pub(crate) fn new(dir: &Path) -> Arc<Self> {
        Arc::new(Self {
            dir: dir.to_owned(),
            file_bytes: FILE_BYTES,
            writing: Mutex::new(()),
        })
    }

    /// Appends entries, and returns when the operating system has them, without waiting for a sync.
    /// They are written even if the caller stops waiting. A failure is only logged, because the
    /// changes are already made.
    pub async fn write(self: &Arc<Self>, entries: Vec<AuditEntry>) {
        let entries = UnwrittenEntries(self.clone(), entries);
        // An error means that the node stops. The entries are written then, too.
        let _ = tokio::task::spawn_blocking(move || drop(entries)).await;
    }

    /// Appends entries to the newer file as lines of JSON, and shortens oversized entries. If the
    /// file is full, merges it into the older file first. Blocks on the disk.
    fn append(&self, entries: Vec<AuditEntry>) -> io::Result<()> {
        let mut lines = Vec::new();
        for mut entry in entries {
            let begin = lines.len();
            serde_json::to_writer(&mut lines, &entry)?;
            if lines.len() - begin > ENTRY_BYTES {
                lines.truncate(begin);
                shorten(&mut entry.request);
                shorten(&mut entry.before);
                shorten(&mut entry.after);
                serde_json::to_writer(&mut lines, &entry)?;
            }
            lines.push(b'\n');
        }
        let _turn = self.writing.lock();
        let newer = self.dir.join(NEWER);
        let mut file = File::options()
            .create(true)
            .read(true)
            .append(true)
            .open(&newer)?;
        // A crash or a full disk may have cut the last line. It must not swallow the next entry.
        let mut last_byte = [0];
        let read = FileCursor::new(&file, file.metadata()?.len().saturating_sub(1))
            .read(&mut last_byte)?;
        if read > 0 && last_byte != *b"\n" {
            file.write_all(b"\n")?;
        }
        if file.metadata()?.len() >= self.file_bytes {
            self.merge()?;
            file = File::options().create(true).append(true).open(&newer)?;
        }
        file.write_all(&lines)
    }

    /// Merges both files into the older file. To make room, the pairs of user and operation with
    /// the most bytes lose their oldest entries.
    fn merge(&self) -> io::Result<()> {
        let owner = |entry: AuditEntry| {
            (
                entry.user,
                if entry.status == 403 {
                    None
                } else {
                    Some(entry.operation)
                },
            )
        };
        let mut sizes = HashMap::new();
        for line in self.lines()? {
            let (entry, line) = line?;
            *sizes.entry(owner(entry)).or_default() += line.len() as u64;
        }
        let share = fair_share(sizes.values().copied().collect(), self.file_bytes);
        let mut merged = BufWriter::new(File::create(self.dir.join(MERGED))?);
        for line in self.lines()? {
            let (entry, line) = line?;
            match sizes.get_mut(&owner(entry)) {
                Some(size) if *size > share => *size -= line.len() as u64,
                _ => merged.write_all(&line)?,
            }
        }
        merged.into_inner()?.sync_all()?;
        fs::rename(self.dir.join(MERGED), self.dir.join(OLDER))?;
        fs::remove_file(self.dir.join(NEWER))
    }

    /// The entries of both files, the oldest first, each with its raw line including the newline.
    /// Skips missing files and lines that cannot be parsed.
    fn lines(&self) -> io::Result<impl Iterator<Item = io::Result<(AuditEntry, Vec<u8>)>>> {
        let files = [OLDER, NEWER]
            .map(|name| File::open(self.dir.join(name)))
            .into_iter();
        let files = files.filter(|file| {
            !file
                .as_ref()
                .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        });
        let files = files.collect::<io::Result<Vec<File>>>()?;
        // The last line is incomplete if the machine failed while it was written.
        let parse = |line: Vec<u8>| {
            Some((
                serde_json::from_slice(&line).ok()?,
                [line, vec![b'\n']].concat(),
            ))
        };
        let lines = files
            .into_iter()
            .flat_map(|file| BufReader::new(file).split(b'\n'));
        Ok(lines.filter_map(move |line| line.map(parse).transpose()))
    }

    /// The newest matching entries, up to the filter's limit, the newest first. `now` is the wall
    /// clock time.
    pub async fn read(
        self: &Arc<Self>,
        now: Millis,
        filter: AuditFilter,
    ) -> io::Result<Vec<AuditEntry>> {
        let trail = self.clone();
        tokio::task::spawn_blocking(move || trail.find(now, &filter)).await?
    }

    /// Scans both files for the newest entries that match the filter. Blocks on the disk.
    fn find(&self, now: Millis, filter: &AuditFilter) -> io::Result<Vec<AuditEntry>> {
        let mut found = std::collections::VecDeque::new();
        let turn = self.writing.lock();
        let lines = self.lines()?;
        drop(turn);
        for line in lines {
            let (entry, _) = line?;
            if filter.matches(now, &entry) {
                found.push_front(entry);
                found.truncate(filter.limit());
            }
        }
        Ok(found.into())
    }
}

/// Shrinks a JSON value to a quarter of the size limit of an entry. An object loses its longest
/// members, so a caller cannot hide the others by padding one. Any other oversized value becomes
/// `"too long"`.
fn shorten(value: &mut Value) {
    let mut room = ENTRY_BYTES / 4;
    match value.take() {
        Value::Object(members) => {
            let mut members: Vec<_> = members
                .into_iter()
                .map(|member| (member.0.len() + member.1.to_string().len() + 4, member))
                .collect();
            members.sort_by_key(|(bytes, _)| *bytes);
            for (bytes, (name, member)) in members {
                let Some(left) = room.checked_sub(bytes) else {
                    value["..."] = "too long".into();
                    break;
                };
                room = left;
                value[name] = member;
            }
        }
        other => {
            *value = if other.to_string().len() > room {
                "too long".into()
            } else {
                other
            }
        }
    }
}

/// The number of bytes to which each of `sizes` must be capped so that their sum fits into `room`
/// (max-min fairness). `u64::MAX` if all fit as they are.
fn fair_share(mut sizes: Vec<u64>, mut room: u64) -> u64 {
    sizes.sort_unstable();
    for (index, size) in sizes.iter().enumerate() {
        let share = room / (sizes.len() - index) as u64;
        if *size > share {
            return share;
        }
        room -= size;
    }
    u64::MAX
}

/// Returns `(before, after)` without the top-level members that are equal in both. Unless both are
/// JSON objects, they are returned unchanged. So an audit entry stores only what a request has
/// changed.
pub fn differences(before: Value, after: Value) -> (Value, Value) {
    match (before, after) {
        (Value::Object(mut before), Value::Object(mut after)) => {
            let all = before.clone();
            before.retain(|key, value| after.get(key) != Some(value));
            after.retain(|key, value| all.get(key) != Some(value));
            (before.into(), after.into())
        }
        whole => whole,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn entry(at: Millis, target: &str) -> AuditEntry {
        AuditEntry {
            at,
            user: Some("ann".into()),
            from: IpAddr::from([10, 0, 0, 1]),
            agent: "roster".into(),
            operation: "updateService".into(),
            target: target.into(),
            request: json!({"serviceName": target}),
            before: Value::Null,
            after: Value::Null,
            status: 200,
            count: 1,
        }
    }

    #[tokio::test]
    async fn the_newest_entries_are_found_by_target_time_and_user() {
        let dir = tempfile::tempdir().expect("a directory");
        let trail = AuditTrail::new(dir.path());
        assert_eq!(
            trail.read(4, AuditFilter::default()).await.expect("reads"),
            []
        );
        let all = [entry(1, "orders"), entry(2, "bills"), entry(3, "orders")];
        trail.write(all.to_vec()).await;
        // An incomplete line is ignored.
        fs::write(dir.path().join(OLDER), "{\"at\":").expect("writes");
        let read = async |filter| {
            trail
                .read(4, filter)
                .await
                .expect("reads")
                .iter()
                .map(|entry| entry.at)
                .collect::<Vec<_>>()
        };
        assert_eq!(read(AuditFilter::default()).await, [3, 2, 1]);
        assert_eq!(
            read(AuditFilter {
                target: "ord".into(),
                ..AuditFilter::default()
            })
            .await,
            [3, 1]
        );
        assert_eq!(
            read(AuditFilter {
                within: 2,
                limit: 1,
                ..AuditFilter::default()
            })
            .await,
            [3]
        );
        assert_eq!(
            read(AuditFilter {
                user: "bob".into(),
                ..AuditFilter::default()
            })
            .await,
            [0; 0]
        );
    }

    #[test]
    fn an_entry_is_written_while_the_node_stops() {
        let dir = tempfile::tempdir().expect("a directory");
        let stopped = tokio::runtime::Builder::new_current_thread()
            .build()
            .expect("a runtime")
            .handle()
            .clone();
        stopped.block_on(AuditTrail::new(dir.path()).write(vec![entry(1, "orders")]));
        assert!(
            fs::read_to_string(dir.path().join(NEWER))
                .expect("is written")
                .contains("orders")
        );
    }

    #[tokio::test]
    async fn the_files_have_a_bound_and_keep_the_newest_entries() {
        let dir = tempfile::tempdir().expect("a directory");
        let file_bytes = 10 * ENTRY_BYTES as u64;
        let trail = Arc::new(AuditTrail {
            dir: dir.path().to_owned(),
            file_bytes,
            writing: Mutex::default(),
        });
        let long = AuditEntry {
            request: "x".repeat(ENTRY_BYTES - 1_000).into(),
            ..entry(0, "orders")
        };
        let rare = [
            AuditEntry {
                operation: "createUser".into(),
                ..entry(0, "rare")
            },
            AuditEntry {
                user: Some("bob".into()),
                ..entry(0, "rare")
            },
        ];
        trail.write(rare.to_vec()).await;
        for round in 0..4 {
            trail
                .write(
                    (0..11)
                        .map(|_| AuditEntry {
                            at: round,
                            ..long.clone()
                        })
                        .collect(),
                )
                .await;
        }
        let size: u64 = fs::read_dir(dir.path())
            .expect("reads")
            .map(|file| file.expect("a file").metadata().expect("known").len())
            .sum();
        assert!(size < 3 * file_bytes, "{size}");
        let kept = trail
            .read(
                4,
                AuditFilter {
                    target: "rare".into(),
                    ..AuditFilter::default()
                },
            )
            .await;
        assert_eq!(
            kept.expect("reads").len(),
            rare.len(),
            "other users and operations are not pushed out"
        );
        assert_eq!(
            trail.read(4, AuditFilter::default()).await.expect("reads")[0].at,
            3
        );
        trail
            .write(vec![AuditEntry {
                request: json!({"ip": "a", "pad": "x".repeat(ENTRY_BYTES)}),
                ..long
            }])
            .await;
        assert_eq!(
            trail.read(4, AuditFilter::default()).await.expect("reads")[0].request,
            json!({"ip": "a", "...": "too long"})
        );
    }

    #[test]
    fn a_summary_says_what_was_applied() {
        let of = |before, after, status| {
            AuditEntry {
                before,
                after,
                status,
                ..entry(0, "a")
            }
            .summary(Language::English)
        };
        assert_eq!(
            of(json!({"weight": 1}), json!({"weight": 2}), 200),
            "weight: 1 -> 2"
        );
        assert_eq!(
            of(Value::Null, json!({"name": "s"}), 200),
            r#"name: nothing -> "s""#
        );
        assert_eq!(
            of(json!(["n1"]), json!(["n1", "n2"]), 200),
            r#"["n1"] -> ["n1","n2"]"#
        );
        assert_eq!(
            of(json!({}), json!({}), 200),
            r#"no visible change: serviceName="a""#
        );
        assert_eq!(of(json!({}), json!({}), 400), r#"refused: serviceName="a""#);
        assert_eq!(of(Value::Null, Value::Null, 200), r#"serviceName="a""#);
    }

    #[test]
    fn only_what_changed_is_shown() {
        let (before, after) = (
            json!({"weight": 1, "ip": "a"}),
            json!({"weight": 2, "ip": "a", "new": true}),
        );
        assert_eq!(
            differences(before.clone(), after),
            (json!({"weight": 1}), json!({"weight": 2, "new": true}))
        );
        assert_eq!(
            differences(before.clone(), before.clone()),
            (json!({}), json!({}))
        );
        assert_eq!(
            differences(Value::Null, before.clone()),
            (Value::Null, before)
        );
    }
}
