//! The state of a movable memory grain.

use super::*;

types! {
    #[derive(Default, Clone)] struct Room { x: u8 }
    struct Wider { x: u8, y: Option<u8> }
}

#[gristmill::grain(memory, movable, contract, kind = "g")]
impl Room {}

#[test]
fn moved_state_must_arrive_in_both_directions() {
    let room = describe::<Room>();
    let wider = grain!(moved_state<Wider>());
    assert_findings(&[&room, &grain!(moved_state<Of<u8>>())], &[]);
    assert_findings(&[&room, &wider], &["G.y: the recorded version drops it"]);
    assert_findings(&[&wider, &room], &["G.y: this code drops it"]);
}

#[test]
fn moved_state_is_compared_only_with_the_last_version() {
    let room = describe::<Room>();
    assert_findings(&[&grain!(moved_state<Of<String>>()), &grain!(), &room], &[]);
}

#[test]
fn kind_that_is_no_longer_movable_is_reported() {
    for new in [grain!(), describe::<Stored<Room>>()] {
        assert_findings(&[&describe::<Room>(), &new], &["G: no longer movable"]);
    }
}
