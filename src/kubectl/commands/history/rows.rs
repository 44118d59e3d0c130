//! Prints a history as it is read, because it may not fit into memory: as a table, or as a list in JSON or YAML.

use etcd_operator_backup::{
    history::{Gap, Write, groups::Group},
    show_time,
};
use etcd_operator_core::{kinds::windows::Point, time::Time};
use k8s_openapi::ByteString;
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
    buffer: String,
    is_empty: bool,
}

/// In whole seconds, rounded down. So a restore to the time of a write is from before that write.
fn show(time: Time) -> String {
    show_time(Time(time.0 / 1_000 * 1_000))
}

/// Text stays as it is. Other bytes are escaped.
fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        chunk
            .valid()
            .chars()
            .for_each(|c| if c.is_control() { text.extend(c.escape_default()) } else { text.push(c) });
        text += &chunk.invalid().escape_ascii().to_string();
    }
    text
}

/// Sets the field `name`, or `nameBase64` if the bytes are no UTF-8.
fn set(row: &mut Value, name: &str, bytes: &[u8]) {
    match str::from_utf8(bytes) {
        Ok(text) => row[name] = json!(text),
        Err(_) => row[format!("{name}Base64")] = json!(ByteString(bytes.to_vec())),
    }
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
        let (cluster, buffer) = Default::default();
        Self { screen, args, global, flags, cluster, is_reused: false, width, buffer, is_empty: true }
    }

    pub(super) fn begin(&mut self, cluster: String, is_reused: bool) {
        (self.cluster, self.is_reused) = (cluster, is_reused);
    }

    pub(super) fn wants(&self, write: &Write) -> bool {
        write.value.is_none() || !self.args.deletes
    }

    pub(super) fn write(&mut self, write: &Write) -> Result<(), Failure> {
        if !self.wants(write) {
            return Ok(());
        }
        let (undo, value) = (self.undo(&Group::of(write)), write.value.as_ref().filter(|_| self.args.values));
        if self.args.output.is_data() {
            let change = if write.value.is_some() { "put" } else { "delete" };
            let mut row = json!({"type": "write", "change": change, "time": show(write.time), "revision": write.revision});
            set(&mut row, "key", &write.key);
            value.iter().for_each(|value| set(&mut row, "value", value));
            if write.lease != 0 {
                row["lease"] = json!(format!("{:x}", write.lease));
            }
            return self.add_data(row, undo);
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
        let undo = self.undo(group);
        if self.args.output.is_data() {
            let mut row = span("group", from, to);
            (row["change"], row["count"]) = (json!(if deleted { "delete" } else { "put" }), json!(count));
            set(&mut row, "prefix", &group.prefix);
            return self.add_data(row, undo);
        }
        let each = || {
            let (cluster, prefix) = (self.command("history"), quote(&text_prefix(&group.prefix)));
            let period = format!("--since {} --until {}", group.before.revision + 1, to.revision);
            format!("each: {cluster} {period} --deletes --each{} -- {prefix}", self.flags)
        };
        let below = undo.map(|undo| format!("undo: {undo}")).or(deleted.then(each));
        let last = (to.revision != from.revision).then(|| format!("-{}", to.revision)).unwrap_or_default();
        let change = format!("{count} {}", if deleted { "deleted" } else { "put" });
        let keys = if group.prefix.is_empty() { "(various)".to_owned() } else { escape(&group.prefix) };
        self.add_line(from.time, &format!("{}{last}", from.revision), &change, &keys, below)
    }

    pub(super) fn gap(&mut self, Gap { from, to, why }: &Gap) -> Result<(), Failure> {
        if self.args.output.is_data() {
            let mut row = span("gap", *from, *to);
            row["message"] = json!(why);
            return self.add_data(row, None);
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
        self.screen.say(period)
    }

    /// The beginning of a command for this cluster. A key is added afterwards, because it may have the word kubectl.
    fn command(&self, verb: &str) -> String {
        let (namespace, name) = self.cluster.split_once('/').unwrap_or(("default", &self.cluster));
        self.global.qualify(&quote(namespace), &format!("kubectl etcd {verb} {}", quote(name)))
    }

    /// The command that brings the group's deleted keys back.
    fn undo(&self, group: &Group) -> Option<String> {
        let (point, prefix) = (group.undo()?, Some(text_prefix(&group.prefix)).filter(|it| !it.is_empty())?);
        let at = if self.is_reused { show(point.time) } else { point.revision.to_string() };
        Some(format!(
            "{} --prefix {} --at {at} --only-missing{}",
            self.command("restore"),
            quote(&prefix),
            self.flags
        ))
    }

    fn add_data(&mut self, mut row: Value, undo: Option<String>) -> Result<(), Failure> {
        undo.into_iter().for_each(|undo| row["undo"] = json!(undo));
        self.add(&match self.args.output {
            Format::Json => format!("{}\n  {row}", if self.is_empty { "[" } else { "," }),
            _ => serde_yaml_ng::to_string(&[row]).map_err(|error| Failure::refused(error.to_string()))?,
        })
    }

    fn add_line(
        &mut self,
        time: Time,
        revisions: &str,
        change: &str,
        keys: &str,
        below: Option<String>,
    ) -> Result<(), Failure> {
        let width = self.width;
        let line = |[time, revisions, change, keys]: [&str; 4]| {
            format!("{time:20}  {revisions:width$}  {change:12}  {keys}\n")
        };
        let head = if self.is_empty { line(["TIME", "REVISIONS", "CHANGE", "KEYS"]) } else { String::new() };
        let below = below.map(|text| format!("  {text}\n")).unwrap_or_default();
        self.add(&(head + &line([&show(time), revisions, change, keys]) + &below))
    }

    fn add(&mut self, text: &str) -> Result<(), Failure> {
        self.is_empty = false;
        self.buffer += text;
        if self.buffer.len() < BUFFER { Ok(()) } else { self.screen.write(std::mem::take(&mut self.buffer)) }
    }
}

fn span(kind: &str, from: Point, to: Point) -> Value {
    json!({"type": kind, "from": show(from.time), "to": show(to.time), "fromRevision": from.revision, "toRevision": to.revision})
}
