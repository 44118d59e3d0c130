//! Prints a history as it is read, because it may not fit into memory: as a table, or as a list in JSON or YAML.

use std::{fmt::Write as _, sync::Arc};

use etcd_operator_backup::{
    Described, RevisionSet, describe,
    history::{
        Gap, GapKind, Stamp, Write,
        groups::{Change, Group},
    },
    show_bytes, to_pattern,
};
use etcd_operator_core::time::Time;
use etcd_operator_kubernetes::client::yaml;
use k8s_openapi::ByteString;
use serde::Serialize;
use serde_json::{Value, json};

use super::advice::{Advice, show_second};
use crate::{
    args::{Format, history::HistoryArgs},
    failure::Failure,
    output::Screen,
};

/// Bytes of output that are written at once.
const BUFFER: usize = 32 << 10;

pub(super) struct Rows<'a, 'b> {
    screen: &'a mut Screen<'b>,
    args: &'a HistoryArgs,
    advice: Advice<'a>,
    /// Of the column with the revisions.
    width: usize,
    /// Whether the table has a column for times.
    has_times: bool,
    /// The last time that was shown. Many writes share it.
    shown: (Time, Arc<str>),
    buffer: String,
    is_empty: bool,
    /// Whether a row other than a gap is printed.
    has_writes: bool,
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
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<&'a str>,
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

impl<'a, 'b> Rows<'a, 'b> {
    pub(super) fn new(
        screen: &'a mut Screen<'b>,
        args: &'a HistoryArgs,
        advice: Advice<'a>,
        last_revision: i64,
        has_times: bool,
    ) -> Self {
        let widest = RevisionSet::from_iter([last_revision..=last_revision + 1]).to_string();
        let (width, shown, buffer) = (widest.len().max("REVISIONS".len()), Default::default(), String::new());
        Self { screen, args, advice, width, has_times, shown, buffer, is_empty: true, has_writes: false }
    }

    pub(super) fn begin(&mut self, cluster: &str, is_former: bool) {
        self.advice.begin(cluster, is_former);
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
        let undo = self
            .advice
            .undo(&write.undo(), write.began, || write.value.is_none().then(|| vec![to_pattern(&write.key)]));
        let value = write.value.as_ref().filter(|_| self.args.values);
        let described = value.map(|value| describe(value, self.args.show_secrets));
        if self.args.output.is_data() {
            let (change, time) = (if write.value.is_some() { "put" } else { "delete" }, self.show(write.at));
            let value = value.filter(|_| !described.is_some_and(|it| it.hides_data));
            let ((key, key_base64), (value, value_base64)) =
                (encode(&write.key), value.map(|it| encode(it)).unwrap_or_default());
            let (revision, lease) =
                (write.at.revision, (write.lease != 0).then(|| format!("{:x}", write.lease)));
            let time = time.as_deref();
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
        let below = described.map(show_value).into_iter().chain(undo.map(|undo| format!("undo: {undo}")));
        self.add_line(write.at, write.at, change, &show_bytes(&write.key), below)
    }

    pub(super) fn group(&mut self, group: &Group) -> Result<(), Failure> {
        let Group { change, count, from, to, began, .. } = *group;
        let is_deletion = change != Change::Put;
        if self.args.deletes && !is_deletion {
            return Ok(());
        }
        self.has_writes = true;
        let undo = group
            .undo()
            .and_then(|undo| self.advice.undo(&undo, began, || is_deletion.then(|| group.to_patterns())));
        let is_wider =
            undo.is_some() && !group.has_exact_patterns() && self.advice.find_restore_point(began).is_some();
        let warning =
            is_wider.then(|| "That command also brings back other absent keys that match".to_owned());
        if self.args.output.is_data() {
            let mut row = span("group", from, to);
            (row["change"], row["count"]) = (json!(if is_deletion { "delete" } else { "put" }), json!(count));
            match encode(&group.prefix) {
                (Some(text), _) => row["prefix"] = json!(text),
                (None, bytes) => row["prefixBase64"] = json!(bytes),
            }
            undo.into_iter().for_each(|undo| row["undo"] = json!(undo));
            warning.into_iter().for_each(|warning| row["advice"] = json!(warning));
            return self.add_data(&row);
        }
        let keys = match (change, show_bytes(&group.prefix)) {
            (Change::Namespace { is_gone: true }, key) => format!("{key} with its objects"),
            (Change::Namespace { is_gone: false }, key) => format!("in {key}, which is not gone"),
            (_, key) if key.is_empty() => "(various)".to_owned(),
            (_, key) => key.into_owned(),
        };
        let change = format!("{count} {}", if is_deletion { "deleted" } else { "put" });
        self.add_line(
            from,
            to,
            &change,
            &keys,
            undo.map(|undo| format!("undo: {undo}")).into_iter().chain(warning),
        )
    }

    pub(super) fn gap(&mut self, gap: &Gap) -> Result<(), Failure> {
        let (Gap { from, to, why, .. }, advice) = (gap, self.advice.get_behind(gap));
        self.advice.is_former &= gap.kind != GapKind::Replaced;
        if self.args.output.is_data() {
            let mut row = span("gap", *from, *to);
            row["message"] = json!(why);
            advice.into_iter().for_each(|advice| row["advice"] = json!(advice));
            return self.add_data(&row);
        }
        let until = to.time.map_or_else(|| format!("revision {}", to.revision), show_second);
        let (why, unnumbered) = (self.screen.style(false).wrap(why, 2), Stamp { revision: 0, ..*from });
        self.add_line(
            unnumbered,
            unnumbered,
            "GAP",
            &format!("until {until}"),
            [why].into_iter().chain(advice),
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

    fn show(&mut self, at: Stamp) -> Option<Arc<str>> {
        let time = at.time?;
        if self.shown.0 != time {
            self.shown = (time, show_second(time).into());
        }
        Some(self.shown.1.clone())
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

    /// Revision 0 stands for none.
    fn add_line(
        &mut self,
        from: Stamp,
        to: Stamp,
        change: &str,
        keys: &str,
        below: impl IntoIterator<Item = String>,
    ) -> Result<(), Failure> {
        let (width, time) = (self.width, self.show(from));
        let revisions = if to.revision == 0 {
            "-".to_owned()
        } else {
            RevisionSet::from_iter([from.revision..=to.revision]).to_string()
        };
        let head = self.is_empty.then_some(["TIME", "REVISIONS", "CHANGE", "KEYS"]);
        for [time, revisions, change, keys] in
            head.into_iter().chain([[time.as_deref().unwrap_or("-"), &revisions, change, keys]])
        {
            if self.has_times {
                let _ = write!(self.buffer, "{time:20}  ");
            }
            let _ = writeln!(self.buffer, "{revisions:width$}  {change:12}  {keys}");
        }
        below.into_iter().for_each(|text| _ = writeln!(self.buffer, "  {text}"));
        self.end_row()
    }

    fn end_row(&mut self) -> Result<(), Failure> {
        self.is_empty = false;
        if self.buffer.len() < BUFFER { Ok(()) } else { self.screen.write(std::mem::take(&mut self.buffer)) }
    }
}

fn show_value(Described { object, writer, text, .. }: Described) -> String {
    let title = object.map(|object| {
        format!("{object}{}\n", writer.map(|writer| format!(", written by {writer}")).unwrap_or_default())
    });
    let text = title.unwrap_or_default() + text.strip_suffix('\n').unwrap_or(&text);
    format!("value: {}", text.replace('\n', "\n    "))
}

fn span(kind: &str, from: Stamp, to: Stamp) -> Value {
    let mut row = json!({"type": kind, "fromRevision": from.revision, "toRevision": to.revision});
    for (field, time) in [("from", from.time), ("to", to.time)] {
        time.into_iter().for_each(|time| row[field] = json!(show_second(time)));
    }
    row
}
