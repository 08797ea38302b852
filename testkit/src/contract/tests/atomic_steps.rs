//! The names and the parts of atomic steps.

use gristmill::durable::Job;

use super::recording::Scratch;
use super::*;
use crate::contract::coverage::not_covered;
use crate::contract::verify;

/// Declares a version whose job has this step. `$me` is its client.
macro_rules! version {
    ($grain:ident, |$me:ident| $method:ident($name:literal, $parts:expr)) => {
        types! { #[derive(Default, Clone)] #[schemars(rename = "G")] struct $grain; }

        #[gristmill::grain(contract, kind = "g")]
        impl $grain {
            fn pay(&mut self) {}

            fn add(&mut self) {}

            fn count(&self) -> u8 {
                0
            }

            async fn work(job: &Job<Self>) {
                let $me = job.me();
                let Ok(_) = job.$method($name, $parts).await;
            }
        }
    };
}

version!(Old, |me| atomically("pay", (me.pay(), me.add())));
version!(Reordered, |me| atomically("pay", (me.add(), me.pay())));
version!(Renamed, |me| atomically("charge", (me.pay(), me.add())));
version!(WithCondition, |me| atomically("pay", (me.pay(), me.add(), me.count())));
version!(OtherResult, |me| atomically("pay", (me.pay(), me.count())));
version!(Direct, |me| call("pay", me.pay()));
version!(Opaque, |me| atomically("pay", std::convert::identity(me.pay())));

fn with_result<G: Contract, T: Described>(step: &str) -> Version {
    ContractCheck::of::<G>().step::<T>("work", step).describer.version
}

#[test]
fn a_renamed_atomic_step_is_reported_whatever_its_result() {
    let expected = ["G::work step `pay`: renamed to `charge`"];
    assert_findings(&[&describe::<Old>(), &describe::<Renamed>()], &expected);
    assert_findings(&[&describe::<Direct>(), &describe::<Renamed>()], &expected);
    assert_findings(&[&with_result::<Old, u8>("pay"), &with_result::<Renamed, String>("charge")], &expected);
}

#[test]
fn other_parts_are_reported_in_both_directions() {
    let old = describe::<Old>();
    for (new, text) in [
        (describe::<WithCondition>(), "an atomic call of (add, count, pay)"),
        (describe::<OtherResult>(), "an atomic call of (count, pay)"),
        (describe::<Direct>(), "no atomic call"),
    ] {
        assert_findings(&[&old, &new], &[&format!("G::work step `pay`: is now {text}")]);
        assert_findings(&[&new, &old], &[&format!("G::work step `pay`: was {text}")]);
    }
    assert_eq!(describe::<Reordered>(), old);
}

#[test]
fn the_declared_result_of_an_atomic_step_is_compared() {
    let versions = [&with_result::<Old, u16>("pay"), &with_result::<Old, u8>("pay")];
    assert_findings(&versions, &["G::work step `pay`: u16"]);
}

#[test]
fn unseen_parts_and_results_are_listed() {
    let gaps = not_covered(&describe::<Opaque>());
    assert!(gaps[0].starts_with("Self::work step `pay`: its result"), "{gaps:?}");
    assert!(gaps[1].starts_with("Self::work step `pay`: the parts that"), "{gaps:?}");
}

#[test]
fn an_atomic_step_is_not_taken_for_new_in_a_file_of_0_1_4() {
    assert_findings(&[&describe::<Direct>().without_atomic_steps(), &describe::<Renamed>()], &[]);
}

#[test]
fn a_file_of_0_1_4_passes_until_it_is_recorded_again() {
    for version in [describe::<Old>(), with_result::<Old, ((), ())>("pay")] {
        let file = Scratch::new("atomic");
        verify("G", version.without_atomic_steps(), &file.0, "record").unwrap();
        assert!(!file.text().contains("atomic_steps"));
        verify("G", version.clone(), &file.0, "").unwrap();

        verify("G", version, &file.0, "record").unwrap();
        assert!(verify("G", describe::<WithCondition>(), &file.0, "").unwrap_err().contains("breaks its contract"));
    }
}
