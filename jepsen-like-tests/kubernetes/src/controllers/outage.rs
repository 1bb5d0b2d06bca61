//! Runs the controllers of one side behind a proxy, so that a scenario can stop them, hide changes
//! from them, or make their requests fail.
//!
//! Invariant: a watch that has lost an event delivers no later one. It expires when the outage
//! ends, so the controllers learn of the changes only from a new list.

use std::cell::RefCell;
use std::sync::Arc;

use anyhow::{Result, ensure};
use bytes::{Bytes, BytesMut};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{https, stage};
use crate::client::Client;
use crate::histories::perturb::proxy::{accept_only_json, build_failure};
use crate::histories::perturb::target::{Target, Verb};
use crate::histories::perturb::watch::{ProxyBody, build_status};
use crate::process::{Process, Programs};
use crate::sides::{self, Api, Side};

/// The conditions under which the controllers work.
#[derive(Debug, Clone, Default)]
pub(super) struct Outage {
    is_halted: bool,
    /// Further flags of the controllers, which are restarted when these change.
    flags: Vec<String>,
    /// The requests that fail, as `VERB:RESOURCE`. A watch fails silently.
    failing: Vec<String>,
}

impl Outage {
    /// Parses the step `halt`, `fail` or `recover`.
    pub(super) fn parse(step: &str, arguments: &str) -> Result<Self> {
        const VERBS: [&str; 6] = ["get", "list", "watch", "create", "update", "delete"];
        let words = arguments.split_whitespace().map(str::to_owned);
        let (flags, failing): (Vec<_>, Vec<_>) = words.partition(|it| it.starts_with("--"));
        ensure!(failing.is_empty() != (step == "fail"), "`fail`, and only `fail`, names requests");
        for request in &failing {
            let is_known = request.split_once(':').is_some_and(|(verb, _)| VERBS.contains(&verb));
            ensure!(is_known, "{request} does not start with one of {VERBS:?} and a colon");
        }
        Ok(Self { is_halted: step == "halt", flags, failing })
    }

    fn affects(&self, target: &Target) -> bool {
        let names = [target.resource.as_str(), "*"].map(|it| format!("{:?}:{it}", target.verb));
        self.failing.iter().any(|it| names.iter().any(|name| name.eq_ignore_ascii_case(it)))
    }
}

/// The controllers and the scheduler of one side, with their proxy.
pub(super) struct ProxiedControllers<'a> {
    programs: &'a Programs,
    api: Api,
    flags: Vec<String>,
    outage: watch::Sender<Outage>,
    running: RefCell<Vec<Process>>,
}

impl<'a> ProxiedControllers<'a> {
    /// Starts the proxy and the controllers. The side's kubeconfig then names the proxy.
    pub(super) async fn start(programs: &'a Programs, side: &mut Side, api: Api) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        side.kubeconfig = sides::write_kubeconfig(&side.folder, "proxied", port, sides::TOKEN)?;
        let (outage, receiver) = watch::channel(Outage::default());
        tokio::spawn(serve(listener, Arc::new(side.client.another()), receiver));
        let flags = stage::settings(side, api).await?;
        let controllers = Self { programs, api, flags, outage, running: RefCell::default() };
        controllers.set_outage(side, &Outage::default())?;
        Ok(controllers)
    }

    /// Replaces the current outage, and stops or starts the processes accordingly.
    pub(super) fn set_outage(&self, side: &Side, outage: &Outage) -> Result<()> {
        let mut running = self.running.borrow_mut();
        // Order: a process must not get a request through between one outage and the next.
        if outage.is_halted || outage.flags != self.outage.borrow().flags {
            running.clear();
        }
        self.outage.send_replace(outage.clone());
        if !outage.is_halted && running.is_empty() {
            let flags = stage::add_flags(side, self.api, &self.flags, &outage.flags);
            *running =
                stage::start_controllers(self.programs, side, self.api, "controllers", &flags)?;
        }
        Ok(())
    }
}

async fn serve(listener: TcpListener, server: Arc<Client>, outage: watch::Receiver<Outage>) {
    let acceptor = rig::sockets::tls_acceptor(&rig::x509::Pair::self_signed("proxy"));
    let respond = move |it| forward(it, Arc::clone(&server), outage.clone());
    https::serve(listener, acceptor, respond).await;
}

async fn forward(
    request: Request<Incoming>,
    server: Arc<Client>,
    outage: watch::Receiver<Outage>,
) -> Result<Response<ProxyBody>> {
    let (mut head, body) = request.into_parts();
    let body = Full::new(body.collect().await?.to_bytes());
    let target = Target::parse(&head.method, &head.uri);
    let is_affected = target.as_ref().is_some_and(|it| outage.borrow().affects(it));
    let watched = target.filter(|it| it.verb == Verb::Watch);
    if watched.is_some() {
        accept_only_json(&mut head.headers)?;
    } else if is_affected {
        let failure = build_failure(500, "InternalError")?;
        return Ok(failure.map(|it| Full::new(it).map_err(anyhow::Error::from).boxed_unsync()));
    }
    let response = server.connect().await?.send_request(Request::from_parts(head, body)).await?;
    let Some(target) = watched.filter(|_| response.status().is_success()) else {
        return Ok(response.map(|it| it.map_err(anyhow::Error::from).boxed_unsync()));
    };
    Ok(response.map(|events| {
        let watch = ProxiedWatch { target, outage, events: Some(events), buffer: BytesMut::new() };
        let frames = futures::stream::unfold(watch, |mut watch| async move {
            Some((anyhow::Ok(Frame::data(watch.read_lines().await?)), watch))
        });
        StreamBody::new(frames).boxed_unsync()
    }))
}

struct ProxiedWatch {
    target: Target,
    outage: watch::Receiver<Outage>,
    /// The server's stream, or `None` once the watch has expired.
    events: Option<Incoming>,
    buffer: BytesMut,
}

impl ProxiedWatch {
    /// Returns the next whole events for the client, or `None` at the end of the watch.
    async fn read_lines(&mut self) -> Option<Bytes> {
        loop {
            let frame = self.events.as_mut()?.frame().await?.ok()?;
            if self.outage.borrow().affects(&self.target) {
                self.events = None;
                self.outage.wait_for(|it| !it.affects(&self.target)).await.ok()?;
                let event = json!({"type": "ERROR", "object": build_status(410, "Expired")});
                return Some(format!("{event}\n").into());
            }
            self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
            if let Some(end) = self.buffer.iter().rposition(|byte| *byte == b'\n') {
                return Some(self.buffer.split_to(end + 1).freeze());
            }
        }
    }
}
