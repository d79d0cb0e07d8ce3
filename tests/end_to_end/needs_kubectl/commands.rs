//! What people and programs ask of a cluster first of all: stories told beside each other on one cluster
//! of three masters.

mod access;
mod certificates;
mod changing;
mod creating;
mod custom_resources;
mod editing;
mod kinds;
mod objects;
mod programs;
mod refusals;

use crate::support::Dev;
use crate::support::stories::tell;

#[test]
fn commands_do_as_everywhere() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::with_nodes(dir.path(), 3);
    tell(
        &dev.kubectl(),
        &[
            ("kinds", kinds::go_through_every_verb),
            ("objects", objects::are_made_changed_and_deleted),
            ("appliers", objects::belong_to_who_applies_them),
            ("descriptions", objects::describe_themselves),
            ("creating", creating::makes_what_is_said),
            ("changing", changing::changes_what_is_said),
            ("editing", editing::changes_what_is_shown),
            ("mistakes", editing::is_repeated_until_it_is_valid),
            ("refusals", refusals::are_told_in_upstreams_words),
            ("access", access::is_what_roles_give),
            ("approved", certificates::let_in_who_is_approved),
            ("denied", certificates::keep_out_who_is_denied),
            (
                "widgets",
                custom_resources::are_served_until_their_crd_is_deleted,
            ),
            ("programs", programs::use_typed_objects),
        ],
    );
    dev.stop();
}
