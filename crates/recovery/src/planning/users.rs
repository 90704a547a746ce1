//! Decides whether the users survive.
//!
//! An old catalog may lack a revocation: of a token, an access key, a role or a grant, or the deletion of a user who has
//! a certificate. The survivors cannot tell which, so such a catalog loses all its users, and with them every credential.

use drover_keys::GroupId;

use super::evidence::Evidence;
use super::groups::shows_no_loss;
use crate::inspection::KnownUser;
use crate::plan::Group;

#[derive(Default)]
pub struct Planned {
    pub are_kept: bool,
    pub warning: Option<String>,
    /// The commands that create the dropped users again.
    pub commands: Vec<String>,
}

pub fn plan(evidence: &Evidence, groups: &[Group], keep_users: bool) -> Planned {
    let Some(catalog) = evidence.catalog.filter(|catalog| !catalog.users.is_empty()) else {
        return Planned::default();
    };
    // Nodes that show no loss need a recovery only if their disks are snapshots, which may be of any age.
    let is_current = evidence.is_intact(GroupId::DEFAULT) && !shows_no_loss(evidence, groups);
    let warning = match (is_current, keep_users) {
        (true, _) => "Users, tokens and access keys are kept.",
        (false, true) => {
            "Users, tokens and access keys come from a catalog that may be old. A revocation may be lost: review them \
             before clients return."
        }
        (false, false) => {
            "All users, tokens and access keys will be dropped, because a revocation may be lost. The root certificate \
             still works. To keep them, plan again with --keep-users."
        }
    };
    let are_kept = is_current || keep_users;
    let commands = if are_kept { Vec::new() } else { catalog.users.iter().map(create_command).collect() };
    Planned { are_kept, warning: Some(warning.to_owned()), commands }
}

fn create_command(KnownUser { name, roles }: &KnownUser) -> String {
    let roles = roles.split_whitespace().flat_map(|role| [" --role ", role]);
    format!("drover user create {name}{}", String::from_iter(roles))
}
