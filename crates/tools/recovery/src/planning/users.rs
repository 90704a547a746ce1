//! Decides whether a recovery keeps the users and their credentials.
//!
//! An old catalog may lack a revocation: of a token, an access key, a role or a grant, or the deletion of a user who has
//! a certificate. The survivors cannot tell which. Nor can they prove that a catalog is current, because a disk that was
//! restored from a snapshot looks like any other. So all users are dropped, with every credential, unless the operator
//! keeps them.

use drover_types::GroupId;

use super::evidence::Evidence;
use crate::inspection::KnownUser;

#[derive(Default)]
pub struct Planned {
    pub warning: Option<String>,
    /// The commands that create the dropped users again.
    pub commands: Vec<String>,
}

pub fn plan(evidence: &Evidence, keep_users: bool) -> Planned {
    let Some(catalog) = evidence.catalog.filter(|catalog| !catalog.users.is_empty()) else {
        return Planned::default();
    };
    let warning = match (keep_users, evidence.is_intact(GroupId::DEFAULT)) {
        (true, _) => {
            "Users, tokens and access keys come from a catalog that may be old. A revocation may be lost: review them \
             before clients return."
        }
        (false, true) => {
            "All users, tokens and access keys will be dropped, because a disk from a snapshot may lack a revocation. \
             The root certificate still works. If no disk was restored, group 1 has every revocation: plan again with \
             --keep-users."
        }
        (false, false) => {
            "All users, tokens and access keys will be dropped, because a revocation may be lost. The root certificate \
             still works. To keep them, plan again with --keep-users."
        }
    };
    let commands = if keep_users { Vec::new() } else { catalog.users.iter().map(create_command).collect() };
    Planned { warning: Some(warning.to_owned()), commands }
}

fn create_command(KnownUser { name, roles }: &KnownUser) -> String {
    let roles = roles.split_whitespace().flat_map(|role| [" --role ", role]);
    format!("drover user create {name}{}", String::from_iter(roles))
}
