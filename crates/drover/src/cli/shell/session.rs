//! Executes shell commands. Key reads and writes are in `reads.rs` and `writes.rs`.

use bytes::Bytes;
use drover_client::{Client, Error, Timestamp, TransactionStatus, TxnId};
use serde_json::{Value, json};

use super::action::Action;
use super::known::Known;
use super::state::State;
use super::transaction::{OpenTransaction, count};
use crate::cli::interrupt::{Interrupted, Interrupts, interrupted_error};
use crate::cli::{Exit, Global, Output, Settle, UsageError, health, kv, notice, status, txn};

/// A cluster connection and at most one open transaction.
pub struct Session {
    pub(super) client: Client,
    /// The options of the current line.
    pub(super) global: Global,
    pub(super) open: Option<OpenTransaction>,
    /// Keys and transactions that the session has seen.
    pub known: Known,
    /// Signals that cancel the running command.
    pub interrupts: Interrupts,
    /// Whether the session runs on a terminal.
    pub(super) interactive: bool,
}

impl Session {
    /// Creates a session with no open transaction.
    pub fn new(client: Client, global: &Global, interrupts: Interrupts, interactive: bool) -> Self {
        Self { client, global: global.clone(), open: None, known: Known::default(), interrupts, interactive }
    }

    /// Sets the options for the next action.
    pub fn set_options(&mut self, global: Global) {
        self.client = self.client.with_deadline(global.timeout);
        self.global = global;
    }

    /// Whether a transaction is open.
    pub fn state(&self) -> State {
        self.open.as_ref().map_or(State::Outside, OpenTransaction::state)
    }

    /// The prompt for the next line.
    pub fn prompt(&self) -> String {
        let keyspace = self.global.keyspace.as_ref().map_or(String::new(), |name| format!("[{name}]"));
        match &self.open {
            None => format!("drover{keyspace}> "),
            Some(open) => format!("drover{keyspace} txn {:.4}…> ", open.txn.id().to_string()),
        }
    }

    /// Aborts the open transaction, if any, and returns a message for the user.
    pub fn abandon(&mut self) -> Option<String> {
        let open = self.open.take()?;
        let writes = open.writes();
        Some(format!("transaction {} was aborted; {} discarded", open.txn.id(), count(writes, "write", "writes")))
    }

    /// Executes an action. The caller handles [`Action::Quit`].
    ///
    /// # Errors
    /// If the action is not allowed, fails or is interrupted. A negative result is not an error.
    pub async fn perform(&mut self, action: Action, output: &mut Output) -> anyhow::Result<Exit> {
        if let Action::External(words) = &action
            && let Some(exit) = self.buffer_external(words, output).await?
        {
            return Ok(exit);
        }
        let after = self.state().after(&action).map_err(|refusal| UsageError(refusal.to_string()))?;
        let end = match action {
            Action::Get { key, at } => self.get(key, at, output).await,
            Action::Update { key, update } => self.update(key, update, output).await,
            Action::Cas { key, expect, update } => self.cas(key, expect, update, output).await,
            Action::Scan(interval, options) => self.scan(interval, options, output).await,
            Action::Count { interval, at } => self.count(interval, at, output).await,
            Action::Settle { key, idempotency } => {
                let settled = self.interrupts.write(self.client.settle(key, &idempotency)).await;
                kv::print_settled(&self.global, output, settled.map_err(repeatable)?)
            }
            Action::Begin { read_only, at } => self.begin(read_only, at, output),
            Action::Show => self.show(output),
            Action::Commit => self.commit(output).await,
            Action::Abort => self.abort(output),
            Action::Status => {
                let seen = self.interrupts.read(health::fetch(&self.client)).await?;
                status::show(self.global.json, output, &seen)?;
                Ok(Exit::Done)
            }
            Action::WatchStatus(polling) => self.watch_status(polling, output).await,
            Action::TxnList => self.txn_list(output).await,
            Action::TxnStatus { id, primary } => self.txn_status(id, primary, output).await,
            Action::TxnResolve { id, force } => {
                let resolved = self.interrupts.write(self.client.resolve_transaction(id, force)).await;
                txn::show_status(&self.global, output, id, resolved.map_err(repeatable)?)?;
                Ok(Exit::Done)
            }
            Action::External(words) => super::external::run(&self.global, &words, &mut self.interrupts).await,
            Action::Help(text) => {
                self.global.print_lines(output, text.trim_end().lines(), json!({ "help": text }))?;
                Ok(Exit::Done)
            }
            Action::Quit => return Ok(Exit::Done),
        };
        debug_assert_eq!(self.state(), after, "the session diverged from the state machine");
        end
    }

    /// Prints a negative result. The text goes to standard error, as it does outside the shell.
    pub(super) fn print_negative(&self, output: &mut Output, text: &str, object: Value) -> std::io::Result<()> {
        if self.global.json {
            return output.json(&object);
        }
        output.flush()?;
        notice(text);
        Ok(())
    }

    fn begin(&mut self, read_only: bool, at: Option<Timestamp>, output: &mut Output) -> anyhow::Result<Exit> {
        let txn = at.map_or_else(|| self.client.begin(), |at| self.client.begin_at(at));
        let id = txn.id();
        self.open = Some(OpenTransaction::now(txn, read_only));
        let at = at.map(|at| at.to_string());
        let text = format!("transaction {id}{}", if read_only { ", read only" } else { "" });
        let object = json!({ "transaction": id.to_string(), "read_only": read_only, "snapshot": at });
        self.global.print(output, &text, object)?;
        Ok(Exit::Done)
    }

    fn show(&self, output: &mut Output) -> anyhow::Result<Exit> {
        if let Some(open) = &self.open {
            open.show(self.global.json, self.global.notation(), output)?;
        }
        Ok(Exit::Done)
    }

    fn abort(&mut self, output: &mut Output) -> anyhow::Result<Exit> {
        let dropped = self.open.as_ref().map(|open| (open.txn.id(), open.writes()));
        if let (Some((id, writes)), Some(text)) = (dropped, self.abandon()) {
            self.global.print(output, &text, json!({ "aborted": id.to_string(), "writes_dropped": writes }))?;
        }
        Ok(Exit::Done)
    }

    /// Commits and closes the transaction whatever the outcome, because a refused commit cannot be sent again.
    async fn commit(&mut self, output: &mut Output) -> anyhow::Result<Exit> {
        let Some(open) = self.open.take() else { return Ok(Exit::Done) };
        let id = open.txn.id();
        let primary = open.txn.primary();
        if let Some(primary) = &primary {
            self.known.txn(id, primary.clone());
        }
        let committed = self.interrupts.run_cancellable(open.txn.commit()).await;
        let committed = match (committed, &primary) {
            (Some(committed), _) => committed,
            // A transaction without writes cannot have changed anything.
            (None, None) => return Err(Interrupted.into()),
            (None, Some(_)) => Err(interrupted_error()),
        };
        let commit_ts = committed.map_err(|error| Self::after_commit(id, primary, error))?;
        let at = Some(commit_ts).filter(|at| *at != Timestamp::default()).map(|at| at.to_string());
        let text = match &at {
            Some(at) => format!("committed at {at}"),
            None => "nothing was read or written".to_owned(),
        };
        self.global.print(output, &text, json!({ "transaction": id.to_string(), "commit_ts": at }))?;
        Ok(Exit::Done)
    }

    /// Adds advice to a commit error.
    fn after_commit(id: TxnId, primary: Option<Bytes>, error: Error) -> anyhow::Error {
        match (error.is_unknown(), primary) {
            (true, Some(primary)) => Settle::Txn { id, primary }.add_to(error),
            _ => {
                let advice = "the transaction is closed and wrote nothing; begin a new one";
                error.reworded(|message| format!("{message}\n{advice}")).into()
            }
        }
    }

    async fn txn_list(&mut self, output: &mut Output) -> anyhow::Result<Exit> {
        let (found, names) = self.interrupts.read(txn::prepared(&self.client)).await?;
        // `txn status` looks only in the session's keyspace.
        for txn in
            found.transactions.iter().filter(|txn| self.client.keyspace_id() != 0 || !names.contains_key(&txn.id))
        {
            self.known.txn(txn.id, txn.primary.clone());
        }
        let notation = self.global.notation();
        if self.global.json {
            let all: Vec<Value> =
                found.transactions.iter().map(|txn| txn::prepared_json(notation, &names, txn)).collect();
            output.json(&json!({ "transactions": all }))?;
        } else if found.transactions.is_empty() && found.away.is_empty() {
            output.line("no transaction holds a lock")?;
        } else {
            txn::prepared_table(notation, &names, output, &found.transactions)?;
        }
        found.whole()?;
        Ok(Exit::Done)
    }

    async fn txn_status(&mut self, id: TxnId, primary: Option<Bytes>, output: &mut Output) -> anyhow::Result<Exit> {
        let Some(primary) = primary.or_else(|| self.known.primary(id)) else {
            let message = "this session has not committed or listed the transaction: add the key of its first write";
            return Err(UsageError(message.to_owned()).into());
        };
        let status = self.interrupts.read(self.client.transaction_status(id, primary)).await?;
        txn::show_status(&self.global, output, id, status)?;
        Ok(if status == TransactionStatus::Nothing { Exit::No } else { Exit::Done })
    }
}

/// Marks a failed request as safe to repeat.
fn repeatable(error: Error) -> anyhow::Error {
    Settle::Again.add_to(error)
}
