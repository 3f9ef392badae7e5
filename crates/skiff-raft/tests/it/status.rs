//! The typed accessors of a status.

use serde_json::json;
use skiff::{MemberRole, NodeStanding, Role, Status};

fn typed(state: &str, voter: bool, standing: &str, role: &str) -> (Role, NodeStanding, MemberRole) {
    let members = [json!({ "name": "a", "node": "1", "address": "", "role": role })];
    let json = json!({ "state": state, "voter": voter, "standing": standing, "members": members });
    let status: Status = serde_json::from_value(json).unwrap();
    (status.role(), status.standing(), status.members[0].role())
}

#[test]
fn accessors_decode_known_names_and_tolerate_new_ones() {
    assert_eq!(
        typed("follower", false, "member", "joining"),
        (Role::Learner, NodeStanding::Member, MemberRole::Joining)
    );
    assert_eq!(
        typed("follower", true, "differs", "leaving"),
        (Role::Follower, NodeStanding::Diverged, MemberRole::Leaving)
    );
    assert_eq!(
        typed("new", true, "new", "new"),
        (Role::Idle, NodeStanding::Unknown, MemberRole::Unknown)
    );
}
