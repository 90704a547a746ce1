//! The precondition of a command on a keyspace.

use super::{Keyspace, KeyspaceState};

/// What an operator was shown before confirming a command. The same command can mean something else a moment later:
/// dropping an alias removes a name, but dropping it after its adoption deletes the keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Expected {
    /// The id, which tells the keyspace from a later one of the same name.
    pub id: Option<u32>,
    /// The [name](KeyspaceState::name) of the state.
    pub state: Option<String>,
}

impl Expected {
    pub(super) fn check(&self) -> Result<(), String> {
        use KeyspaceState::{Alias, Complete, Copying, Dropping, Switching};
        let names = [Alias, Switching, Copying, Complete, Dropping].map(KeyspaceState::name);
        match &self.state {
            Some(state) if !names.contains(&state.as_str()) => {
                Err(format!("the expected state must be one of {}", names.join(", ")))
            }
            _ => Ok(()),
        }
    }

    /// Refuses, with the difference, unless `keyspace` matches.
    pub(crate) fn compare(&self, keyspace: &Keyspace) -> Result<(), String> {
        let Keyspace { id, name, state, .. } = keyspace;
        let difference = match (self.id, &self.state) {
            (Some(expected), _) if expected != *id => format!("the name belongs to keyspace {id}, not {expected}"),
            (_, Some(expected)) if expected != state.name() => format!("its state is {}, not {expected}", state.name()),
            _ => return Ok(()),
        };
        Err(format!("keyspace {name:?} has changed: {difference}, so review it and decide again"))
    }
}
