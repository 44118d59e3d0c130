//! The loop of the read-only commands: selects the clusters, formats the output, and repeats with `--watch`.

use std::time::Duration;

use etcd_operator_etcd::EtcdReads as _;
use etcd_operator_kubernetes::client::by_name;
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;

use super::{EXIT_OK, Failure, Frame, Kubernetes, Screen, Selection, Style, json, render, request, tables};
use super::{doctor, events, health, members, status, top, volumes};
use crate::args::{Format, ViewArgs};
use crate::{output::go_plugin, retained};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);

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
    let mut last = String::new();
    loop {
        let (text, code) = match frame(kubernetes, view, args, style).await {
            Ok(frame) => (render(&frame, args.output)?, frame.code),
            // An error does not stop a watch: the API server may be back at the next attempt.
            Err(error) if args.watch && !last.is_empty() => {
                (format!("{last}\n{}\n", kubernetes.qualify(&error.to_string())), EXIT_OK)
            }
            Err(error) => return Err(error),
        };
        if !args.watch {
            return screen.write(&text).map(|()| code);
        }
        screen.redraw(&text, &last)?;
        last = text;
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

async fn frame(kubernetes: &Kubernetes, view: View, args: &ViewArgs, style: Style) -> Result<Frame, Failure> {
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
            format!("There is no retained volume{of} in {scope}\n")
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
            if let Ok(None) = request("reading the namespace", by_name::find(&namespaces, namespace)).await {
                return Err(Failure::refused(format!("namespace {namespace} does not exist")));
            }
        }
        let text = kubernetes.qualify(&format!("There is no EtcdCluster in {scope}{}\n", hint().await));
        return Ok(Frame { text, data: json!([]), code: EXIT_OK });
    }
    if view == View::Status && clusters.len() > 1 {
        return Ok(Frame { text: tables::clusters(&clusters, style), data: json!(clusters), code: EXIT_OK });
    }
    let mut frames = Vec::new();
    for cluster in clusters {
        frames.push(match view {
            View::Members => members::frame(kubernetes, cluster, style).await?,
            View::Health => health::frame(kubernetes, cluster, style).await?,
            View::Top => top::frame(kubernetes, cluster, style).await?,
            View::Events => events::frame(kubernetes, cluster, style).await?,
            View::Doctor => doctor::frame(kubernetes, cluster, style).await?,
            // Volumes has returned above.
            View::Status | View::Volumes => status::frame(kubernetes, cluster, style).await?,
        });
    }
    if frames.len() == 1 {
        return Ok(frames.remove(0));
    }
    let texts: Vec<&str> = frames.iter().map(|f| f.text.as_str()).collect();
    let code = frames.iter().map(|f| f.code).max().unwrap_or(EXIT_OK);
    Ok(Frame { text: texts.join("\n"), code, data: frames.iter().map(|f| f.data.clone()).collect() })
}

/// One Pod, in the format of the Go operator's plugin.
async fn pod_frame(view: View, selection: &Selection) -> Result<Frame, Failure> {
    let (etcd, target) = (&selection.connection.etcd, selection.pod_endpoint()?);
    let text = if view == View::Members {
        go_plugin::members(&etcd.list(std::slice::from_ref(target)).await?)
    } else {
        go_plugin::status(&etcd.status(target).await?)
    };
    Ok(Frame { data: json!(text.lines().collect::<Vec<_>>()), text, code: EXIT_OK })
}
