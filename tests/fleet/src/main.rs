//! `fleet`: what an operator costs with a thousand clusters. A real API server on real storage; this process is the
//! kubelets of thirty nodes and answers as every etcd member. Runs inside a testbed: see `make bench-fleet`.

mod etcd;
mod fleet;
mod heap;
mod keys;
mod kubelets;
mod member;
mod nodes;
mod operators;
mod output;
mod pki;
mod plot;
mod print;
#[path = "../../../benches/support/process.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with the benches")]
mod process;
mod report;
mod scenarios;
mod script;
mod start;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use etcd_operator_testbed::{Context as _, Error, Result, Testbed};

use heap::Heap;
use print::print;
use report::{BareClient, Figures, number};
use scenarios::Plan;
use script::Script;

/// What an operator costs with a thousand clusters.
#[derive(Parser)]
#[command(name = "fleet")]
struct Args {
    /// Where figures are kept between the steps
    #[arg(long)]
    folder: PathBuf,
    #[command(subcommand)]
    step: Step,
}

#[derive(Subcommand)]
enum Step {
    /// Measure an operator, in a fresh testbed with one node
    Measure(Plan),
    /// Print the live heap by owner after `measure --heap`, and write the largest allocation sites to heap-sites.txt
    Heap {
        /// The operator's binary
        #[arg(long)]
        operator: PathBuf,
        /// The rules that name the owners
        #[arg(long, default_value = "tests/fleet/owners.txt")]
        owners: PathBuf,
        /// Allocation sites to write
        #[arg(long, default_value_t = 40)]
        sites: usize,
    },
    /// Write with a bare client what the operator wrote in the last `measure`, in another fresh testbed
    Replay {
        /// Calls to the API server at once
        #[arg(long, default_value_t = 50)]
        calls: usize,
    },
    /// Print the table and one line of JSON, and draw the plot
    Report {
        /// An SVG file
        #[arg(long)]
        plot: Option<PathBuf>,
    },
}

fn main() -> ExitCode {
    // The first to come sets the provider.
    // The testbed's control plane has this priority. With less, the operator and the members starve while it is busy. Threads and
    // children inherit it, so it comes before the runtime.
    let renice =
        std::process::Command::new("renice").args(["-10", "-p", &std::process::id().to_string()]).output();
    if !renice.is_ok_and(|output| output.status.success()) {
        print("renice failed. The operator may get less CPU than the control plane");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let done = runtime.context("starting a runtime").and_then(|runtime| runtime.block_on(run(Args::parse())));
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            print(&format!("the bench did not work: {error}"));
            ExitCode::FAILURE
        }
    }
}

async fn run(args: Args) -> Result<bool> {
    match args.step {
        Step::Measure(plan) => {
            let run = scenarios::measure(Testbed::current().await?, plan, &args.folder).await?;
            keep(&args.folder, |figures| figures.runs.push(run))?;
        }
        Step::Heap { operator, owners, sites } => {
            let run = figures(&args.folder)?.runs.pop().ok_or_else(|| Error::new("nothing was measured"))?;
            let clusters = number(run.clusters) / number(run.rest.memory.len());
            let owners = fs::read_to_string(&owners).context(format_args!("reading {}", owners.display()))?;
            let (heap, path) = (Heap::read(&args.folder, &operator)?, args.folder.join("heap-sites.txt"));
            fs::write(&path, heap.sites(&owners, clusters, sites)).context("writing heap-sites.txt")?;
            print(&format!(
                "\n{}The largest allocation sites are in {}",
                heap.by_owner(&owners, clusters),
                path.display()
            ));
        }
        Step::Replay { calls } => {
            let script = Script::load(&args.folder.join(script::FILE))?;
            let (clusters, writes) = (script.shape.clusters, script.len());
            let seconds = scenarios::replay(Testbed::current().await?, script, calls).await?;
            print(&format!("a bare client with {clusters} clusters: {seconds:.1} s"));
            keep(&args.folder, |figures| {
                if let Some(run) = figures.runs.iter_mut().rfind(|run| run.clusters == clusters) {
                    run.bare = Some(BareClient { seconds, writes });
                }
            })?;
        }
        Step::Report { plot } => {
            let figures = figures(&args.folder)?;
            figures.table().iter().for_each(|line| print(line));
            print(&serde_json::to_string(&figures).context("writing JSON")?);
            if let Some(path) = plot {
                fs::write(&path, plot::draw(&figures)).context(format_args!("writing {}", path.display()))?;
            }
            return Ok(figures.is_right());
        }
    }
    Ok(true)
}

fn figures(folder: &Path) -> Result<Figures> {
    match fs::read(folder.join("figures.json")) {
        Ok(text) => serde_json::from_slice(&text).context("reading figures.json"),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Figures::default()),
        Err(error) => Err(error).context("reading figures.json"),
    }
}

fn keep(folder: &Path, change: impl FnOnce(&mut Figures)) -> Result<()> {
    let mut all = figures(folder)?;
    change(&mut all);
    let text = serde_json::to_vec(&all).context("writing figures")?;
    fs::write(folder.join("figures.json"), text).context("writing figures.json")
}
