//! The golden script language. Each line is one request, which is either applied as one entry or
//! read immediately.
//!
//! - `put KEY VALUE [lease=N] [prev] [ignore_value] [ignore_lease]`, `del KEY [END] [prev]`, `get
//!   KEY [END] [limit= rev= order= target= min_mod= max_mod= min_create= max_create=] [keys_only]
//!   [count_only]`
//! - `txn`, followed by `if TARGET KEY RESULT OPERAND [end=]`, `then`, `else`, operations and
//!   nested `txn`s, up to `end`
//! - `batch`, followed by commands up to `end`, which are applied as one entry
//! - `compact REV`, `step [ROWS]`, `grant ID TTL`, `revoke ID`, `checkpoint ID SECONDS`, `alarm
//!   ACTION [KIND] [MEMBER]`
//! - `leases`, `events FROM [TO] [revisions=]`, `hashkv [REV]`, `value KEY REV`, `state`
//! - `auth-on`, `auth-off`, `token NAME`, `user-add NAME [nopassword]`, `user-delete NAME`,
//!   `user-password NAME [HASH]`, `user-grant NAME ROLE`, `user-revoke NAME ROLE`, `role-add ROLE`,
//!   `role-delete ROLE`, `role-grant ROLE KIND KEY [END]`, `role-revoke ROLE KEY [END]`, `users`
//! - `flush`, `restart`, `crash` (discards unflushed writes and replays the lost entries)
//!
//!
//! The tag `[unchecked]` skips request validation. `fence=TERM` fences a command to a term.
//! `as=NAME` sets the calling user, at the current auth revision or at `auth_rev=N`. A rejected
//! request prints `error: …`.

use std::error::Error;
use std::fmt::Write as _;
use std::sync::Arc;

use goldenscript::{ArgumentConsumer, Command, Context};
use proto::etcdserverpb::{RequestOp, TxnRequest, request_op};
use proto::spliced::EncodedKeyValue;
use proto::status::EtcdError;
use raft_proto::log::command::Request;
use raft_proto::log::{Batch, CommandHeader};
use store::engine::{Engine, Memory};
use store::{CompactProgress, EventLimits, ReadError, ResponseMode, Revision, validate};

use super::script_arguments::{
    check, compare, number, operation, position, range_request, request,
};
use super::script_auth;
use super::script_output::{contents, leases, show_events, show_kv, show_outcome, show_range};
use super::session::{Session, open};

type Out = Result<String, Box<dyn Error>>;

/// A block that collects the following lines until its `end`.
enum OpenBlock {
    /// A transaction, and whether operations go to its failure branch.
    Txn(TxnRequest, bool),
    /// An entry of several commands.
    Batch(Vec<Request>),
}

/// Runs one script on one store.
pub struct Runner {
    session: Session,
    memory: Option<Memory>,
    open: Vec<OpenBlock>,
    /// The entries since the last flush, which are replayed after a crash.
    unflushed: Vec<(store::LogId, Batch)>,
    header: CommandHeader,
}

impl Runner {
    /// Creates a runner on an in-memory store, which supports `crash`.
    pub fn in_memory() -> Self {
        let memory = Memory::new();
        Self { memory: Some(memory.clone()), ..Self::on(Arc::new(memory)) }
    }

    /// Creates a runner on a store with the given engine.
    pub fn on(engine: Arc<dyn Engine>) -> Self {
        Self {
            session: Session::new(engine),
            memory: None,
            open: Vec::new(),
            unflushed: Vec::new(),
            header: CommandHeader::default(),
        }
    }

    fn run_line(&mut self, command: &Command, context: &Context) -> Out {
        let mut args = command.consume_args();
        self.header.fence_term = number(&mut args, "fence")?;
        self.set_caller(&mut args)?;
        let checked = !context.tags.contains("unchecked");
        let output = match command.name.as_str() {
            "txn" => self.begin(OpenBlock::Txn(TxnRequest::default(), false)),
            "batch" => self.begin(OpenBlock::Batch(Vec::new())),
            "if" => self.condition(&mut args),
            "then" => self.branch(false),
            "else" => self.branch(true),
            "end" => self.end(checked),
            "get" => self.get(&mut args, checked),
            "users" => Ok(script_auth::users(&self.session.reader())),
            "leases" | "events" | "hashkv" | "value" | "state" => {
                self.read(&command.name, &mut args)
            }
            "step" | "flush" | "restart" | "crash" => {
                self.run_control_command(&command.name, &mut args)
            }
            name => {
                let request = match script_auth::request(name, &mut args)? {
                    Some(request) => request,
                    None => request(name, &mut args)?,
                };
                self.write(request, checked)
            }
        }?;
        args.reject_next()?;
        Ok(output)
    }

    fn set_caller(&mut self, args: &mut ArgumentConsumer<'_>) -> Result<(), Box<dyn Error>> {
        let name = args.take_key("as").unwrap_or_default().to_owned();
        let revision: u64 = number(args, "auth_rev")?;
        self.header.auth_revision = match (name.is_empty(), revision) {
            (true, _) => 0,
            (false, 0) => self.session.reader().auth_revision(),
            (false, revision) => revision,
        };
        self.header.username = name;
        Ok(())
    }

    fn begin(&mut self, open: OpenBlock) -> Out {
        self.open.push(open);
        Ok(String::new())
    }

    fn txn(&mut self) -> Result<(&mut TxnRequest, &mut bool), Box<dyn Error>> {
        match self.open.last_mut() {
            Some(OpenBlock::Txn(txn, failure)) => Ok((txn, failure)),
            _ => Err("not in a transaction".into()),
        }
    }

    fn branch(&mut self, failure: bool) -> Out {
        *self.txn()?.1 = failure;
        Ok(String::new())
    }

    fn condition(&mut self, args: &mut ArgumentConsumer<'_>) -> Out {
        let compare = compare(args)?;
        self.txn()?.0.compare.push(compare);
        Ok(String::new())
    }

    fn end(&mut self, checked: bool) -> Out {
        match self.open.pop().ok_or("nothing to end")? {
            OpenBlock::Txn(txn, _) => self.write(Request::Txn(txn), checked),
            OpenBlock::Batch(requests) => self.entry(requests),
        }
    }

    /// Adds a request to the open block, or applies it if no block is open.
    fn write(&mut self, request: Request, checked: bool) -> Out {
        match self.open.last_mut() {
            Some(OpenBlock::Txn(txn, failure)) => {
                let list = if *failure { &mut txn.failure } else { &mut txn.success };
                list.push(operation(request)?);
                Ok(String::new())
            }
            Some(OpenBlock::Batch(requests)) => {
                requests.push(request);
                Ok(String::new())
            }
            None => match check(&request) {
                Err(error) if checked => Ok(format_error(error)),
                _ => self.entry(vec![request]),
            },
        }
    }

    fn entry(&mut self, requests: Vec<Request>) -> Out {
        let header = Some(self.header.clone());
        let commands: Vec<_> = requests
            .into_iter()
            .map(|request| raft_proto::log::Command {
                header: header.clone(),
                request: Some(request),
            })
            .collect();
        let batch = Batch { state_machine_version: 1, commands: commands.clone() };
        self.unflushed.push((self.session.next, batch));
        let applied = self.session.apply_commands(commands);
        let mut out = String::new();
        for outcome in &applied.outcomes {
            show_outcome(&mut out, outcome)?;
        }
        for events in &applied.events {
            show_events(&mut out, events)?;
        }
        Ok(out)
    }

    fn get(&mut self, args: &mut ArgumentConsumer<'_>, checked: bool) -> Out {
        let request = range_request(args)?;
        if let Some(OpenBlock::Txn(txn, failure)) = self.open.last_mut() {
            let list = if *failure { &mut txn.failure } else { &mut txn.success };
            list.push(RequestOp { request: Some(request_op::Request::RequestRange(request)) });
            return Ok(String::new());
        }
        match validate::check_range(&request) {
            Err(error) if checked => Ok(format_error(error)),
            _ => format_result(self.session.reader().range(&request), show_range),
        }
    }

    fn read(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Out {
        let reader = self.session.reader();
        match name {
            "leases" => Ok(leases(&reader)),
            "events" => {
                let from = position(args, "FROM")?;
                let to = args.next_pos().map_or(Ok(i64::MAX), str::parse)?;
                let revisions_max = match number::<usize>(args, "revisions")? {
                    0 => usize::MAX,
                    limit => limit,
                };
                let limits = EventLimits { revisions_max, bytes_max: usize::MAX };
                format_result(reader.events(Revision(from), Revision(to), limits), |out, events| {
                    events.iter().try_for_each(|events| show_events(out, events))
                })
            }
            "hashkv" => {
                let revision = args.next_pos().map_or(Ok(0), str::parse)?;
                format_result(reader.hash_kv(Revision(revision)), |out, hash| {
                    let (compacted, at) = (hash.compact_revision, hash.hash_revision);
                    writeln!(out, "hash={} compact_revision={compacted} at={at}", hash.hash)
                })
            }
            "value" => {
                let key = args.next_pos().ok_or("which key?")?;
                let revision = position(args, "REV")?;
                format_result(reader.value_at(key.as_bytes(), Revision(revision)), |out, row| {
                    match row {
                        Some(row) => show_kv(out, "", &EncodedKeyValue(row)),
                        None => writeln!(out, "nothing"),
                    }
                })
            }
            _ => Ok(format!(
                "revision={} compacted={} physically={} keys={} applied={}\n",
                reader.revision(),
                reader.compacted_revision(),
                reader.physically_compacted_revision(),
                reader.key_count(),
                reader.applied(),
            )),
        }
    }

    fn run_control_command(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Out {
        match name {
            "step" => {
                let rows = args.next_pos().map_or(Ok(usize::MAX), str::parse)?;
                return Ok(match self.session.compact_step(rows) {
                    CompactProgress::Idle => "nothing to do\n".to_owned(),
                    CompactProgress::Working { rows } => format!("removed {rows} rows, goes on\n"),
                    CompactProgress::Finished { revision, rows } => {
                        format!("removed {rows} rows, finished {revision}\n")
                    }
                });
            }
            "flush" => {
                self.session.store.flush()?;
                self.unflushed.clear();
            }
            "restart" => self.session.reopen(),
            _ => return self.crash(),
        }
        Ok(String::new())
    }

    /// Discards unflushed writes, replays the lost entries, and asserts that the state is
    /// unchanged.
    fn crash(&mut self) -> Out {
        let memory = self.memory.as_ref().ok_or("only the memory engine can crash")?;
        let before = self.session.store.applied();
        memory.crash();
        self.session.store = open(self.session.engine.clone());
        let survived = self.session.store.applied().log_id.unwrap_or_default();
        for (at, batch) in self.unflushed.iter().filter(|(at, _)| *at > survived) {
            self.session.store.apply(*at, batch, ResponseMode::Skip)?;
        }
        assert_eq!(self.session.store.applied(), before, "the same entries, the same state");
        Ok(format!("survived {}\n", survived.index))
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Out {
        self.run_line(command, context)
    }

    /// Checks at the end of each script that neither a restart nor physical compaction changes the
    /// visible contents, and that they match the twin store.
    fn end_script(&mut self) -> Result<(), Box<dyn Error>> {
        let before = contents(&self.session.store);
        self.session.reopen();
        assert_eq!(contents(&self.session.store), before, "a restart changes nothing");
        while self.session.compact_step(1) != CompactProgress::Idle {}
        while self.session.twin.compact_step(usize::MAX)? != CompactProgress::Idle {}
        assert_eq!(contents(&self.session.store), contents(&self.session.twin));
        Ok(())
    }
}

fn format_error(error: EtcdError) -> String {
    format!("error: {}\n", error.message())
}

fn format_read_error(error: ReadError) -> Out {
    match error.to_etcd_error() {
        Some(known) => Ok(format_error(known)),
        None => Err(error.into()),
    }
}

fn format_result<T>(
    result: Result<T, ReadError>,
    show: impl FnOnce(&mut String, T) -> std::fmt::Result,
) -> Out {
    match result {
        Ok(response) => {
            let mut out = String::new();
            show(&mut out, response)?;
            Ok(out)
        }
        Err(error) => format_read_error(error),
    }
}
