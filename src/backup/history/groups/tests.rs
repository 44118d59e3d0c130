use std::collections::HashMap;

use etcd_operator_core::time::Time;

use super::*;

/// Each line is one revision, counted from 1: its second or `-`, then `new`, `put`, `mark` or `delete`, and its keys. Returns the
/// groups, each with its undo.
fn sum_up(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    let (mut groups, mut all, mut marked) = (Groups::new(&Selection::default()), Vec::new(), HashMap::new());
    for (revision, line) in (1..).zip(lines) {
        let [second, verb, ref keys @ ..] = line.as_ref().split(' ').collect::<Vec<_>>()[..] else {
            panic!("too few words")
        };
        let at = Stamp { revision, time: second.parse::<u64>().ok().map(|second| Time(second * 1_000)) };
        for key in keys.iter().map(|key| (*key).to_owned()) {
            let began = marked.remove(&key).filter(|_| verb == "delete").unwrap_or(at);
            marked.extend((verb == "mark").then(|| (key.clone(), at)));
            let (value, created) =
                ((verb != "delete").then(Default::default), if verb == "new" { revision } else { 0 });
            all.extend(groups.add(&Write {
                at,
                began,
                key: key.into(),
                value,
                lease: 0,
                created,
                is_terminating: verb == "mark",
            }));
        }
    }
    let describe = |group: Group| {
        let undo = group.undo().map(|Undo { revisions, only_deletes, patterns }| {
            format!(": {revisions}{} {}", if only_deletes { " --deletes" } else { "" }, patterns.join(" "))
        });
        let verb = if group.change == Change::Put { "put" } else { "deleted" };
        format!(
            "{} {verb} {}{}",
            group.count,
            group.prefix.escape_ascii(),
            undo.unwrap_or_default().trim_end()
        )
    };
    all.into_iter().chain(groups.finish()).map(describe).collect()
}

fn list_deletions(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    sum_up(lines).into_iter().filter(|row| row.contains(" deleted ")).collect()
}

#[test]
fn a_revision_that_deletes_several_keys_has_its_own_row_whatever_is_around_it() {
    let lines = ["- delete /app/40/a", "- delete /app/1/a /app/2/a /app/3/b", "- delete /app/40/b"];
    assert_eq!(sum_up(lines), ["1 deleted /app/40/a: 1", "3 deleted /app/: 2", "1 deleted /app/40/b: 3"]);
}

#[test]
fn a_burst_is_one_row_across_folders_beside_puts_and_across_the_end_of_a_minute() {
    let lines = ["0 new /a/1", "59 delete /a/1", "60 put /a/3", "61 delete /a/b/2", "70 delete /a/3"];
    assert_eq!(list_deletions(lines), ["2 deleted /a/: 2-4 --deletes", "1 deleted /a/3: 5"]);
    let sessions = (0..3 * MOST_GROUPS).map(|n| format!("- delete /app/sessions/{n}/token"));
    assert_eq!(sum_up(sessions), ["60000 deleted /app/sessions/: 1-60000"]);
}

#[test]
fn routine_deletions_are_not_swept_into_a_burst() {
    for (routine, between) in
        [("/app/jobs/", "new"), ("/app/jobs/", "put"), ("/locks/", "put"), ("/app/events/", "put")]
    {
        let step = |n: usize| {
            let accident = (5..15).contains(&n).then(|| format!("- delete /app/users/{n}"));
            [format!("- {between} {routine}{n}"), format!("- delete {routine}{n}")]
                .into_iter()
                .chain(accident)
        };
        let rows = list_deletions((0..20).flat_map(step));
        assert_eq!(rows[1..], ["10 deleted /app/users/: 13,16,19,22,25,28,31,34,37,40"], "{rows:?}");
    }
}

#[test]
fn a_long_burst_among_routine_deletions_gets_a_pattern_only_for_one_folder() {
    let rows = |folders: usize| {
        let step = |n: usize| {
            [
                format!("- delete /app/t{}/{n}", n * folders / 300),
                format!("- new /app/locks/{n}"),
                format!("- delete /app/locks/{n}"),
            ]
        };
        Vec::from_iter(
            list_deletions((0..300).flat_map(step)).into_iter().filter(|row| !row.contains("/locks/")),
        )
    };
    assert_eq!(rows(1), ["300 deleted /app/t0/: 1-898 --deletes /app/t0/*"]);
    assert!(rows(6).len() == 3 && rows(6).iter().all(|row| !row.contains('*')), "{:?}", rows(6));
}

#[test]
fn many_puts_of_one_revision_get_no_pattern_that_matches_its_other_writes() {
    let lines = ["- put /a/1 /a/2", "- put /b/1 /b/2 /b/3 /b/4 /b/5", "- put /d/1 /c/1 /c/2 /c/3 /c/4 /c/5"];
    assert_eq!(sum_up(lines), ["2 put /a/: 1 /a/1 /a/2", "5 put /b/: 2", "5 put /c/", "1 put /d/1: 3 /d/1"]);
}

#[test]
fn the_pattern_of_a_long_burst_spans_no_transaction_that_deletes_in_its_folder() {
    for transaction in ["- delete /app/t/x /index/x", "- delete /index/x /app/t/x"] {
        let step = |n: usize| [format!("- delete /app/t/{n}"), format!("- delete /locks/{n}")];
        let lines = (0..150).flat_map(step).chain([transaction.to_owned()]).chain((150..300).flat_map(step));
        let rows = Vec::from_iter(sum_up(lines).into_iter().filter(|row| !row.contains("/locks/")));
        let runs = ["1-299", "302-600"].map(|span| format!("150 deleted /app/t/: {span} --deletes /app/t/*"));
        assert_eq!(rows, [&runs[0], "2 deleted /: 301", &runs[1]]);
    }
}

#[test]
fn neither_a_mark_nor_a_quiet_cluster_joins_the_deletions_of_two_namespaces() {
    let lines = [
        "- mark /registry/pvcs/shop/a",
        "- delete /registry/secrets/bank/leaked",
        "- delete /registry/secrets/shop/a",
        "- delete /registry/services/specs/shop/a",
        "- delete /registry/pvcs/shop/a",
    ];
    assert_eq!(
        list_deletions(lines),
        ["1 deleted /registry/secrets/bank/leaked: 2", "3 deleted /registry/: 1,3-5"]
    );
}

#[test]
fn each_of_two_namespaces_has_one_row_from_its_mark_on() {
    let lines = [
        "- mark /r/namespaces/shop",
        "- mark /r/namespaces/pods",
        "- mark /r/pods/shop/a",
        "- delete /r/secrets/pods/a",
        "- delete /r/pods/other/a",
        "- delete /r/pods/shop/a",
        "- delete /r/services/specs/shop/a",
        "- delete /r/namespaces/shop",
    ];
    let rows = [
        "3 deleted /r/namespaces/shop: 1-8 /r/namespaces/shop /r/*/**/shop/*",
        "1 deleted /r/namespaces/pods: 2-4 /r/namespaces/pods /r/*/**/pods/*",
        "1 deleted /r/pods/other/a: 5",
    ];
    assert_eq!(sum_up(lines), rows);
}

#[test]
fn the_undo_of_a_marked_object_begins_at_the_mark() {
    assert_eq!(list_deletions(["0 mark /a/1", "0 put /a/2", "70 delete /a/1"]), ["1 deleted /a/1: 1,3"]);
    let marks = (0..150).map(|n| format!("- mark /a/{n}"));
    let deletions = (0..150).flat_map(|n| [format!("- delete /a/{n}"), "- put /b".to_owned()]);
    assert_eq!(list_deletions(marks.chain(deletions)), ["150 deleted /a/: 1,151-449 --deletes"]);
}

#[test]
fn one_overwritten_key_has_an_undo_and_a_crowded_folder_becomes_one_row() {
    assert_eq!(sum_up(["- new /c/a", "- new /c/b", "- put /c/a"]), ["2 put /c/", "1 put /c/a: 3 /c/a"]);
    assert_eq!(sum_up((0..100).map(|n| format!("- new /s/{n}/token"))), ["100 put /s/"]);
}
