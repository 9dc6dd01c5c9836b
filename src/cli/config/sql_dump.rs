//! Reads the configs, their tags and the namespaces from a dump of the database of Nacos, which is
//! MySQL or PostgreSQL.
//!
//! `lexer.rs` splits the dump into tokens, so it deals with quotes and comments. Only the
//! statements for these three tables are read further. The others may have any syntax, and tools
//! write much that no parser knows.

mod dialect;
mod lexer;
mod postgres;
#[cfg(test)]
mod tests;

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use compact_str::CompactString;
use roster_model::{
    ChangedBy, Config, ConfigAttributes, ConfigFormat, ConfigKey, DEFAULT_NAMESPACE, Namespace,
    ParamName, check_param, limits::CONFIG_ATTRIBUTE_CHARS,
};
use roster_platform::input;

use self::lexer::{Token, TokenKind};
pub(super) use self::{dialect::SqlDialect, postgres::reject_archive};
use super::archive::{self, ImportContent};

const CONFIGS: &str = "config_info";
const NAMESPACES: &str = "tenant_info";
const TAGS: &str = "config_tags_relation";
const TABLES: [&str; 3] = [CONFIGS, NAMESPACES, TAGS];
/// The tables with gray releases. They are not imported, and the report says so.
const IGNORED_TABLES: [&str; 3] = ["config_info_beta", "config_info_tag", "config_info_gray"];
/// The columns for a dump that names none. Old versions lack the last one.
const CONFIG_COLUMNS: &str = "id data_id group_id content md5 gmt_create gmt_modified src_user \
                              src_ip app_name tenant_id c_desc c_use effect type c_schema \
                              encrypted_data_key";
const NAMESPACE_COLUMNS: &str =
    "id kp tenant_id tenant_name tenant_desc create_source gmt_create gmt_modified";
const TAG_COLUMNS: &str = "id tag_name tag_type data_id group_id tenant_id nid";
/// The words that can stand between the first word of a statement and its table.
const MODIFIERS: [&str; 10] = [
    "low_priority",
    "high_priority",
    "delayed",
    "ignore",
    "into",
    "from",
    "table",
    "if",
    "not",
    "exists",
];
/// The words that begin something else than a column in `CREATE TABLE`.
const CONSTRAINTS: [&str; 8] = [
    "primary",
    "unique",
    "key",
    "index",
    "constraint",
    "fulltext",
    "foreign",
    "check",
];

type Tokens<'a> = &'a [Token<'a>];

/// The values of a row, by column.
struct DumpRow<'a> {
    dialect: SqlDialect,
    line: u64,
    values: BTreeMap<&'a str, Tokens<'a>>,
}

/// The columns for which the rows of an `INSERT` or a `COPY` have values.
struct InsertColumns {
    dialect: SqlDialect,
    names: Vec<String>,
    /// The fewest values that a row may have.
    required: usize,
}

impl InsertColumns {
    /// Removes the row at the start of `tokens`, which begins in `line`.
    fn take_row<'row, 'dump: 'row>(
        &'row self,
        tokens: &mut Tokens<'dump>,
        line: u64,
    ) -> Result<DumpRow<'row>> {
        let items =
            take_list(tokens).with_context(|| format!("line {line}: the row is incomplete"))?;
        self.row(items, line)
    }

    /// Assigns the values of a row to the columns.
    fn row<'row>(&'row self, items: Vec<Tokens<'row>>, line: u64) -> Result<DumpRow<'row>> {
        ensure!(
            (self.required..=self.names.len()).contains(&items.len()),
            "line {line}: the row has {} values for {} columns",
            items.len(),
            self.names.len()
        );

        let mut values = BTreeMap::new();
        for (name, item) in self.names.iter().zip(items) {
            values.insert(name.as_str(), item);
        }
        Ok(DumpRow {
            dialect: self.dialect,
            line,
            values,
        })
    }
}

/// How a row names its namespace. The default namespace is the empty tenant in Nacos 2 and `public`
/// in Nacos 3, so a dump can have one config under both. The preferred form sorts first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum TenantForm {
    Named,
    Empty,
}

impl TenantForm {
    fn of(tenant: &str) -> Self {
        match tenant {
            "" => Self::Empty,
            _ => Self::Named,
        }
    }
}

/// What the statements so far have done.
#[derive(Default)]
struct DumpTables {
    dialect: SqlDialect,
    /// The columns of each table that the dump has created.
    columns: BTreeMap<String, Vec<String>>,
    configs: BTreeMap<(ConfigKey, TenantForm), Config>,
    /// The distinct tags of each config, each with its position.
    tags: BTreeMap<(ConfigKey, TenantForm), BTreeMap<String, usize>>,
    namespaces: BTreeMap<String, Namespace>,
    ignored: Vec<String>,
    /// A warning for each row whose content does not have the MD5 that the row states.
    md5_warnings: Vec<String>,
    /// Those of [`IGNORED_TABLES`] that `ignored` names already. Some tools write a statement for
    /// each row.
    ignored_tables: BTreeSet<String>,
}

/// Extracts the configs and namespaces from a dump of the database of Nacos, with notes on what is
/// left out. The configs of the dump's default namespace go to `default_namespace`. Without a
/// `dialect`, the dump must show it, or it must not matter. An error names its line in the dump.
pub(super) fn read(
    bytes: &[u8],
    default_namespace: &str,
    dialect: Option<SqlDialect>,
) -> Result<ImportContent> {
    let decoded = input::decode(bytes).map_err(|error| {
        anyhow!(
            "{error}, or dump only {CONFIGS}, {TAGS} and {NAMESPACES}, in utf8mb4 (MySQL) or UTF8 \
             (PostgreSQL)"
        )
    })?;
    let text = decoded.content.as_str();
    let tables = match dialect.or_else(|| SqlDialect::detect(text)) {
        Some(dialect) => read_as(dialect, text, default_namespace)?,
        None => read_unknown_dialect(text, default_namespace)?,
    };

    let mut content = tables.into_content(default_namespace);
    if postgres::lacks_trailer(text) {
        let warning =
            "the dump does not end with pg_dump's closing comment, so rows may be cut off";
        content.warnings.push(warning.to_owned());
    }
    Ok(content)
}

fn read_as(dialect: SqlDialect, text: &str, default_namespace: &str) -> Result<DumpTables> {
    let tokens = dialect.tokenize(text)?;

    let mut tables = DumpTables {
        dialect,
        ..DumpTables::default()
    };
    for statement in tokens.split(is_semicolon) {
        if let Some(TokenKind::CopyRows {
            is_complete: false, ..
        }) = statement.last().map(|last| &last.kind)
        {
            bail!(
                "line {}: the dump ends in the rows of this COPY",
                line_of(statement)
            );
        }
        if !statement.is_empty() {
            tables.apply(statement, default_namespace)?;
        }
    }

    check_not_truncated(&tokens)?;
    tables.attach_tags()?;
    Ok(tables)
}

/// Reads a dump in both dialects. If both work and the results differ, the MD5s in the dump decide.
/// Fails if they do not.
fn read_unknown_dialect(text: &str, default_namespace: &str) -> Result<DumpTables> {
    let (mysql, postgres) = match (
        read_as(SqlDialect::Mysql, text, default_namespace),
        read_as(SqlDialect::Postgresql, text, default_namespace),
    ) {
        (Ok(mysql), Ok(postgres)) => (mysql, postgres),
        (Err(_), Ok(postgres)) if !postgres.configs.is_empty() => return Ok(postgres),
        (mysql, _) => return mysql,
    };

    if mysql.configs == postgres.configs && mysql.namespaces == postgres.namespaces {
        return Ok(mysql);
    }
    // A dialect that has skipped rows has fewer wrong MD5s for that reason alone.
    let has_same_rows = mysql.configs.keys().eq(postgres.configs.keys());
    match mysql.md5_warnings.len().cmp(&postgres.md5_warnings.len()) {
        Ordering::Less if has_same_rows => Ok(mysql),
        Ordering::Greater if has_same_rows => Ok(postgres),
        _ => bail!(
            "the dump does not show which database it is for, and that matters: a backslash begins \
             an escape in MySQL, but is content in PostgreSQL; add `--dialect mysql` or `--dialect \
             postgresql`"
        ),
    }
}

/// Fails if the dump ends in an insert without a semicolon. MySQL would accept that, but only the
/// semicolon tells a whole dump from one that was cut after a row.
fn check_not_truncated(tokens: Tokens<'_>) -> Result<()> {
    let unfinished = tokens.rsplit(is_semicolon).next().unwrap_or_default();
    let may_be_cut = (0..unfinished.len()).any(|start| is_insert(&unfinished[start..]));
    ensure!(
        !may_be_cut,
        "line {}: the dump ends without a semicolon, so rows may be cut off; if it is whole, add \
         one",
        line_of(&tokens[tokens.len() - 1..])
    );
    Ok(())
}

fn is_semicolon(token: &Token<'_>) -> bool {
    token.kind == TokenKind::Symbol(';')
}

/// Fails if an insert of configs or namespaces begins inside `statement`, where its rows would be
/// skipped unnoticed.
fn check_no_inner_insert(statement: Tokens<'_>) -> Result<()> {
    for start in 1..statement.len() {
        let inner = &statement[start..];
        if is_insert(inner) && find_table(inner, &TABLES).is_some() {
            bail!(
                "line {}: the previous statement has no semicolon",
                line_of(inner)
            );
        }
    }
    Ok(())
}

/// The text that a hexadecimal literal encodes. `None` if it is malformed, or no UTF-8.
fn decode_hex(digits: &str) -> Option<String> {
    let mut bytes = Vec::new();
    for start in (0..digits.len()).step_by(2) {
        let pair = digits.get(start..start + 2)?;
        bytes.push(u8::from_str_radix(pair, 16).ok()?);
    }
    String::from_utf8(bytes).ok()
}

/// The line of the dump in which the tokens begin, for messages. 0 if there are no tokens.
fn line_of(tokens: Tokens<'_>) -> u64 {
    tokens.first().map_or(0, |token| token.line)
}

/// The keyword or name at the start, in lower case. Empty if something else is there.
fn first_word(tokens: Tokens<'_>) -> String {
    match tokens.first().map(|first| &first.kind) {
        Some(
            TokenKind::Word(word) | TokenKind::Backticked(word) | TokenKind::DoubleQuoted(word),
        ) => word.to_lowercase(),
        _ => String::new(),
    }
}

/// Whether the tokens begin with `INSERT` or `REPLACE`.
fn is_insert(tokens: Tokens<'_>) -> bool {
    ["insert", "replace"].contains(&first_word(tokens).as_str())
}

/// Whether an insert begins like `INSERT IGNORE` or `INSERT LOW_PRIORITY IGNORE`.
fn has_ignore_modifier(insert: Tokens<'_>) -> bool {
    first_word(&insert[1..]) == "ignore" || first_word(&insert[2..]) == "ignore"
}

/// Removes the first of `tokens` if it is `symbol`, and returns whether it did.
fn skip(tokens: &mut Tokens<'_>, symbol: char) -> bool {
    tokens
        .first()
        .is_some_and(|first| first.kind == TokenKind::Symbol(symbol))
        && tokens.split_off_first().is_some()
}

/// Removes a list in parentheses from the start of `tokens`, and returns the tokens of each item
/// between its commas. If no complete list begins there, returns `None` and leaves `tokens`
/// unchanged.
fn take_list<'a>(tokens: &mut Tokens<'a>) -> Option<Vec<Tokens<'a>>> {
    if tokens.first()?.kind != TokenKind::Symbol('(') {
        return None;
    }

    let mut items = Vec::new();
    let mut item_start = 1;
    // The parentheses that are open inside the current item, as in `md5('x')`.
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate().skip(1) {
        match token.kind {
            TokenKind::Symbol('(') => depth += 1,
            TokenKind::Symbol(')') if depth > 0 => depth -= 1,
            TokenKind::Symbol(',') if depth == 0 => {
                items.push(&tokens[item_start..index]);
                item_start = index + 1;
            }
            TokenKind::Symbol(')') => {
                items.push(&tokens[item_start..index]);
                *tokens = &tokens[index + 1..];
                return Some(items);
            }
            _ => {}
        }
    }
    None
}

/// The table of a statement, and the tokens after its name. None unless the table is one of
/// `names`.
fn find_table<'a>(statement: Tokens<'a>, names: &[&str]) -> Option<(String, Tokens<'a>)> {
    let mut rest = statement.get(1..)?;
    while MODIFIERS.contains(&first_word(rest).as_str()) {
        rest = &rest[1..];
    }
    if rest
        .get(1)
        .is_some_and(|second| second.kind == TokenKind::Symbol('.'))
    {
        rest = &rest[2..];
    }
    names
        .contains(&first_word(rest).as_str())
        .then(|| (first_word(rest), &rest[1..]))
}

impl DumpRow<'_> {
    /// Decodes the SQL literal in a column of this row as text. Empty if the column is missing,
    /// `NULL` or `DEFAULT`. Fails for other expressions, such as function calls.
    fn text(&self, column: &str) -> Result<String> {
        let Some(value) = self.values.get(column) else {
            return Ok(String::new());
        };

        // A character set may come first, as in `_utf8mb4'text'`.
        let literal = if first_word(value).starts_with('_') {
            &value[1..]
        } else {
            value
        };

        let kinds: Vec<_> = literal.iter().map(|token| &token.kind).collect();
        let text = match kinds[..] {
            [TokenKind::SingleQuoted(text)] => Some(self.dialect.unescape(text, '\'')),
            [TokenKind::DoubleQuoted(text)] => Some(self.dialect.unescape(text, '"')),
            [TokenKind::Decoded(text)] => Some(text.clone()),
            [TokenKind::Number(digits)] => Some(digits.to_string()),
            [TokenKind::Hex(digits)] => decode_hex(digits),
            [TokenKind::Word(_)] if ["null", "default"].contains(&first_word(literal).as_str()) => {
                Some(String::new())
            }
            _ => None,
        };
        text.with_context(|| format!("{column} is not a quoted string"))
    }

    /// The config that this row is about.
    fn config(&self, default_namespace: &str) -> Result<(ConfigKey, TenantForm)> {
        let tenant = self.text("tenant_id")?;
        let namespace = if ["", DEFAULT_NAMESPACE].contains(&tenant.as_str()) {
            default_namespace
        } else {
            &tenant
        };
        let key = ConfigKey::new(namespace, &self.text("group_id")?, &self.text("data_id")?)?;
        Ok((key, TenantForm::of(&tenant)))
    }

    /// Like [`DumpRow::text`], but `None` instead of an empty text.
    fn optional_text(&self, column: &str) -> Result<Option<CompactString>> {
        let text = self.text(column)?;
        if text.is_empty() {
            return Ok(None);
        }
        Ok(Some(text.into()))
    }
}

impl DumpTables {
    /// Notes an insert into one of [`IGNORED_TABLES`], once for each table.
    fn note_insert_into_ignored_table(&mut self, statement: Tokens<'_>) {
        if (is_insert(statement) || postgres::copies_rows(statement))
            && let Some((table, _)) = find_table(statement, &IGNORED_TABLES)
            && self.ignored_tables.insert(table.clone())
        {
            self.ignored
                .push(format!("line {}: the rows of {table}", line_of(statement)));
        }
    }

    /// Interprets one SQL statement: `CREATE` gives the columns, and `INSERT`, `REPLACE` or `COPY`
    /// add rows. Skips statements for other tables, notes updates and gray releases as ignored, and
    /// fails where configs could be misread.
    fn apply(&mut self, mut statement: Tokens<'_>, default_namespace: &str) -> Result<()> {
        // The lexer leaves minus signs of a ruler such as `------` before the statement.
        while skip(&mut statement, '-') {}
        let verb = first_word(statement);
        let first_line = line_of(statement);
        // After a missing semicolon, the next insert would be skipped as part of this statement.
        check_no_inner_insert(statement)?;
        self.note_insert_into_ignored_table(statement);

        let Some((table, rest)) = find_table(statement, &TABLES) else {
            return Ok(());
        };

        match verb.as_str() {
            "create" => self.create_table(table, rest, first_line)?,
            "insert" | "replace" => self.insert(statement, &table, rest, default_namespace)?,
            "copy" => self.copy(statement, &table, rest, default_namespace)?,
            // With no `WHERE` in `rest`, these empty the table. Dumps do that before they fill it.
            "drop" | "truncate" | "delete" if table == CONFIGS && rest.is_empty() => {
                ensure!(
                    self.configs.is_empty(),
                    "line {first_line}: this removes the configs before it; dump one database at \
                     a time"
                );
            }
            "update" | "delete" => {
                self.ignored.push(format!(
                    "line {first_line}: this {verb} of {table} is not applied"
                ));
            }
            // These have no effect on the import.
            "drop" | "truncate" | "alter" | "lock" | "analyze" | "optimize" | "describe" => {}
            _ => bail!("line {first_line}: this is not a statement for {table}"),
        }
        Ok(())
    }

    /// Notes the columns of a `CREATE TABLE`, for later inserts that name none. `rest` is what
    /// follows the name of the table.
    fn create_table(&mut self, table: String, mut rest: Tokens<'_>, line: u64) -> Result<()> {
        // `pg_dump` does not drop tables, so this is the only sign of a second Nacos.
        ensure!(
            self.dialect == SqlDialect::Mysql || !self.columns.contains_key(&table),
            "line {line}: this is a second {table}; dump one database and one schema at a time"
        );

        let items = take_list(&mut rest)
            .with_context(|| format!("line {line}: {table} has no list of columns"))?;
        let mut columns: Vec<String> = items.into_iter().map(first_word).collect();
        columns.retain(|name| !CONSTRAINTS.contains(&name.as_str()));
        self.columns.insert(table, columns);
        Ok(())
    }

    /// Finds the columns of an insert into `table`. They are a list at the start of `rest`, which
    /// is removed. Or they come from an earlier `CREATE`, or else from the schema of Nacos.
    fn take_columns(&self, table: &str, rest: &mut Tokens<'_>) -> InsertColumns {
        let mut optional = 0;
        let names: Vec<String> = if let Some(items) = take_list(rest) {
            items.into_iter().map(first_word).collect()
        } else if let Some(created) = self.columns.get(table) {
            created.clone()
        } else if table == CONFIGS {
            // Old versions of Nacos lack the last column.
            optional = 1;
            CONFIG_COLUMNS.split(' ').map(String::from).collect()
        } else if table == TAGS {
            TAG_COLUMNS.split(' ').map(String::from).collect()
        } else {
            NAMESPACE_COLUMNS.split(' ').map(String::from).collect()
        };

        InsertColumns {
            dialect: self.dialect,
            required: names.len() - optional,
            names,
        }
    }

    /// Adds the rows of an `INSERT` or `REPLACE`. `rest` is what follows the name of the table.
    fn insert(
        &mut self,
        statement: Tokens<'_>,
        table: &str,
        mut rest: Tokens<'_>,
        default_namespace: &str,
    ) -> Result<()> {
        let columns = self.take_columns(table, &mut rest);
        let mut current_line = line_of(statement);

        // `pg_dump` writes `OVERRIDING SYSTEM VALUE` for a table with an identity column.
        if first_word(rest) == "overriding" {
            rest = rest.get(3..).unwrap_or_default();
        }
        match first_word(rest).as_str() {
            "values" | "value" => rest = &rest[1..],
            "select" if table == CONFIGS => bail!(
                "line {current_line}: the configs that this query inserts cannot be read; load the \
                 file into a database, and dump that"
            ),
            "select" => {
                self.ignored.push(format!(
                    "line {current_line}: the rows that this query inserts into {table}"
                ));
                return Ok(());
            }
            _ => bail!("line {current_line}: VALUES is missing"),
        }

        let keeps_first = has_ignore_modifier(statement);
        loop {
            // `line_of` is 0 if the statement ends too early. Then the previous line is reported.
            current_line = current_line.max(line_of(rest));
            let row = columns.take_row(&mut rest, current_line)?;
            self.add_row(table, &row, default_namespace, keeps_first)?;

            if !skip(&mut rest, ',') {
                break;
            }
        }

        // `ON DUPLICATE KEY UPDATE` or `ON CONFLICT` may follow.
        ensure!(
            rest.is_empty() || first_word(rest) == "on",
            "line {}: a comma or a semicolon is missing",
            line_of(rest)
        );
        Ok(())
    }

    /// Adds a row of one of [`TABLES`].
    fn add_row(
        &mut self,
        table: &str,
        row: &DumpRow<'_>,
        default_namespace: &str,
        keeps_first: bool,
    ) -> Result<()> {
        let added = match table {
            CONFIGS => self.add_config(row, default_namespace, keeps_first),
            TAGS => self.add_tag(row, default_namespace),
            _ => self.add_namespace(row),
        };
        added.with_context(|| format!("line {}", row.line))
    }

    /// Adds a row of `config_info`. It replaces an earlier row of the same config, unless
    /// `keeps_first` (`INSERT IGNORE`). A wrong MD5 is only a warning, and the syntax is not
    /// checked: dumps in project templates are edited by hand, and have placeholders in JSON.
    fn add_config(
        &mut self,
        row: &DumpRow<'_>,
        default_namespace: &str,
        keeps_first: bool,
    ) -> Result<()> {
        let content = row.text("content")?;
        let line = row.line;
        let (key, tenant_form) = row.config(default_namespace)?;

        ensure!(
            row.text("encrypted_data_key")?.is_empty(),
            "{key} is encrypted by a plugin; remove this row, and publish the config anew"
        );
        if content.is_empty() {
            self.ignored.push(format!("line {line}: {key} is empty"));
            return Ok(());
        }

        let attributes = self.read_attributes(row, &key)?;
        let config = Config::new(key.clone(), &content, attributes, ChangedBy::default());
        // Reject a config that exceeds the limits now, before the import has changed anything.
        archive::check(&config)?;

        // The default namespace is the empty tenant in Nacos 2 and `public` in Nacos 3, so a dump
        // may have a config under both. Keep both for now: `into_content` picks one.
        let slot = (key.clone(), tenant_form);
        if let Some(earlier) = self.configs.get(&slot) {
            if keeps_first || earlier.md5 == config.md5 {
                return Ok(());
            }
            self.ignored
                .push(format!("the content that {key} had before line {line}"));
        }

        // The column may also be empty, or have a call such as `md5('text')`.
        if let Ok(Some(stated)) = row.optional_text("md5")
            && !stated.trim().eq_ignore_ascii_case(&config.md5)
        {
            self.md5_warnings.push(format!(
                "line {line}: the content of {key} differs from its MD5 in the dump"
            ));
        }
        self.configs.insert(slot, config);
        Ok(())
    }

    /// Reads the attributes in a row of `config_info`. A description that is too long is cut.
    fn read_attributes(&mut self, row: &DumpRow<'_>, key: &ConfigKey) -> Result<ConfigAttributes> {
        let format =
            ConfigFormat::named(&row.text("type")?).unwrap_or(ConfigFormat::of_file(&key.id));

        let mut description = row.optional_text("c_desc")?;
        if let Some(text) = &mut description
            && text.chars().count() > CONFIG_ATTRIBUTE_CHARS
        {
            *text = text.chars().take(CONFIG_ATTRIBUTE_CHARS).collect();
            self.ignored.push(format!(
                "line {}: the description of {key} after {CONFIG_ATTRIBUTE_CHARS} characters",
                row.line
            ));
        }

        Ok(ConfigAttributes {
            format,
            description,
            app: row.optional_text("app_name")?,
            usage: row.optional_text("c_use")?,
            effect: row.optional_text("effect")?,
            schema: row.optional_text("c_schema")?,
            // The tags have a table of their own, and a row with a data key is rejected.
            tags: None,
            data_key: None,
        })
    }

    /// Adds a row of `config_tags_relation`. Its config may come later in the dump.
    fn add_tag(&mut self, row: &DumpRow<'_>, default_namespace: &str) -> Result<()> {
        let Ok(config) = row.config(default_namespace) else {
            let line = row.line;
            let note = format!("line {line}: a row without a valid config in {TAGS}");
            self.ignored.push(note);
            return Ok(());
        };

        let tag = row.text("tag_name")?;
        let tags = self.tags.entry(config).or_default();
        let position = tags.len();
        tags.entry(tag).or_insert(position);
        Ok(())
    }

    /// Gives the configs their tags, once all rows are read.
    fn attach_tags(&mut self) -> Result<()> {
        for (slot, config) in &mut self.configs {
            if let Some(tags) = self.tags.get(slot) {
                let mut tags = Vec::from_iter(tags);
                tags.sort_by_key(|(_, position)| **position);
                let tags = Vec::from_iter(tags.into_iter().map(|(tag, _)| tag.as_str()));
                config.attributes.tags = Some(tags.join(",").into());
                archive::check(config).with_context(|| format!("the tags of {}", config.key))?;
            }
        }
        Ok(())
    }

    /// Adds a row of `tenant_info`. An illegal or blank name is replaced by the id.
    fn add_namespace(&mut self, row: &DumpRow<'_>) -> Result<()> {
        let id = row.text("tenant_id")?;
        let mut name = row.text("tenant_name")?;
        check_param(ParamName::Namespace, &id)?;

        let is_illegal = check_param(ParamName::NamespaceName, &name).is_err();
        if is_illegal {
            self.ignored.push(format!(
                "line {}: the illegal name of the namespace {id}",
                row.line
            ));
        }
        if is_illegal || name.trim().is_empty() {
            name.clone_from(&id);
        }

        let namespace = Namespace {
            id: id.as_str().into(),
            name: name.into(),
            description: Some(row.text("tenant_desc")?.into()),
        };
        self.namespaces.insert(id, namespace);
        Ok(())
    }

    /// Returns the configs to import, and the namespaces that the dump defines or uses, except the
    /// default one. If a config exists under a named and under the empty tenant, the named tenant
    /// wins.
    fn into_content(self, default_namespace: &str) -> ImportContent {
        let mut ignored = self.ignored;
        let mut namespaces = self.namespaces;

        let configs = merge_tenant_forms(self.configs, &mut ignored);

        // Nacos also stores configs in namespaces that nobody created.
        for id in configs.iter().map(|config| &config.key.namespace) {
            namespaces
                .entry(id.to_string())
                .or_insert_with(|| Namespace {
                    id: id.clone(),
                    name: id.clone(),
                    description: None,
                });
        }
        namespaces.retain(|id, _| !["", DEFAULT_NAMESPACE, default_namespace].contains(&id.trim()));

        ImportContent {
            configs,
            namespaces: namespaces.into_values().collect(),
            ignored,
            warnings: self.md5_warnings,
        }
    }
}

/// Returns each config once, preferring [`TenantForm::Named`]. Adds a note to `ignored` for each
/// different content that this drops.
fn merge_tenant_forms(
    rows: BTreeMap<(ConfigKey, TenantForm), Config>,
    ignored: &mut Vec<String>,
) -> Vec<Config> {
    let mut configs = BTreeMap::<ConfigKey, Config>::new();
    // The preferred form of a config comes first.
    for ((key, _), config) in rows {
        let Some(preferred) = configs.get(&key) else {
            configs.insert(key, config);
            continue;
        };
        if preferred.md5 != config.md5 {
            ignored.push(format!(
                "the other content that {key} has under the empty tenant"
            ));
        }
    }
    configs.into_values().collect()
}
