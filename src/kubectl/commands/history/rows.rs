//! Prints a history as it is read, because it may not fit into memory: as a table, or as a list in JSON or YAML.

use std::{borrow::Cow, fmt::Write as _, sync::Arc};

use etcd_operator_backup::{
    history::{Gap, Write, groups::Group},
    show_time,
};
use etcd_operator_core::{kinds::windows::Point, time::Time};
use etcd_operator_kubernetes::client::yaml;
use k8s_openapi::ByteString;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    args::{Format, history::HistoryArgs, restore::LONGEST_PREFIX},
    connect::{GlobalFlags, quote},
    failure::Failure,
    output::Screen,
};

/// Bytes of output that are written at once.
const BUFFER: usize = 32 << 10;

pub(super) struct Rows<'a, 'b> {
    screen: &'a mut Screen<'b>,
    args: &'a HistoryArgs,
    global: &'a GlobalFlags,
    /// What a restore needs to use the same backup.
    flags: String,
    /// As in [`etcd_operator_backup::history::Item::Begin`].
    cluster: String,
    is_reused: bool,
    /// Of the column with the revisions.
    width: usize,
    /// The last time that was shown. Many writes share it.
    shown: (Time, Arc<str>),
    buffer: String,
    is_empty: bool,
    /// Whether a row other than a gap is printed.
    has_writes: bool,
    /// The number of undo commands so far.
    undos: usize,
}

/// In whole seconds, rounded down. So a restore to the time of a write is from before that write.
fn show(time: Time) -> String {
    show_time(Time(time.0 / 1_000 * 1_000))
}

/// Text stays as it is. Other bytes are escaped.
fn escape(bytes: &[u8]) -> Cow<'_, str> {
    if bytes.iter().all(|byte| (b' '..=b'~').contains(byte)) {
        return String::from_utf8_lossy(bytes);
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        chunk
            .valid()
            .chars()
            .for_each(|c| if c.is_control() { text.extend(c.escape_default()) } else { text.push(c) });
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text.into()
}

/// The bytes as text, or else for the field in base64.
fn encode(bytes: &[u8]) -> (Option<&str>, Option<ByteString>) {
    str::from_utf8(bytes).map_or_else(|_| (None, Some(ByteString(bytes.to_vec()))), |text| (Some(text), None))
}

/// A write in JSON or YAML. It borrows, because there may be millions.
#[derive(Serialize)]
#[serde(rename_all = "camelCase", tag = "type", rename = "write")]
struct WriteRow<'a> {
    change: &'a str,
    time: &'a str,
    revision: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<ByteString>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<ByteString>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    undo: Option<String>,
}

/// The longest beginning that `--prefix` takes.
fn text_prefix(bytes: &[u8]) -> String {
    let text = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    text.chars().take_while(|c| !c.is_control()).take(LONGEST_PREFIX).collect()
}

impl<'a, 'b> Rows<'a, 'b> {
    pub(super) fn new(
        screen: &'a mut Screen<'b>,
        args: &'a HistoryArgs,
        global: &'a GlobalFlags,
        flags: String,
        last_revision: i64,
    ) -> Self {
        let width = (2 * last_revision.to_string().len() + 1).max("REVISIONS".len());
        let (cluster, is_reused, shown, buffer, undos) = Default::default();
        Self {
            screen,
            args,
            global,
            flags,
            cluster,
            is_reused,
            width,
            shown,
            buffer,
            is_empty: true,
            has_writes: false,
            undos,
        }
    }

    pub(super) fn begin(&mut self, cluster: String, is_reused: bool) {
        (self.cluster, self.is_reused) = (cluster, is_reused);
    }

    pub(super) fn has_writes(&self) -> bool {
        self.has_writes
    }

    pub(super) fn wants(&self, write: &Write) -> bool {
        write.value.is_none() || !self.args.deletes
    }

    pub(super) fn write(&mut self, write: &Write) -> Result<(), Failure> {
        if !self.wants(write) {
            return Ok(());
        }
        self.has_writes = true;
        let undo = if write.value.is_none() { self.undo(&Group::of(write)) } else { None };
        let value = write.value.as_ref().filter(|_| self.args.values);
        if self.args.output.is_data() {
            let (change, time) =
                (if write.value.is_some() { "put" } else { "delete" }, &self.show(write.time));
            let ((key, key_base64), (value, value_base64)) =
                (encode(&write.key), value.map(|it| encode(it)).unwrap_or_default());
            let (revision, lease) =
                (write.revision, (write.lease != 0).then(|| format!("{:x}", write.lease)));
            return self.add_data(&WriteRow {
                change,
                time,
                revision,
                key,
                key_base64,
                value,
                value_base64,
                lease,
                undo,
            });
        }
        let change = match &write.value {
            None => "deleted",
            Some(_) if write.is_terminating => "terminating",
            Some(_) => "put",
        };
        let below = undo
            .map(|undo| format!("undo: {undo}"))
            .or(value.map(|value| format!("value: {}", escape(value))));
        self.add_line(write.time, &write.revision.to_string(), change, &escape(&write.key), below)
    }

    pub(super) fn group(&mut self, group: &Group) -> Result<(), Failure> {
        let Group { deleted, count, from, to, .. } = *group;
        if self.args.deletes && !deleted {
            return Ok(());
        }
        self.has_writes = true;
        let undo = self.undo(group);
        if self.args.output.is_data() {
            let mut row = span("group", from, to);
            (row["change"], row["count"]) = (json!(if deleted { "delete" } else { "put" }), json!(count));
            match encode(&group.prefix) {
                (Some(text), _) => row["prefix"] = json!(text),
                (None, bytes) => row["prefixBase64"] = json!(bytes),
            }
            undo.into_iter().for_each(|undo| row["undo"] = json!(undo));
            return self.add_data(&row);
        }
        let each = || {
            let (cluster, prefix) = (self.command("history"), quote(&text_prefix(&group.prefix)));
            let period = format!("--since {} --until {}", group.before.revision + 1, to.revision);
            format!("each: {cluster} {period} --deletes --each{} -- {prefix}", self.flags)
        };
        let below = undo.map(|undo| format!("undo: {undo}")).or(deleted.then(each));
        let last = if to.revision == from.revision { String::new() } else { format!("-{}", to.revision) };
        let change = format!("{count} {}", if deleted { "deleted" } else { "put" });
        let keys = if group.prefix.is_empty() { "(various)".into() } else { escape(&group.prefix) };
        self.add_line(from.time, &format!("{}{last}", from.revision), &change, &keys, below)
    }

    pub(super) fn gap(&mut self, Gap { from, to, why }: &Gap) -> Result<(), Failure> {
        if self.args.output.is_data() {
            let mut row = span("gap", *from, *to);
            row["message"] = json!(why);
            return self.add_data(&row);
        }
        self.add_line(
            from.time,
            "-",
            "GAP",
            &format!("until {}", show(to.time)),
            Some(self.screen.style(false).wrap(why, 2)),
        )
    }

    /// `period` says which time was read.
    pub(super) fn finish(mut self, period: &str) -> Result<(), Failure> {
        self.buffer += match (self.args.output, self.is_empty) {
            (Format::Json | Format::Yaml, true) => "[]\n",
            (Format::Json, false) => "\n]\n",
            (Format::Yaml, false) => "",
            (_, true) if self.args.deletes => "No deletions.\n",
            (_, true) => "No writes.\n",
            (_, false) => "\n",
        };
        self.screen.write(&self.buffer)?;
        if self.args.output.is_data() {
            self.screen.divert();
        }
        if self.undos > 1 {
            self.screen.say("If the prefixes of undo commands overlap, run the last one first. Each key then gets its newest value.")?;
        }
        self.screen.say(period)
    }

    /// The beginning of a command for this cluster. A key is added afterwards, because it may have the word kubectl.
    fn command(&self, verb: &str) -> String {
        let (namespace, name) = self.cluster.split_once('/').unwrap_or(("default", &self.cluster));
        self.global.qualify(&quote(namespace), &format!("kubectl etcd {verb} {}", quote(name)))
    }

    /// The command that brings the group's deleted keys back.
    fn undo(&mut self, group: &Group) -> Option<String> {
        let (point, prefix) = (group.undo()?, Some(text_prefix(&group.prefix)).filter(|it| !it.is_empty())?);
        self.undos += 1;
        let at = if self.is_reused { show(point.time) } else { point.revision.to_string() };
        Some(format!(
            "{} --prefix {} --at {at} --only-missing{}",
            self.command("restore"),
            quote(&prefix),
            self.flags
        ))
    }

    fn show(&mut self, time: Time) -> Arc<str> {
        if self.shown.0 != time {
            self.shown = (time, show(time).into());
        }
        self.shown.1.clone()
    }

    fn add_data(&mut self, row: &impl Serialize) -> Result<(), Failure> {
        let text = if self.args.output == Format::Json {
            self.buffer += if self.is_empty { "[\n  " } else { ",\n  " };
            serde_json::to_string(row).map_err(|error| error.to_string())
        } else {
            yaml::to_string(&vec![row])
        };
        self.buffer += &text.map_err(Failure::refused)?;
        self.end_row()
    }

    fn add_line(
        &mut self,
        time: Time,
        revisions: &str,
        change: &str,
        keys: &str,
        below: Option<String>,
    ) -> Result<(), Failure> {
        let (width, time) = (self.width, self.show(time));
        let head = self.is_empty.then_some(["TIME", "REVISIONS", "CHANGE", "KEYS"]);
        for [time, revisions, change, keys] in head.into_iter().chain([[&*time, revisions, change, keys]]) {
            let _ = writeln!(self.buffer, "{time:20}  {revisions:width$}  {change:12}  {keys}");
        }
        self.buffer.extend(below.map(|text| format!("  {text}\n")));
        self.end_row()
    }

    fn end_row(&mut self) -> Result<(), Failure> {
        self.is_empty = false;
        if self.buffer.len() < BUFFER { Ok(()) } else { self.screen.write(std::mem::take(&mut self.buffer)) }
    }
}

fn span(kind: &str, from: Point, to: Point) -> Value {
    json!({"type": kind, "from": show(from.time), "to": show(to.time), "fromRevision": from.revision, "toRevision": to.revision})
}
