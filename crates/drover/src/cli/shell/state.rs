//! The session's state machine, which decides when each command is allowed.

use super::action::Action;

/// Whether a transaction is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// No transaction is open.
    Outside,
    /// A read-write transaction is open.
    Writing,
    /// A read-only transaction is open.
    Reading,
}

/// What a command requires of the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    /// Any state but a read-only transaction.
    Writes,
    Transaction,
    NoTransaction,
}

/// Why a command is not allowed now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("no transaction is open: begin one")]
    NoTransaction,
    #[error("a transaction is open: commit it or abort it first")]
    TransactionOpen,
    #[error("the open transaction is read-only; abort it, and begin one without --read-only")]
    ReadOnly,
    #[error("a transaction reads at its own snapshot: omit --at, or begin one with --at")]
    OwnSnapshot,
}

impl State {
    /// The state after a command, whether it succeeds or fails.
    ///
    /// # Errors
    /// If the command is not allowed in this state.
    pub fn after(self, action: &Action) -> Result<State, Refusal> {
        self.permits(action.needs())?;
        match (self, action) {
            (State::Writing | State::Reading, action) if action.reads_at().is_some() => Err(Refusal::OwnSnapshot),
            (_, Action::Begin { read_only: true, .. }) => Ok(State::Reading),
            (_, Action::Begin { read_only: false, .. }) => Ok(State::Writing),
            (_, Action::Commit | Action::Abort | Action::Quit) => Ok(State::Outside),
            (state, _) => Ok(state),
        }
    }

    /// Checks that a command is allowed in this state.
    ///
    /// # Errors
    /// The reason why the command is not allowed.
    pub fn permits(self, needs: Needs) -> Result<(), Refusal> {
        match (needs, self) {
            (Needs::NoTransaction, State::Writing | State::Reading) => Err(Refusal::TransactionOpen),
            (Needs::Transaction, State::Outside) => Err(Refusal::NoTransaction),
            (Needs::Writes, State::Reading) => Err(Refusal::ReadOnly),
            _ => Ok(()),
        }
    }
}

impl Needs {
    /// Like [`Action::needs`], for completion, which has only the name of one of the shell's own commands.
    pub fn of(command: &str) -> Self {
        match command {
            "put" | "delete" | "cas" => Needs::Writes,
            "show" | "commit" | "abort" => Needs::Transaction,
            "begin" => Needs::NoTransaction,
            _ => Needs::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::notation::Notation;
    use super::*;

    /// Covers every transition: outside a transaction, in a read-write one, and in a read-only one.
    #[test]
    fn transitions_match_the_table() {
        use Refusal::{NoTransaction, OwnSnapshot, ReadOnly, TransactionOpen};
        use State::{Outside, Reading, Writing};
        let id = "0".repeat(32);
        let stays = [Ok(Outside), Ok(Writing), Ok(Reading)];
        let writes = [Ok(Outside), Ok(Writing), Err(ReadOnly)];
        let own = [Ok(Outside), Err(OwnSnapshot), Err(OwnSnapshot)];
        let ends = [Err(NoTransaction), Ok(Outside), Ok(Outside)];
        let opens = |state| [Ok(state), Err(TransactionOpen), Err(TransactionOpen)];
        let table: Vec<(String, [Result<State, Refusal>; 3])> = vec![
            ("get k".into(), stays),
            ("scan".into(), stays),
            ("count".into(), stays),
            ("get k --at 1.0".into(), own),
            ("scan --at 1.0".into(), own),
            ("count --at 1.0".into(), own),
            ("put k v".into(), writes),
            ("delete k".into(), writes),
            ("cas k 1 2".into(), writes),
            ("settle k --idempotency-key 00 --not-after 1.0".into(), stays),
            ("begin".into(), opens(Writing)),
            ("begin --at 1.0".into(), opens(Writing)),
            ("begin --read-only".into(), opens(Reading)),
            ("show".into(), [Err(NoTransaction), Ok(Writing), Ok(Reading)]),
            ("commit".into(), ends),
            ("abort".into(), ends),
            ("status".into(), stays),
            ("watch status".into(), stays),
            ("txn list".into(), stays),
            (format!("txn status {id} k"), stays),
            (format!("txn resolve {id}"), stays),
            ("drover del a z".into(), opens(Outside)),
            ("help".into(), stays),
            ("quit".into(), [Ok(Outside); 3]),
        ];
        for (line, expect) in &table {
            let action = Action::parse(line, Notation::Escaped).unwrap().unwrap();
            for (state, expect) in [Outside, Writing, Reading].into_iter().zip(expect) {
                assert_eq!(state.after(&action), *expect, "{line} in {state:?}");
            }
            let name = line.split(' ').next().unwrap();
            assert!(name == "drover" || Needs::of(name) == action.needs(), "{line}");
        }
        for name in super::super::grammar::commands() {
            assert!(table.iter().any(|(line, _)| line.split(' ').next() == Some(&name)), "{name} is not in the table");
        }
    }
}
