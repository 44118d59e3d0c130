//! Parses the command line and the environment. Accepts the syntax of Go's flag package, and an empty value for "unset".

use std::{env, ffi::OsString};

use clap::{CommandFactory as _, FromArgMatches as _};

use super::args::Args;

/// Flags of the Go operator that have no effect here, and whether each is a boolean. They are accepted, like every `zap-`
/// flag, so that the arguments of the Go operator's chart start this binary.
const IGNORED_GO_FLAGS: [(&str, bool); 8] = [
    ("metrics-cert-path", false),
    ("metrics-cert-name", false),
    ("metrics-cert-key", false),
    ("webhook-cert-path", false),
    ("webhook-cert-name", false),
    ("webhook-cert-key", false),
    ("enable-http2", true),
    ("zap-devel", true),
];

/// What Go's `strconv.ParseBool` takes, in lower case.
const BOOLEANS: [&str; 6] = ["1", "t", "true", "0", "f", "false"];

/// An argument that has no effect.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Ignored {
    /// One of the Go operator's flags.
    Flag(String),
    /// The word after this boolean flag. Go reads `--leader-elect false` as true too.
    ValueOf(String),
}

impl Ignored {
    pub(crate) fn warn(&self) {
        match self {
            Self::Flag(flag) => {
                tracing::warn!(flag, "this flag of the Go operator has no effect here and is ignored");
            }
            Self::ValueOf(flag) => {
                tracing::warn!(
                    flag,
                    "this flag is true: the word after it is ignored. Write --{flag}=false to disable it"
                );
            }
        }
    }
}

/// The flags, from these arguments and the environment. The first argument is the program's name.
///
/// # Errors
/// Bad flags, or a request for the help or the version.
pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<(Args, Vec<Ignored>), clap::Error> {
    let command = Args::command();
    let mut args = args.into_iter().peekable();
    let mut kept: Vec<OsString> = args.next().into_iter().collect();
    let (mut ignored, mut emptied) = (Vec::new(), Vec::new());
    while let Some(arg) = args.next() {
        // A template that renders nothing leaves an empty argument.
        if arg.is_empty() || arg == "--" {
            continue;
        }
        let Some(text) = arg.to_str().filter(|text| text.starts_with('-') && text.len() > 2) else {
            kept.push(arg);
            continue;
        };
        let bare = text.trim_start_matches('-');
        let (name, mut value) =
            bare.split_once('=').map_or((bare, None), |(n, v)| (n, Some(OsString::from(v))));
        let go_flag = IGNORED_GO_FLAGS.iter().find(|(known, _)| *known == name).map(|(_, boolean)| *boolean);
        if let Some(boolean) = go_flag.or(name.starts_with("zap-").then_some(false)) {
            ignored.push(Ignored::Flag(name.to_owned()));
            if value.is_none() {
                args.next_if(|next| if boolean { is_boolean(next) } else { !is_flag(next) });
            }
            continue;
        }
        match command.get_arguments().find(|flag| flag.get_long() == Some(name)) {
            Some(_) if value.is_some() => {}
            Some(boolean) if boolean.is_require_equals_set() => {
                ignored.extend(args.next_if(is_boolean).map(|_| Ignored::ValueOf(name.to_owned())));
            }
            Some(_) => value = args.next_if(|next| !is_flag(next)),
            // clap refuses it, or it is --help or --version.
            None => {
                kept.push(format!("--{bare}").into());
                continue;
            }
        }
        let mut flag = OsString::from(format!("--{name}"));
        if let Some(value) = value {
            // An empty address disables its server.
            if value.is_empty() && !name.ends_with("-bind-address") {
                let earlier = format!("--{name}=");
                kept.retain(|arg| !arg.as_encoded_bytes().starts_with(earlier.as_bytes()));
                emptied.push(name.to_owned());
                continue;
            }
            flag.push("=");
            flag.push(value);
        }
        kept.push(flag);
    }
    // An empty flag asks for the default, so it overrides the environment variable.
    let command = command.mut_args(|flag| {
        let value = flag.get_env().and_then(env::var_os);
        let empty = value.is_some_and(|value| value.as_encoded_bytes().trim_ascii().is_empty());
        if empty || emptied.iter().any(|name| flag.get_long() == Some(name.as_str())) {
            flag.env(None)
        } else {
            flag
        }
    });
    Ok((Args::from_arg_matches(&command.try_get_matches_from(kept)?)?, ignored))
}

fn is_flag(arg: &OsString) -> bool {
    arg.as_encoded_bytes().starts_with(b"-")
}

fn is_boolean(arg: &OsString) -> bool {
    BOOLEANS.iter().any(|word| arg.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn try_parse(args: &[&str]) -> Result<(Args, Vec<Ignored>), clap::Error> {
        parse(std::iter::once("etcd-operator").chain(args.iter().copied()).map(OsString::from))
    }

    fn flags(args: &[&str]) -> Args {
        try_parse(args).unwrap().0
    }

    #[test]
    fn every_flag_of_the_go_operator_starts_this_binary() {
        let line = "--leader-elect --health-probe-bind-address=:8081 --metrics-bind-address 127.0.0.1:8080 \
            -cluster-domain cozy.local -operator-image=a:1 --etcd-image-repository=mirror/etcd --watch-namespace a,b \
            -kubeconfig /k --zap-devel -zap-encoder json --zap-log-level=2 --zap-stacktrace-level error \
            --zap-time-encoding=iso8601";
        let (args, ignored) = try_parse(&line.split_whitespace().collect::<Vec<_>>()).unwrap();
        assert!(args.leader_elect);
        assert_eq!(args.metrics_bind_address, "127.0.0.1:8080");
        assert_eq!(args.cluster_domain.as_deref(), Some("cozy.local"));
        assert_eq!(args.operator_image.as_deref(), Some("a:1"));
        assert_eq!(args.etcd_image_repository, "mirror/etcd");
        assert_eq!(args.watch_namespace, ["a", "b"]);
        assert_eq!(args.kubeconfig, Some("/k".into()));
        let zap = ["devel", "encoder", "log-level", "stacktrace-level", "time-encoding"];
        assert_eq!(ignored, zap.map(|name| Ignored::Flag(format!("zap-{name}"))));
    }

    #[test]
    fn a_boolean_is_spelled_as_in_go() {
        for (words, value) in [("1 t T TRUE true True", true), ("0 f F FALSE false False", false)] {
            for word in words.split(' ') {
                assert_eq!(flags(&[&format!("-leader-elect={word}")]).leader_elect, value, "{word}");
                let (args, ignored) = try_parse(&["--leader-elect", word, "--shards=2"]).unwrap();
                assert!(args.leader_elect && args.shards.get() == 2, "{word}");
                assert_eq!(ignored, [Ignored::ValueOf("leader-elect".to_owned())]);
            }
        }
    }

    #[test]
    fn the_last_of_a_repeated_flag_wins() {
        let args =
            flags(&["--leader-elect", "--cluster-domain=a", "--leader-elect=false", "-cluster-domain", "b"]);
        assert_eq!((args.leader_elect, args.cluster_domain.as_deref()), (false, Some("b")));
    }

    #[test]
    fn an_empty_flag_means_its_default_and_an_empty_address_no_server() {
        let default = format!("{:?}", flags(&[]));
        for flag in Args::command().get_arguments().filter_map(clap::Arg::get_long) {
            let args = flags(&[&format!("--{flag}="), "", "--"]);
            assert_eq!(format!("{args:?}") == default, !flag.ends_with("-bind-address"), "{flag}: {args:?}");
        }
        assert_eq!(flags(&["--cluster-domain=a", "--cluster-domain", ""]).cluster_domain, None);
    }

    #[test]
    fn an_unknown_flag_a_missing_value_and_a_stray_word_are_refused_by_name() {
        for (line, named) in [
            ("--leader-elct", "--leader-elct"),
            ("--leader-elct=", "--leader-elct"),
            ("--cluster-domain --leader-elect", "--cluster-domain"),
            ("--leader-elect=maybe", "maybe"),
            ("version", "version"),
        ] {
            let refused = try_parse(&line.split(' ').collect::<Vec<_>>()).unwrap_err().to_string();
            assert!(refused.contains(named), "{line}: {refused}");
        }
    }
}
