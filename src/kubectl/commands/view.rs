//! The loop of the read-only commands: selects the clusters, formats the output, and repeats with `--watch`.

use std::time::Duration;

use etcd_operator_etcd::EtcdReads as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;

use super::{
    EXIT_OK, Failure, Frame, Kubernetes, Screen, Selection, Style, Text, json, progress, render, request,
    tables,
};
use super::{doctor, events, health, members, status, top, volumes};
use crate::args::{Format, ViewArgs};
use crate::{connect::qualified_name, output::go_plugin, retained};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// How many clusters are probed at once. Each takes a port-forward for each member.
const CONCURRENT: usize = 16;

/// A read-only command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    Status,
    Members,
    Health,
    Top,
    Events,
    Doctor,
    Volumes,
}

pub(super) async fn run(
    kubernetes: &Kubernetes,
    view: View,
    args: &ViewArgs,
    screen: &mut Screen<'_>,
) -> Result<u8, Failure> {
    let style = screen.style(args.output == Format::Wide);
    let first = frame(kubernetes, view, args, style, progress::show).await?;
    let mut good = render(&first, args.output)?;
    if !args.watch {
        return screen.write(good).map(|()| first.code);
    }
    progress::stop();
    let (mut text, mut shown) = (good.clone(), Text::default());
    loop {
        screen.redraw(&text, &shown)?;
        shown = text;
        tokio::time::sleep(WATCH_INTERVAL).await;
        // An error does not stop a watch: the API server may be back at the next attempt.
        text = match frame(kubernetes, view, args, style, drop).await {
            Ok(frame) => {
                good = render(&frame, args.output)?;
                good.clone()
            }
            Err(error) if screen.is_live() => {
                good.clone() + format!("\nerror: {}\n", kubernetes.qualify(&error.to_string()))
            }
            Err(error) => format!("error: {}\n", kubernetes.qualify(&error.to_string())).into(),
        };
    }
}

/// `step` is told what the frame waits for.
async fn frame(
    kubernetes: &Kubernetes,
    view: View,
    args: &ViewArgs,
    style: Style,
    step: fn(String),
) -> Result<Frame, Failure> {
    let name = args.arg.cluster.as_deref();
    let (namespace, cluster) = match name {
        Some(name) => Some(kubernetes.locate(name).await?).unzip(),
        None => ((!args.all_namespaces).then_some(kubernetes.namespace.as_str()), None),
    };
    let scope = match namespace {
        Some(namespace) => format!("namespace {namespace}. List all with -A"),
        None => "any namespace".to_owned(),
    };
    if view == View::Volumes {
        let found = retained::find(kubernetes, namespace, cluster).await?;
        let text = if found.is_empty() {
            let of = cluster.map(|cluster| format!(" of {cluster}")).unwrap_or_default();
            format!("There is no retained volume{of} in {scope}\n").into()
        } else {
            volumes::table(&found, style)
        };
        return Ok(Frame { text, data: json!(found), code: EXIT_OK });
    }
    // The data of a deleted cluster may still exist.
    let hint = async || volumes::hint(kubernetes, namespace, cluster).await.unwrap_or_default();
    let clusters = if kubernetes.flags.pod.is_some() {
        let selection = Selection::of(kubernetes, name).await?;
        match (view, selection.cluster.clone()) {
            (View::Status | View::Members, _) | (_, None) => return pod_frame(view, &selection).await,
            (_, Some(cluster)) => vec![cluster],
        }
    } else {
        match kubernetes.clusters(name, args.all_namespaces).await {
            Err(gone @ (Failure::Refused(_) | Failure::NoCrd(_))) => {
                return Err(Failure::Refused(gone.to_string() + &hint().await));
            }
            found => found?,
        }
    };
    if clusters.is_empty() {
        // Their exit code would tell a monitor that all is well.
        if let (View::Doctor | View::Health, Some(namespace)) = (view, namespace) {
            let namespaces = Api::<Namespace>::all(kubernetes.client.clone());
            if let Ok(None) = request("reading the namespace", namespaces.get_opt(namespace)).await {
                return Err(Failure::refused(format!("namespace {namespace} does not exist")));
            }
        }
        let text = kubernetes.qualify(&format!("There is no EtcdCluster in {scope}{}\n", hint().await));
        return Ok(Frame { text: text.into(), data: json!([]), code: EXIT_OK });
    }
    if view == View::Status && clusters.len() > 1 {
        return Ok(Frame { text: tables::clusters(&clusters, style), data: json!(clusters), code: EXIT_OK });
    }
    step(match &clusters[..] {
        [only] => format!("waiting for the members of {}", qualified_name(only)),
        all => format!("waiting for the members of {} clusters", all.len()),
    });
    let of_cluster = async |cluster| match view {
        View::Members => members::frame(kubernetes, cluster, style).await,
        View::Health => health::frame(kubernetes, cluster, style).await,
        View::Top => top::frame(kubernetes, cluster, style).await,
        View::Events => events::frame(kubernetes, cluster, style).await,
        View::Doctor => doctor::frame(kubernetes, cluster, style).await,
        // Volumes has returned above.
        View::Status | View::Volumes => status::frame(kubernetes, cluster, style).await,
    };
    let pending = Vec::from_iter(clusters.into_iter().map(|cluster| Box::pin(of_cluster(cluster))));
    let mut frames: Vec<Frame> = stream::iter(pending).buffered(CONCURRENT).try_collect().await?;
    if frames.len() == 1 {
        return Ok(frames.remove(0));
    }
    let code = frames.iter().map(|f| f.code).max().unwrap_or(EXIT_OK);
    let (texts, data): (Vec<Text>, Vec<_>) = frames.into_iter().map(|f| (f.text, f.data)).unzip();
    Ok(Frame { text: Text::join(texts, "\n"), code, data: data.into() })
}

/// One Pod, in the format of the Go operator's plugin.
async fn pod_frame(view: View, selection: &Selection) -> Result<Frame, Failure> {
    let (etcd, target) = (&selection.connection.etcd, selection.pod_endpoint()?);
    let text = if view == View::Members {
        go_plugin::members(&etcd.list(std::slice::from_ref(target)).await?)
    } else {
        go_plugin::status(&etcd.status(target).await?)
    };
    Ok(Frame { data: json!(text.lines().collect::<Vec<_>>()), text: text.into(), code: EXIT_OK })
}
