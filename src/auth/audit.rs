//! The audit log: who changed what on this node. An accepted change also takes a short form of
//! its entry into the Raft log, see [`AuditEntry::to_replicated`].
//!
//! The entries are lines of JSON in two files in the data directory. When the newer file is full,
//! it is merged into the older one. Each pair of user and operation keeps its newest entries, and
//! whoever has the most loses the most. So nobody can push the entries of others out of the trail.
//!
//! Only the thread of a [`WriteQueue`] writes the files. So a disk that hangs delays a request only
//! briefly, and an entry in the trail later says how many entries were dropped.

use std::{
    collections::{BTreeSet, HashMap},
    fs::{self, File},
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use roster_engine::membership::Cluster;
use roster_model::{AuditedRequest, Language, Millis, account_label, matches_pattern, phrase};
use roster_platform::{durable::retry_open, files::FileCursor};
use roster_runtime::{
    AUDIT_TARGET, Clock, ReadLimit,
    metrics::Meter,
    write_queue::{QueueKind, QueueLimits, Record, Sink, WriteProgress, WriteQueue},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A full file has this many bytes. There are two files.
const FILE_BYTES: u64 = 16 * 1024 * 1024;
/// The longest entry, in bytes. Longer ones are stored without their longest values.
const ENTRY_BYTES: usize = 64 * 1024;
const NEWER: &str = "audit";
const MERGED: &str = "audit.new";
const OLDER: &str = "audit.old";

/// The queue holds about 10,000 ordinary entries. The timeout is long, because the sync at the end
/// of a merge cannot report its progress.
const QUEUE_LIMITS: QueueLimits = QueueLimits {
    capacity: 4 * 1024 * 1024,
    stall_timeout: Duration::from_secs(5),
};
/// The operation of an entry that stands for dropped entries. No request has this operation.
const GAP_OPERATION: &str = "gap";
/// The status of such an entry, "Insufficient Storage".
const GAP_STATUS: u16 = 507;
/// The operation of the entry that stands for all that merges have dropped. It has the time of the
/// newest of them.
const TRIM_OPERATION: &str = "trim";

/// The member of `request` that marks the failed logins of a user that exists.
pub(crate) const USER_EXISTS: &str = "userExists";

/// A change, or rejected requests of one kind within a minute.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// Identifies the request in the whole cluster. Counted rejections and changes that the cluster
    /// has made by itself have none. The API calls it `requestId`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub id: Option<u64>,
    /// Wall clock time in milliseconds since 1970.
    pub at: Millis,
    /// The user. None if nobody had to log in.
    pub user: Option<CompactString>,
    /// What the provider of single sign-on called the user. Only `user` identifies the person.
    #[serde(
        rename = "displayName",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub display_name: Option<CompactString>,
    /// Address of the client.
    pub from: IpAddr,
    /// Name and version of the client software. May be empty.
    pub agent: CompactString,
    /// Name of the operation.
    pub operation: CompactString,
    /// The namespace that the request names, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<CompactString>,
    /// What it was for, such as `public:DEFAULT_GROUP:naming/orders`.
    pub target: CompactString,
    /// The parameters of the request that its operation declares, without the secret ones.
    pub request: Value,
    /// What was there before, as far as it changed. Null if that is unknown. Its members are
    /// unstable.
    pub before: Value,
    /// What was there afterward, as far as it changed, in the same form.
    pub after: Value,
    /// The outcome as an HTTP status. With 504 it is unknown whether the change was made.
    pub status: u16,
    /// The number of requests.
    pub count: u64,
}

impl AuditEntry {
    /// An entry which says that `count` entries before the time `at` are missing.
    fn gap(at: Millis, count: u64) -> Self {
        Self {
            id: None,
            at,
            user: None,
            display_name: None,
            from: Ipv4Addr::UNSPECIFIED.into(),
            agent: CompactString::default(),
            operation: GAP_OPERATION.into(),
            namespace: None,
            target: CompactString::default(),
            request: json!({}),
            before: Value::Null,
            after: Value::Null,
            status: GAP_STATUS,
            count,
        }
    }

    /// Whether this stands for entries that could not be written.
    pub fn is_gap(&self) -> bool {
        self.operation == GAP_OPERATION
    }

    /// Whether this only says that entries up to its time were dropped to make room.
    pub fn is_trim_mark(&self) -> bool {
        self.operation == TRIM_OPERATION
    }

    /// What goes into the Raft log with the change, so that all nodes have a record of it.
    /// `cluster` is the view of this node. Only the shortest parameters are kept.
    pub fn to_replicated(&self, cluster: &Cluster) -> AuditedRequest {
        let params = match short_params(&self.request) {
            params if params == json!({}) => CompactString::default(),
            params => params.to_string().into(),
        };

        AuditedRequest {
            id: self.id,
            changeset_id: None,
            at: self.at,
            node: cluster.address.clone(),
            node_id: cluster.this.node.short(),
            user: self.user.clone(),
            display_name: self.display_name.clone(),
            from: Some(self.from),
            operation: self.operation.clone(),
            namespace: self.namespace.clone(),
            target: self.target.clone(),
            params,
            removed_node: None,
        }
    }

    /// Repeats the entry in the log, if the setting `log` asks for that. The formatter quotes the
    /// texts, and the other values are JSON.
    fn log(&self) {
        tracing::info!(
            target: AUDIT_TARGET,
            id = self.id,
            at = self.at,
            user = self.user.as_deref(),
            display_name = self.display_name.as_deref(),
            from = %self.from,
            agent = self.agent.as_str(),
            operation = self.operation.as_str(),
            namespace = self.namespace.as_deref(),
            about = self.target.as_str(),
            request = %self.request,
            before = %self.before,
            after = %self.after,
            status = self.status,
            count = self.count,
            "audit entry"
        );
    }

    /// The user with its display name. Empty if nobody had to log in.
    pub fn user_label(&self) -> CompactString {
        let user = self.user.as_deref().unwrap_or_default();
        account_label(user, self.display_name.as_deref())
    }

    /// Describes the entry in one line: the old and new values if they are known, and otherwise
    /// what was requested and how that ended.
    pub fn summary(&self, language: Language) -> String {
        if self.is_gap() {
            let count = self.count;
            return phrase!(language, "audit-entries-missing", count);
        }

        let is_refused = (400..500).contains(&self.status);
        if is_refused || self.before == self.after {
            self.describe_request(language)
        } else {
            self.describe_change(language)
        }
    }

    /// Says what was requested, and how that ended.
    fn describe_request(&self, language: Language) -> String {
        let mut params = Vec::new();
        for (name, value) in members(&self.request) {
            params.push(format!("{name}={value}"));
        }
        let asked = params.join(" ");

        // Only rejections are counted together.
        let count = self.count;
        if count > 1 {
            return phrase!(language, "audit-rejected-repeatedly", count, asked);
        }
        match self.status {
            400..500 => phrase!(language, "audit-rejected", asked),
            500.. => phrase!(language, "audit-outcome-unknown", asked),
            _ if self.before.is_null() => asked,
            _ => phrase!(language, "audit-no-visible-change", asked),
        }
    }

    /// Shows the old and the new value, member by member if they are objects.
    fn describe_change(&self, language: Language) -> String {
        let Self { before, after, .. } = self;
        let mut names = BTreeSet::new();
        for (name, _) in members(before).chain(members(after)) {
            names.insert(name);
        }
        if names.is_empty() {
            return format!("{before} -> {after}");
        }

        let mut changes = Vec::new();
        for name in names {
            let old = describe_value(language, before.get(name));
            let new = describe_value(language, after.get(name));
            changes.push(format!("{name}: {old} -> {new}"));
        }
        changes.join(", ")
    }

    /// Whose quota in the trail the entry uses: that of its user and operation. All rejections of a
    /// user share one quota. The failed logins of each existing user have their own.
    fn into_retention_key(self) -> (Option<CompactString>, Option<CompactString>) {
        if self.status == 403 && self.request[USER_EXISTS] == true {
            (Some(self.target), None)
        } else if self.status == 403 {
            (self.user, None)
        } else {
            (self.user, Some(self.operation))
        }
    }
}

impl From<AuditedRequest> for AuditEntry {
    /// The entry for an accepted change of which only the replicated record is known.
    fn from(request: AuditedRequest) -> Self {
        Self {
            id: request.id,
            at: request.at,
            user: request.user,
            display_name: request.display_name,
            from: request.from.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
            agent: CompactString::default(),
            operation: request.operation,
            namespace: request.namespace,
            target: request.target,
            request: serde_json::from_str(&request.params).unwrap_or_else(|_| json!({})),
            before: Value::Null,
            after: Value::Null,
            status: 200,
            count: 1,
        }
    }
}

/// The members of a JSON object. Other values have none.
fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn describe_value(language: Language, value: Option<&Value>) -> String {
    match value {
        Some(value) => value.to_string(),
        None => phrase!(language, "audit-no-value"),
    }
}

/// Which entries to read. Texts that are empty match everything. Only the namespace is
/// case-sensitive.
#[derive(Clone, Debug, Default)]
pub struct AuditFilter {
    /// A part of the target.
    pub target: CompactString,
    /// The user. `*` stands for any text, and a pattern with it ignores case.
    pub user: CompactString,
    /// The name of the operation, or a pattern like that for the user.
    pub operation: CompactString,
    /// The id of the namespace.
    pub namespace: CompactString,
    /// Only entries of this many milliseconds until now. 0 for all.
    pub within: Millis,
    /// Only entries from this time on, in milliseconds since 1970.
    pub start_at: Millis,
    /// Only entries up to this time.
    pub end_at: Option<Millis>,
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

    /// The time of the oldest entry that may match. `now` is the wall clock time.
    pub fn start(&self, now: Millis) -> Millis {
        match self.within {
            0 => self.start_at,
            within => self.start_at.max(now.saturating_sub(within)),
        }
    }

    /// Whether an entry meets all conditions of the filter. `now` is the wall clock time.
    pub fn matches(&self, now: Millis, entry: &AuditEntry) -> bool {
        if entry.at < self.start(now) {
            return false;
        }
        // These stand for earlier entries, any of which may have matched.
        if entry.is_gap() || entry.is_trim_mark() {
            return true;
        }

        self.end_at.is_none_or(|end| entry.at <= end)
            && (self.target.is_empty()
                || entry
                    .target
                    .to_lowercase()
                    .contains(self.target.to_lowercase().as_str()))
            && self.matches_kind(entry)
    }

    /// Whether an entry has the user, the operation and the namespace that the filter asks for.
    pub fn matches_kind(&self, entry: &AuditEntry) -> bool {
        let has_name = |pattern: &str, name: &str| {
            // `Bob` and `bob` are two users, so only a search with `*` ignores case.
            if pattern.contains('*') {
                matches_pattern(&pattern.to_lowercase(), &name.to_lowercase())
            } else {
                pattern.is_empty() || pattern == name
            }
        };
        has_name(&self.user, entry.user.as_deref().unwrap_or_default())
            && has_name(&self.operation, &entry.operation)
            && (self.namespace.is_empty() || entry.namespace.as_ref() == Some(&self.namespace))
    }
}

/// The audit log of a node.
pub struct AuditTrail {
    files: Arc<AuditFiles>,
    queue: WriteQueue<EncodedEntries>,
    reads: ReadLimit,
}

impl AuditTrail {
    /// Creates the audit log whose files are in the data directory `dir`, and starts the thread
    /// that writes them. No file is opened yet. Fails if the system cannot start another thread.
    pub fn start(dir: &Path, meter: &Meter) -> io::Result<Arc<Self>> {
        Self::start_with_limits(dir, FILE_BYTES, QUEUE_LIMITS, meter)
    }

    fn start_with_limits(
        dir: &Path,
        file_bytes: u64,
        limits: QueueLimits,
        meter: &Meter,
    ) -> io::Result<Arc<Self>> {
        let files = Arc::new(AuditFiles {
            dir: dir.to_owned(),
            file_bytes,
            renaming: Mutex::new(()),
        });
        let sink = AuditSink {
            files: files.clone(),
            clock: Clock::default(),
        };

        Ok(Arc::new(Self {
            files,
            queue: WriteQueue::start(QueueKind::Audit, limits, sink, meter)?,
            reads: ReadLimit::default(),
        }))
    }

    /// Queues entries at once, so they are written even if the caller stops waiting. The future
    /// completes when the operating system has them, without a sync, or when the disk seems to
    /// hang. A failure is only logged and counted, because the changes are already made. The log
    /// gets the entries whatever the disk does.
    pub fn write(&self, mut entries: Vec<AuditEntry>) -> BoxFuture<'static, ()> {
        let ticket = self.queue.push(EncodedEntries::new(&mut entries));
        for entry in &entries {
            entry.log();
        }
        Box::pin(ticket.written())
    }

    /// The newest matching entries, up to the filter's limit, the newest first. A trim mark follows
    /// if some may have been dropped. `now` is the wall clock time. Fails if the disk hangs,
    /// because the files then lack the newest entries.
    pub fn read(
        self: &Arc<Self>,
        now: Millis,
        filter: AuditFilter,
    ) -> BoxFuture<'_, io::Result<Vec<AuditEntry>>> {
        let trail = self.clone();
        Box::pin(self.reads.run(move || {
            trail.queue.flush()?;
            trail.files.find(now, &filter)
        }))
    }
}

/// Entries as lines of JSON.
struct EncodedEntries {
    lines: Vec<u8>,
    count: u64,
}

impl EncodedEntries {
    /// Encodes entries, and shortens those that are too long.
    fn new(entries: &mut [AuditEntry]) -> Self {
        let count = entries.len() as u64;
        let mut lines = encode_lines(entries).expect("an entry has only strings as keys");
        lines.shrink_to_fit();
        Self { lines, count }
    }
}

impl Record for EncodedEntries {
    fn heap_bytes(&self) -> usize {
        self.lines.capacity()
    }

    fn entries(&self) -> u64 {
        self.count
    }
}

/// Writes the queued entries to the files.
struct AuditSink {
    files: Arc<AuditFiles>,
    clock: Clock,
}

impl Sink<EncodedEntries> for AuditSink {
    fn write(&mut self, entries: EncodedEntries, progress: &WriteProgress) -> io::Result<()> {
        let appended = self.files.append(&entries.lines, progress);
        if let Err(error) = &appended {
            tracing::error!(%error, "cannot write the audit log; changes are missing there");
        }
        appended
    }

    fn write_gap(&mut self, missing: u64, progress: &WriteProgress) -> io::Result<()> {
        let gap = AuditEntry::gap(self.clock.now().wall, missing);
        self.files.append(&encode_lines(&mut [gap])?, progress)?;
        tracing::error!(missing, "entries are missing in the audit log");
        Ok(())
    }
}

/// The two files of a trail. All methods block on the disk.
struct AuditFiles {
    dir: PathBuf,
    /// A file that has this many bytes is full.
    file_bytes: u64,
    /// Held while a merge replaces the files, and while a reader opens them. Otherwise the reader
    /// could see entries twice, or miss some.
    renaming: Mutex<()>,
}

impl AuditFiles {
    /// Appends lines to the newer file. If that is full, merges it into the older file first.
    fn append(&self, lines: &[u8], progress: &WriteProgress) -> io::Result<()> {
        let newer = self.dir.join(NEWER);
        let mut options = File::options();
        options.create(true).read(true).append(true);
        let mut file = retry_open(|| options.open(&newer))?;
        end_last_line(&mut file)?;

        if file.metadata()?.len() >= self.file_bytes {
            self.merge(progress)?;
            file = retry_open(|| options.open(&newer))?;
        }
        file.write_all(lines)
    }

    /// Merges both files into the older file. To make room, the pairs of user and operation with
    /// the most bytes lose their oldest entries, and one trim mark says up to when.
    fn merge(&self, progress: &WriteProgress) -> io::Result<()> {
        // The first pass measures, to find how much each user and operation may keep.
        let mut sizes = HashMap::new();
        for parsed in self.lines()? {
            progress.report();
            let (entry, line) = parsed?;
            *sizes.entry(entry.into_retention_key()).or_default() += line.len() as u64;
        }
        let quota = fair_share(sizes.values().copied().collect(), self.file_bytes);

        // The second pass copies. It skips the oldest entries of whoever is above the quota.
        let mut merged = BufWriter::new(File::create(self.dir.join(MERGED))?);
        let mut dropped_until: Option<Millis> = None;
        for parsed in self.lines()? {
            progress.report();
            let (entry, line) = parsed?;
            let at = Some(entry.at);
            if entry.is_trim_mark() {
                dropped_until = dropped_until.max(at);
                continue;
            }

            // `size` shrinks with each skipped entry, until the newer entries fit the quota.
            if let Some(size) = sizes.get_mut(&entry.into_retention_key())
                && *size > quota
            {
                *size -= line.len() as u64;
                dropped_until = dropped_until.max(at);
                continue;
            }
            merged.write_all(&line)?;
        }

        if let Some(at) = dropped_until {
            let mark = AuditEntry {
                operation: TRIM_OPERATION.into(),
                ..AuditEntry::gap(at, 0)
            };
            merged.write_all(&encode_lines(&mut [mark])?)?;
        }
        merged.into_inner()?.sync_all()?;

        let _renaming = self.renaming.lock();
        fs::rename(self.dir.join(MERGED), self.dir.join(OLDER))?;
        fs::remove_file(self.dir.join(NEWER))
    }

    /// The entries of both files, the oldest first, each with its raw line including the newline.
    /// Skips missing files and lines that cannot be parsed.
    fn lines(&self) -> io::Result<impl Iterator<Item = io::Result<(AuditEntry, Vec<u8>)>>> {
        let mut files = Vec::new();
        for name in [OLDER, NEWER] {
            match File::open(self.dir.join(name)) {
                Ok(file) => files.push(file),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }

        let lines = files
            .into_iter()
            .flat_map(|file| BufReader::new(file).split(b'\n'));
        Ok(lines.filter_map(|line| line.map(parse_line).transpose()))
    }

    /// Scans both files for the newest entries that match the filter.
    fn find(&self, now: Millis, filter: &AuditFilter) -> io::Result<Vec<AuditEntry>> {
        let renaming = self.renaming.lock();
        let lines = self.lines()?;
        drop(renaming);

        let mut matches = std::collections::VecDeque::new();
        let mut trim_mark = None;
        for line in lines {
            let (entry, _) = line?;
            if !filter.matches(now, &entry) {
                continue;
            }

            if entry.is_trim_mark() {
                trim_mark = Some(entry);
            } else {
                matches.push_front(entry);
                matches.truncate(filter.limit());
            }
        }

        matches.extend(trim_mark);
        Ok(matches.into())
    }
}

/// Encodes entries as lines of JSON, and shortens those above [`ENTRY_BYTES`].
fn encode_lines(entries: &mut [AuditEntry]) -> io::Result<Vec<u8>> {
    let mut lines = Vec::new();
    for entry in entries {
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
    Ok(lines)
}

/// Parses a line, and hands it back with its newline. `None` if it is no entry, as when the machine
/// failed while it was written.
fn parse_line(mut line: Vec<u8>) -> Option<(AuditEntry, Vec<u8>)> {
    let entry = serde_json::from_slice(&line).ok()?;
    line.push(b'\n');
    Some((entry, line))
}

/// Appends a newline if a crash or a full disk has cut the last line, which would otherwise swallow
/// the next entry.
fn end_last_line(file: &mut File) -> io::Result<()> {
    let last_offset = file.metadata()?.len().saturating_sub(1);
    let mut last_byte = [0];
    let read = FileCursor::new(&*file, last_offset).read(&mut last_byte)?;
    if read > 0 && last_byte != *b"\n" {
        file.write_all(b"\n")?;
    }
    Ok(())
}

/// Shrinks a JSON value to a quarter of the size limit of an entry. An object loses its longest
/// members, so a caller cannot hide the others by padding one. Any other oversized value becomes
/// `"too long"`.
fn shorten(value: &mut Value) {
    let room = ENTRY_BYTES / 4;
    if let Value::Object(object) = value {
        *value = shortest_members(std::mem::take(object), room);
    } else if value.to_string().len() > room {
        *value = "too long".into();
    }
}

/// The shortest members of the parameters of a request, as many as fit into a replicated record.
pub(crate) fn short_params(params: &Value) -> Value {
    // The braces and the member `...` need room too.
    let room = AuditedRequest::LONG_TEXT_BYTES - 32;
    match shortest_members(params.as_object().cloned().unwrap_or_default(), room) {
        Value::Null => json!({}),
        params => params,
    }
}

/// Builds an object of the shortest members that fit into `room` bytes of JSON. A member `...`
/// stands for those that are left out. An empty object becomes null.
fn shortest_members(object: serde_json::Map<String, Value>, mut room: usize) -> Value {
    let mut members = Vec::new();
    for (name, member) in object {
        // Two quotes, a colon and a comma come on top.
        let bytes = name.len() + member.to_string().len() + 4;
        members.push((bytes, name, member));
    }
    members.sort_by_key(|(bytes, ..)| *bytes);

    // Setting the first member turns null into an object.
    let mut kept = Value::Null;
    for (bytes, name, member) in members {
        if bytes > room {
            kept["..."] = "too long".into();
            break;
        }
        room -= bytes;
        kept[name] = member;
    }
    kept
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
            let original = before.clone();
            before.retain(|key, value| after.get(key) != Some(value));
            after.retain(|key, value| original.get(key) != Some(value));
            (before.into(), after.into())
        }
        whole => whole,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(at: Millis, target: &str) -> AuditEntry {
        AuditEntry {
            id: None,
            at,
            user: Some("ann".into()),
            display_name: None,
            from: IpAddr::from([10, 0, 0, 1]),
            agent: "roster".into(),
            operation: "updateService".into(),
            namespace: None,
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
        let trail = AuditTrail::start(dir.path(), &Meter::default()).expect("a thread");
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

    #[tokio::test]
    async fn an_entry_is_written_although_nobody_waits_for_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let trail = AuditTrail::start(dir.path(), &Meter::default()).expect("a thread");

        drop(trail.write(vec![entry(1, "orders")]));

        let entries = trail.read(4, AuditFilter::default()).await.expect("reads");
        assert_eq!(entries, [entry(1, "orders")]);
    }

    #[tokio::test]
    async fn entries_that_were_not_written_leave_a_gap_that_passes_each_filter() {
        let parent = tempfile::tempdir().expect("a directory");
        let dir = parent.path().join("missing");
        let trail = AuditTrail::start(&dir, &Meter::default()).expect("a thread");

        trail.write(vec![entry(1, "orders"); 3]).await;
        trail.queue.flush().expect("the write has failed");
        fs::create_dir(&dir).expect("a directory");
        trail.write(vec![entry(2, "bills")]).await;

        let orders = AuditFilter {
            target: "orders".into(),
            user: "ann".into(),
            ..AuditFilter::default()
        };
        let entries = trail.read(4, orders).await.expect("reads");
        assert_eq!(entries, [AuditEntry::gap(entries[0].at, 3)]);
        assert_eq!(
            entries[0].summary(Language::English),
            "entries that could not be written: 3"
        );
    }

    #[tokio::test]
    async fn load_far_above_the_capacity_of_the_queue_drops_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let limits = QueueLimits {
            capacity: 12_000,
            stall_timeout: Duration::from_secs(3_600),
        };
        let trail =
            AuditTrail::start_with_limits(dir.path(), FILE_BYTES, limits, &Meter::default())
                .expect("a thread");

        let writes = (0..500).map(|at| trail.write(vec![entry(at, "orders")]));
        futures_util::future::join_all(writes).await;

        let entries = trail.read(4, AuditFilter::default()).await.expect("reads");
        assert!(entries.iter().map(|entry| entry.at).eq((0..500).rev()));
    }

    const SMALL_FILE_BYTES: u64 = 10 * ENTRY_BYTES as u64;

    /// A trail whose files have room for ten entries of the largest size.
    fn small_trail(dir: &Path) -> Arc<AuditTrail> {
        AuditTrail::start_with_limits(dir, SMALL_FILE_BYTES, QUEUE_LIMITS, &Meter::default())
            .expect("a thread")
    }

    /// Writes more than a file holds, at each of the times 0 to 3.
    async fn flood(trail: &Arc<AuditTrail>) {
        for at in 0..4 {
            let long = AuditEntry {
                request: "x".repeat(ENTRY_BYTES - 1_000).into(),
                ..entry(at, "orders")
            };
            trail.write(vec![long; 11]).await;
        }
        trail.queue.flush().expect("writes");
    }

    #[tokio::test]
    async fn the_files_have_a_bound_and_keep_the_newest_entries() {
        let dir = tempfile::tempdir().expect("a directory");
        let trail = small_trail(dir.path());

        flood(&trail).await;

        let size: u64 = fs::read_dir(dir.path())
            .expect("reads")
            .map(|file| file.expect("a file").metadata().expect("known").len())
            .sum();
        assert!(size < 3 * SMALL_FILE_BYTES, "{size}");

        let entries = trail.read(4, AuditFilter::default()).await.expect("reads");
        assert_eq!(entries[0].at, 3);
    }

    #[tokio::test]
    async fn a_flood_does_not_push_out_other_users_and_operations() {
        let dir = tempfile::tempdir().expect("a directory");
        let trail = small_trail(dir.path());
        let other_operation = AuditEntry {
            operation: "createUser".into(),
            ..entry(0, "rare")
        };
        let other_user = AuditEntry {
            user: Some("bob".into()),
            ..entry(0, "rare")
        };
        trail.write(vec![other_operation, other_user]).await;

        flood(&trail).await;

        let rare = AuditFilter {
            target: "rare".into(),
            ..AuditFilter::default()
        };
        let entries = trail.read(4, rare).await.expect("reads");
        let operations = entries.iter().map(|entry| entry.operation.as_str());
        assert_eq!(
            Vec::from_iter(operations),
            ["updateService", "createUser", TRIM_OPERATION]
        );
    }

    #[tokio::test]
    async fn dropped_entries_are_marked_only_for_the_times_that_they_had() {
        let dir = tempfile::tempdir().expect("a directory");
        let trail = small_trail(dir.path());

        flood(&trail).await;

        let marks = async |start_at| {
            let filter = AuditFilter {
                start_at,
                ..AuditFilter::default()
            };
            let entries = trail.read(4, filter).await.expect("reads");
            entries.iter().filter(|entry| entry.is_trim_mark()).count()
        };
        assert_eq!(marks(2).await, 1);
        assert_eq!(marks(3).await, 0);
    }

    #[test]
    fn a_filter_matches_the_namespace_of_an_entry_exactly() {
        let filter = AuditFilter {
            namespace: "prod".into(),
            ..AuditFilter::default()
        };
        for namespace in [Some("prod"), Some("production"), None] {
            let entry = AuditEntry {
                namespace: namespace.map(Into::into),
                ..entry(1, "user prod")
            };
            assert_eq!(filter.matches(1, &entry), namespace == Some("prod"));
        }
    }

    #[tokio::test]
    async fn an_oversized_request_keeps_only_its_short_fields() {
        let dir = tempfile::tempdir().expect("a directory");
        let trail = small_trail(dir.path());
        let oversized = AuditEntry {
            request: json!({"ip": "a", "pad": "x".repeat(ENTRY_BYTES)}),
            ..entry(0, "orders")
        };

        trail.write(vec![oversized]).await;

        let entries = trail.read(4, AuditFilter::default()).await.expect("reads");
        assert_eq!(entries[0].request, json!({"ip": "a", "...": "too long"}));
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
        assert_eq!(
            of(json!({}), json!({}), 400),
            r#"rejected: serviceName="a""#
        );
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
