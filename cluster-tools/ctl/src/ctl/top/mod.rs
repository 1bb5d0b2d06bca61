//! `top`: shows the members' statistics live on the terminal, or prints them once as a table.
//!
//! Invariants: the terminal is restored on every exit, even after a signal or a panic; without a
//! terminal the table is printed once. Rates need two samples, so the first screen shows no rates.
//!
//! Must not know: how a member is queried.

mod layout;
mod load;
mod screen;
mod statistics;

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::global::Global;
use super::observe::{self, Sample};
use super::show::units::parse_duration;
use crate::ToolError;
use load::LoadView;
use statistics::TopStats;

/// Options of `top`.
#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Print one table and exit.
    #[arg(long)]
    once: bool,
    /// The interval between refreshes.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    interval: Duration,
    /// Show the load by user, certificate, address, prefix or key; the largest prefixes (size); the
    /// slowest requests (slowest); or the load of Kubernetes by kubernetes-user, resource or
    /// namespace.
    #[arg(long, ignore_case = true, hide_possible_values = true)]
    by: Option<LoadView>,
    /// With --by size, show the largest prefixes below this one.
    #[arg(long, value_name = "PREFIX")]
    under: Option<OsString>,
}

/// The shortest refresh interval. Polling more often would itself put load on the cluster.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

pub(crate) async fn run(global: &Global, top: Top) -> Result<(), ToolError> {
    let interval = top.interval.max(INTERVAL_MIN);
    // Cap the timeout, so that an unresponsive member delays a refresh by at most two default
    // intervals.
    let mut with_short_timeout = global.clone();
    with_short_timeout.command_timeout = global.command_timeout.min(Duration::from_secs(2));
    with_short_timeout.dialing.request_timeout = Some(with_short_timeout.command_timeout);
    let wants_once = top.once || !std::io::IsTerminal::is_terminal(&std::io::stdout());
    if top.under.is_some() && top.by != Some(LoadView::Size) {
        return Err(ToolError::Usage("--under needs --by size".to_owned()));
    }
    if let Some(view) = top.by {
        // Measuring the sizes is too much work to repeat every second.
        let interval = (!wants_once && view != LoadView::Size).then_some(interval);
        show_load(global, view, top.under.unwrap_or_default().as_encoded_bytes(), interval).await
    } else if wants_once {
        print_once(&with_short_timeout, interval).await
    } else {
        run_live(&with_short_timeout, interval).await
    }
}

/// Returns the number of columns, if standard output is a terminal that has a size.
fn terminal_width() -> Option<usize> {
    let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stdout());
    let (columns, _) = is_terminal.then(ratatui::crossterm::terminal::size)?.ok()?;
    (columns > 0).then_some(usize::from(columns))
}

async fn print_once(global: &Global, interval: Duration) -> Result<(), ToolError> {
    let before = sample_cluster(global).await?;
    tokio::time::sleep(interval).await;
    let now = sample_cluster(global).await?;
    let stats = TopStats::from_samples(Some(&before.0), &now.0, now.1);
    global.output.show(
        || stats.document(),
        || stats.table().text("").into(),
        || {
            if let Some(width) = terminal_width() {
                let lines = layout::lines(&stats, width, usize::MAX);
                return lines.into_iter().map(|(text, _)| text + "\n").collect();
            }
            let reasons: String =
                stats.reasons().iter().map(|reason| format!("{reason}\n")).collect();
            let table = stats.table().text("no members");
            format!("{}\n\n{table}{reasons}", stats.headline())
        },
    )
}

/// Samples all members. Also returns a note if the members could not be listed.
async fn sample_cluster(global: &Global) -> Result<(Vec<Sample>, Vec<String>), ToolError> {
    let (targets, list_error) = observe::targets(global).await;
    let samples = observe::sample_all(global, &targets).await;
    if samples.iter().all(|sample| sample.status.is_err()) {
        let reason = samples.iter().find_map(|sample| sample.status.as_ref().err());
        let reason = list_error.as_ref().or(reason).map(ToString::to_string).unwrap_or_default();
        return Err(ToolError::Unhealthy(format!("no member responds: {reason}")));
    }
    let notes = list_error.map(|error| format!("members unknown: {error}")).into_iter().collect();
    Ok((samples, notes))
}

async fn show_load(
    global: &Global,
    view: LoadView,
    prefix: &[u8],
    interval: Option<Duration>,
) -> Result<(), ToolError> {
    let mut client = super::admin::connect(global).await?;
    let load::LoadPage { text, document } = load::fetch(&mut client, view, prefix).await?;
    let Some(interval) = interval.filter(|_| global.output.is_table()) else {
        return global.output.show(|| document, || text.clone().into(), || text.clone());
    };
    run_on_terminal(async |terminal| {
        loop {
            match load::fetch(&mut client, view, prefix).await {
                Ok(page) => terminal.draw(|frame| screen::draw_table(frame, &page.text))?,
                Err(error) => {
                    terminal.draw(|frame| screen::draw_error(frame, &error.to_string()))?
                }
            };
            tokio::time::sleep(interval).await;
        }
    })
    .await
}

async fn run_live(global: &Global, interval: Duration) -> Result<(), ToolError> {
    run_on_terminal(async |terminal| {
        let mut before: Option<Vec<Sample>> = None;
        loop {
            match sample_cluster(global).await {
                Ok((samples, notes)) => {
                    let stats = TopStats::from_samples(before.as_deref(), &samples, notes);
                    terminal.draw(|frame| screen::draw(frame, &stats))?;
                    before = Some(samples);
                }
                Err(error) => {
                    terminal.draw(|frame| screen::draw_error(frame, &error.to_string()))?;
                }
            }
            tokio::time::sleep(interval).await;
        }
    })
    .await
}

/// Runs `draw` on the whole terminal, until the user quits.
async fn run_on_terminal(
    draw: impl AsyncFnOnce(&mut DefaultTerminal) -> Result<(), ToolError>,
) -> Result<(), ToolError> {
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    // This takes over the terminal. ratatui restores it on a panic too.
    let mut terminal = ratatui::try_init()?;
    let mut keys = spawn_quit_key_reader();
    let outcome = tokio::select! {
        result = draw(&mut terminal) => result,
        _ = keys.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
    };
    ratatui::restore();
    outcome
}

/// Returns a channel that signals when q, Esc or Ctrl-C is pressed. The keys are read on a separate
/// thread, because reading from a terminal blocks.
fn spawn_quit_key_reader() -> mpsc::Receiver<()> {
    let (quit, pressed) = mpsc::channel(1);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            let Event::Key(key) = event else { continue };
            let control = key.modifiers.contains(KeyModifiers::CONTROL);
            let quits = match key.code {
                KeyCode::Char('q') | KeyCode::Esc => true,
                KeyCode::Char('c') => control,
                _ => false,
            };
            if quits && key.kind == KeyEventKind::Press {
                // The error is ignored: a full channel already holds the signal, and a closed one
                // means that the command is exiting.
                let _ = quit.try_send(());
                return;
            }
        }
    });
    pressed
}
