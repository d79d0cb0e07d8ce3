//! Setting up and removing masters and nodes, as `docs/machines.md` describes it.

use super::{Load, Site, drill};

#[test]
fn masters_join_and_survive_the_loss_of_one() {
    drill(|site: &Site| {
        let masters = site.cluster(3, "--set goaway-chance=0.002");
        assert!(masters[2].sh("trireme member list").contains("m1"));
        let load = Load::start(&[&masters[0], &masters[1]]);
        load.wait_for(5);
        masters[0].wipe();
        load.wait_for(5);
        load.stop().assert_kept(&masters[2]);
    });
}
