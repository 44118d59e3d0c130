//! `kubectl etcd backup verify`: reads every file of a folder, or of a cluster's stores, and fails if one is missing or damaged.

mod cluster;

use etcd_operator_backup::{Audit, Catalog, Progress, Settings, audit};
use serde_json::json;

use super::{folder, keys};
use crate::{
    args::backup::VerifyArgs,
    commands::{EXIT_OK, Frame, render},
    connect::Session,
    failure::Failure,
    output::{Screen, Style, Text},
    progress,
};

/// How many problems the table shows. A wrong key fails every file.
const SHOWN: usize = 20;

pub(super) async fn run(
    session: &Session,
    arguments: &VerifyArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let mut report = Report::default();
    match arguments.folder.as_deref() {
        Some(name) if arguments.options.of.is_some() || folder::is_folder(name) => {
            let mut settings =
                folder::settings(name, &arguments.options, session.flags.namespace.as_deref())?;
            if !name.contains(['/', '.']) {
                report.note = Some(format!(
                    "{name} is a directory. For a cluster of that name, write etcdcluster/{name}"
                ));
            }
            settings.private_keys = keys::read(&arguments.keys)?;
            let (catalog, found) = read(&settings).await?;
            if found.snapshots == 0 {
                let hint = catalog
                    .subfolders
                    .first()
                    .map(|it| format!(". Subfolders such as {it} are not searched"));
                report.problems.push(format!(
                    "{} has no snapshots{}",
                    catalog.uri(),
                    hint.unwrap_or_default()
                ));
            }
            report.add(&catalog, found);
        }
        _ => cluster::verify(session.open().await?, arguments, &mut report).await?,
    }
    progress::stop();
    screen.write(render(&report.frame(screen.style(false)), arguments.output)?)?;
    match report.problems.len() {
        0 => Ok(()),
        problems => Err(Failure::refused(format!("the backups have {}", count(problems as u64, "problem")))),
    }
}

async fn read(settings: &Settings) -> Result<(Catalog, Audit), Failure> {
    progress::show("listing the folder");
    let catalog = Catalog::read(settings).await?;
    let found =
        audit(&catalog, settings, Progress { step: progress::show, advance: progress::advance }).await?;
    Ok((catalog, found))
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[derive(Default)]
struct Report {
    folders: Vec<String>,
    note: Option<String>,
    snapshots: u64,
    segments: u64,
    problems: Vec<String>,
    /// What could not be checked, and how it can be.
    not_checked: Vec<String>,
}

impl Report {
    fn add(&mut self, catalog: &Catalog, found: Audit) {
        self.folders.push(catalog.uri());
        self.snapshots += found.snapshots as u64;
        self.segments += found.segments;
        self.problems.extend(found.problems);
        if let Some(first) = found.skipped.first() {
            self.not_checked.push(format!(
                "{} whose name is not that of a snapshot, such as {first}. Check one with `kubectl etcd snapshot status`",
                count(found.skipped.len() as u64, "file")
            ));
        }
        if found.encrypted > 0 {
            self.not_checked.push(format!(
                "the content of {}. Only the sizes of such snapshots, and the hashes of such segments, were compared. Name the private key's file with --identity",
                count(found.encrypted, "encrypted file")
            ));
        }
    }

    fn frame(&self, style: Style) -> Frame {
        let read = format!("{} and {}", count(self.snapshots, "snapshot"), count(self.segments, "segment"));
        let mut lines = Vec::from_iter(self.folders.iter().map(|folder| ("Folder", folder.clone())));
        lines.extend(self.note.clone().map(|note| ("Note", note)));
        lines.push(("Read", read));
        lines.extend(self.not_checked.iter().map(|what| ("Not checked", what.clone())));
        lines.extend(self.problems.iter().take(SHOWN).map(|problem| ("Problem", problem.clone())));
        match self.problems.len() {
            0 if self.not_checked.is_empty() => {
                lines.push(("Result", "nothing is missing or damaged".to_owned()))
            }
            0 => lines.push(("Result", "nothing that was checked is missing or damaged".to_owned())),
            all if all > SHOWN => lines.push(("", format!("and {} more, which -o json shows", all - SHOWN))),
            _ => {}
        }
        let line = |(label, text): &(&str, String)| format!("{label:13}{}\n", style.wrap(text, 13));
        let data = json!({"folders": self.folders, "snapshots": self.snapshots, "segments": self.segments,
            "problems": self.problems, "notChecked": self.not_checked});
        Frame { text: Text::from(lines.iter().map(line).collect::<String>()), data, code: EXIT_OK }
    }
}
